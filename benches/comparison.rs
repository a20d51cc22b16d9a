//! Comparisons and their result table. The sides are measured in turns, so that other load on the machine affects them equally.

use std::fmt::Write as _;
use std::time::Instant;

use crate::report::{Result, median};

/// A table row, with the measurement of each round. `peer` is empty if the peer has no equivalent.
pub(crate) struct Row {
    pub(crate) what: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) ours: Vec<f64>,
    pub(crate) peer: Vec<f64>,
}

/// A function that runs one round of one side, and returns its milliseconds.
pub(crate) type Side<'a> = &'a mut dyn FnMut() -> Result<f64>;

/// Runs all sides in turns, after a warm-up round that is not counted.
pub(crate) fn alternate<const N: usize>(
    rounds: usize,
    mut sides: [Side<'_>; N],
) -> Result<[Vec<f64>; N]> {
    let mut all = [const { Vec::new() }; N];
    for round in 0..=rounds {
        for (side, figures) in sides.iter_mut().zip(&mut all) {
            let took = side()?;
            if 0 < round {
                figures.push(took);
            }
        }
    }
    Ok(all)
}

pub(crate) fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let begin = Instant::now();
    work()?;
    Ok(begin.elapsed().as_secs_f64() * 1e3)
}

impl Row {
    pub(crate) fn ms(what: &'static str, ours: Vec<f64>, peer: Vec<f64>) -> Self {
        Self { what, unit: "ms", ours, peer }
    }
}

pub(crate) fn table(peer: &str, rows: &[Row]) -> Result<String> {
    let mut text = format!("| | ours | {peer} | ratio |\n| --- | ---: | ---: | ---: |\n");
    for Row { what, unit, ours, peer } in rows {
        let (a, b) = (median(ours.iter().copied()), median(peer.iter().copied()));
        // There is no ratio if the peer has no figure, or a figure of zero.
        let ratio = if b.is_nan() || b == 0.0 { String::new() } else { format!("{:.2}", a / b) };
        let (ours, peer) = (figures(ours, unit), figures(peer, unit));
        writeln!(text, "| {what} | {ours} | {peer} | {ratio} |")?;
    }
    Ok(text)
}

/// Formats the median and, if there are several figures, their range.
pub(crate) fn figures(all: &[f64], unit: &str) -> String {
    let are_counts = all.iter().all(|it| it.fract() == 0.0);
    let figure = |it: f64| format!("{it:.*}", if are_counts || 100.0 <= it { 0 } else { 2 });
    let unit = if unit.is_empty() { String::new() } else { format!(" {unit}") };
    let (least, most) =
        (all.iter().copied().reduce(f64::min), all.iter().copied().reduce(f64::max));
    match (least, most) {
        (Some(least), Some(most)) if 1 < all.len() => {
            let middle = median(all.iter().copied());
            format!("{}{unit} ({}–{})", figure(middle), figure(least), figure(most))
        }
        (Some(only), _) => format!("{}{unit}", figure(only)),
        _ => String::new(),
    }
}

/// Returns the load average of the last minute.
pub(crate) fn load() -> Result<String> {
    let load = std::fs::read_to_string("/proc/loadavg")?;
    Ok(load.split(' ').next().unwrap_or_default().to_owned())
}

/// Returns the numbers in an environment variable, separated by commas, in ascending order. Uses `default` if it is not set.
pub(crate) fn numbers(variable: &str, default: &str) -> Result<Vec<u32>> {
    let text = std::env::var(variable).unwrap_or_else(|_| default.to_owned());
    let parsed: Result<Vec<u32>, _> = text.split(',').map(|it| it.trim().parse()).collect();
    let mut all = parsed.map_err(|err| format!("{variable}={text}: {err}"))?;
    all.sort_unstable();
    all.dedup();
    Ok(all)
}
