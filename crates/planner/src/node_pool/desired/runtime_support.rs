//! Facts about containerd's releases: the versions that it recommends for each Kubernetes version, and its error texts.

use crate::control_plane::Version;

/// The release that a new pool installs if the package is too old. It is the one that the lab tests, and must fit every supported
/// Kubernetes.
pub const DEFAULT_RELEASE: &str = "2.3.4";

/// Major version, minor version and patch.
type Numbers = [u32; 3];

/// Returns the lowest recommended patch of each containerd series, newest series first, as in containerd's `RELEASES.md`. Kubernetes
/// versions after 1.37 get the row of 1.37.
fn recommended(kubernetes: Version) -> &'static [Numbers] {
    match kubernetes.minor {
        ..=31 => &[],
        32 => &[[2, 1, 0], [2, 0, 1], [1, 7, 24], [1, 6, 36]],
        33 => &[[2, 1, 0], [2, 0, 4], [1, 7, 24], [1, 6, 36]],
        34 => &[[2, 1, 3], [2, 0, 6], [1, 7, 28], [1, 6, 39]],
        35 => &[[2, 2, 0], [2, 1, 5], [1, 7, 28]],
        36 => &[[2, 2, 0]],
        37.. => &[[2, 3, 0]],
    }
}

/// Returns the containerd versions that are recommended for a Kubernetes version, if `containerd` is older than those. `containerd` is the
/// version of a release or of a package, such as `1.6.20~ds1-1`. A version that cannot be parsed is accepted.
pub fn recommended_instead(kubernetes: Version, containerd: &str) -> Option<Vec<String>> {
    let (found, all) = (numbers(containerd)?, recommended(kubernetes));
    let is_patched = |it: &Numbers| it[..2] == found[..2] && it[2] <= found[2];
    if *all.first()? <= found || all.iter().any(is_patched) {
        return None;
    }
    Some(all.iter().map(|[major, minor, patch]| format!("{major}.{minor}.{patch}+")).collect())
}

fn numbers(version: &str) -> Option<Numbers> {
    let without_epoch = version.split_once(':').map_or(version, |it| it.1);
    let mut parts = without_epoch.split(|it: char| !it.is_ascii_digit());
    let mut next = || parts.next()?.parse::<u32>().ok();
    Some([next()?, next()?, next()?])
}

/// Returns true if a sandbox did not start because containerd neither has nor can pull its image.
pub fn is_sandbox_image_error(error: &str) -> bool {
    ["failed to get sandbox image", "failed to pull image"].iter().any(|it| error.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_containerd_with_recommended_versions() {
        for (minor, containerd, is_accepted) in [
            (34, "1.6.20~ds1-1+deb12u1", false),
            (34, "1.6.39", true),
            (34, "1.7.24~ds1-6", false),
            (33, "1.7.24~ds1-6", true),
            (34, "1:1.7.28-0ubuntu1~24.04.1", true),
            (34, "2.3.4", true),
            (35, "2.0.7", false),
            (35, "2.1.4", false),
            (35, "2.1.5-1.el9", true),
            (36, "1.7.30", false),
            (37, "2.1.5", false),
            (37, "2.3.0-rc.1", true),
            (34, "unknown", true),
            (31, "1.6.20", true),
        ] {
            let found = recommended_instead(Version { minor, patch: 0 }, containerd);
            assert_eq!(found.is_none(), is_accepted, "1.{minor} with {containerd}");
        }
        let found = recommended_instead(Version { minor: 35, patch: 0 }, "1.6.20");
        assert_eq!(found.unwrap(), ["2.2.0+", "2.1.5+", "1.7.28+"]);
    }

    #[test]
    fn separates_missing_image_from_broken_runtime() {
        assert!(is_sandbox_image_error("failed to get sandbox image \"pause:3.10.1\": not found"));
        assert!(is_sandbox_image_error("failed to pull image \"pause:3.10.1\": i/o timeout"));
        assert!(!is_sandbox_image_error("failed to create containerd task: failed to start shim"));
    }
}
