//! The installed releases that no cluster on a host needs any more.

use crate::text::release;

/// Returns the `installed` versions of a project that may be deleted, given the versions that are `in_use` on the host.
///
/// Everything from the oldest version in use upwards stays, because an upgrade may be about to start it. So do the release before that
/// version and the last one of an earlier minor version, to which a cluster may return.
pub fn unused<'a>(installed: &[&'a str], in_use: &[&str]) -> Vec<&'a str> {
    let in_use: Option<Vec<_>> = in_use.iter().map(|version| release(version)).collect();
    let Some(oldest) = in_use.and_then(|all| all.into_iter().min()) else { return Vec::new() };
    let mut older: Vec<_> = installed.iter().filter_map(|it| Some((release(it)?, *it))).collect();
    older.retain(|(numbers, _)| *numbers < oldest);
    let all = || older.iter().map(|(numbers, _)| *numbers);
    let previous = all().max();
    let (major, minor, _) = oldest;
    let previous_minor = all().filter(|it| *it < (major, minor, 0)).max();
    older.retain(|(numbers, _)| ![previous, previous_minor].contains(&Some(*numbers)));
    older.into_iter().map(|(_, version)| version).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_releases_that_cluster_may_return_to() {
        let installed =
            ["1.33.9", "1.34.2", "1.34.10", "1.35.0", "1.35.1", "1.35.2", "1.36.0", "x"];
        assert_eq!(unused(&installed, &["1.35.2"]), ["1.33.9", "1.34.2", "1.35.0"]);
        assert_eq!(unused(&installed, &["1.36.0", "1.34.10"]), [""; 0]);
        assert_eq!(unused(&installed, &["1.36.0", "unknown"]), [""; 0]);
        assert_eq!(unused(&installed, &[]), [""; 0]);
    }
}
