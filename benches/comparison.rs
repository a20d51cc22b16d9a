//! Comparisons and their result table. The sides are measured in turns, so that other load on the machine affects them equally.

use std::fmt::Write as _;
use std::time::Instant;

use crate::report::{Result, median, verdict};

/// A table row, with the measurement of each round. `peer` is empty if the peer has no equivalent.
pub(crate) struct Row {
    pub(crate) what: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) aim: Aim,
    pub(crate) ours: Vec<f64>,
    pub(crate) peer: Vec<f64>,
}

/// The target for the provider's figure: an absolute maximum, or a maximum ratio to the peer's figure.
#[derive(Clone, Copy)]
pub(crate) enum Aim {
    AtMost(f64),
    TimesPeer(f64),
    /// An absolute maximum and a maximum ratio.
    Both(f64, f64),
    None,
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
    pub(crate) fn ms(what: &'static str, aim: Aim, ours: Vec<f64>, peer: Vec<f64>) -> Self {
        Self { what, unit: "ms", aim, ours, peer }
    }
}

pub(crate) fn table(peer: &str, rows: &[Row]) -> Result<String> {
    let mut text = format!(
        "| | ours | {peer} | ratio | aim | met |\n| --- | ---: | ---: | ---: | --- | --- |\n"
    );
    for Row { what, unit, aim, ours, peer } in rows {
        let (a, b) = (median(ours.iter().copied()), median(peer.iter().copied()));
        // There is no ratio if the peer has no figure, or a figure of zero.
        let ratio = if b.is_nan() || b == 0.0 { String::new() } else { format!("{:.2}", a / b) };
        let (aim, met) = match *aim {
            Aim::AtMost(most) => (format!("≤ {most} {unit}"), verdict(a <= most)),
            Aim::TimesPeer(times) => (format!("≤ {times:.1}×"), verdict(a / b <= times)),
            Aim::Both(most, times) => {
                (format!("≤ {most} {unit}, ≤ {times:.1}×"), verdict(a <= most && a / b <= times))
            }
            Aim::None => <(String, &str)>::default(),
        };
        let (ours, peer) = (figures(ours, unit), figures(peer, unit));
        writeln!(text, "| {what} | {ours} | {peer} | {ratio} | {aim} | {met} |")?;
    }
    Ok(text)
}

/// Formats the median and, if there are several figures, their range.
fn figures(all: &[f64], unit: &str) -> String {
    let figure = |it: f64| format!("{it:.*}", if it < 100.0 { 2 } else { 0 });
    let (least, most) =
        (all.iter().copied().reduce(f64::min), all.iter().copied().reduce(f64::max));
    match (least, most) {
        (Some(least), Some(most)) if 1 < all.len() => {
            let middle = median(all.iter().copied());
            format!("{} {unit} ({}–{})", figure(middle), figure(least), figure(most))
        }
        (Some(only), _) => format!("{} {unit}", figure(only)),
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
