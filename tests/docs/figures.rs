//! The headline figures of the README, which must agree with the tables that the benchmarks write.

use std::fs;

use super::repository;

/// A row of a table in the README, and the row of a benchmark that it repeats.
struct Headline {
    label: &'static str,
    benchmark: &'static str,
    row: &'static str,
    /// The positions of the repeated figures among the durations in the benchmark's row.
    figures: &'static [usize],
}

#[rustfmt::skip]
const HEADLINES: &[Headline] = &[
    Headline { label: "create a control plane on three", benchmark: "operations", row: "create on three bare hosts", figures: &[0] },
    Headline { label: "replace a dead host by", benchmark: "operations", row: "replace a dead host", figures: &[0] },
    Headline { label: "restore a snapshot", benchmark: "operations", row: "restore, to the end", figures: &[0] },
    Headline { label: "plan without a change", benchmark: "operations", row: "plan without a change", figures: &[0] },
    Headline { label: "the API is unavailable in", benchmark: "kubeadm", row: "cutover from kubeadm", figures: &[0] },
    Headline { label: "is an etcd follower", benchmark: "availability-stacked", row: "a follower's host loses", figures: &[0, 1, 2] },
    Headline { label: "leads etcd", benchmark: "availability-stacked", row: "the host of etcd's leader", figures: &[0, 1, 2] },
    Headline { label: "leads the controllers", benchmark: "availability-stacked", row: "the host of the leading", figures: &[0, 1, 2] },
];

#[test]
fn repeats_tables_of_benchmarks() {
    let section = figures_of_readme();
    let rows_with_figures = section.lines().filter(|line| !durations(line).is_empty());
    assert_eq!(
        rows_with_figures.count(),
        HEADLINES.len(),
        "each row of the README needs an entry in HEADLINES"
    );

    for headline in HEADLINES {
        let stated = durations(row(&section, headline.label));
        let measured = durations(row(&table(headline.benchmark), headline.row));
        assert_eq!(stated.len(), headline.figures.len(), "{}", headline.label);
        for (stated, position) in stated.iter().zip(headline.figures) {
            let measured = measured[*position];
            // The README rounds to tenths, or to whole seconds.
            let tolerance = if stated.fract() == 0.0 { 0.5 } else { 0.051 };
            assert!(
                (stated - measured).abs() <= tolerance,
                "{}: the README has {stated} s, the benchmark {measured} s",
                headline.label
            );
        }
    }
}

#[test]
fn repeats_pauses_of_watches() {
    let table = table("availability-nodes");
    let pause = |line: &str| *durations(line).last().unwrap();
    let without_holder = table.lines().filter(|line| line.contains("the holder of the virtual IP"));
    let longest = without_holder.map(pause).reduce(f64::max).unwrap();
    let with_default_service = pause(row(&table, "a pod, with the default Service"));

    let section = figures_of_readme().replace('\n', " ");
    for sentence in [
        format!("paused for up to {longest:.1} s"),
        format!("paused for {with_default_service:.1} s"),
    ] {
        assert!(section.contains(&sentence), "the README does not say {sentence:?}");
    }
}

fn figures_of_readme() -> String {
    between("README.md", "\n## Figures\n", "\n## ")
}

fn table(benchmark: &str) -> String {
    between(
        "docs/benchmarks.md",
        &format!("<!-- {benchmark}: written"),
        &format!("<!-- {benchmark}: end"),
    )
}

fn between(path: &str, start: &str, end: &str) -> String {
    let page = fs::read_to_string(repository().join(path)).unwrap();
    let (_, rest) = page.split_once(start).unwrap_or_else(|| panic!("{path} lacks {start:?}"));
    rest.split(end).next().unwrap().to_owned()
}

fn row<'a>(text: &'a str, label: &str) -> &'a str {
    let start = format!("| {label}");
    text.lines()
        .find(|line| line.starts_with(&start))
        .unwrap_or_else(|| panic!("no row begins with {label:?}"))
}

/// Returns the durations in the cells of a row, in seconds.
fn durations(row: &str) -> Vec<f64> {
    let duration = |cell: &str| {
        let mut words = cell.split_whitespace();
        let number: f64 = words.next()?.parse().ok()?;
        match words.next()? {
            "s" => Some(number),
            "ms" => Some(number / 1000.0),
            _ => None,
        }
    };
    row.split('|').skip(1).filter_map(duration).collect()
}
