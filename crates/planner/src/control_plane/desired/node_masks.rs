//! The check of the pod ranges against the flags that give each node its part of them. A controller manager checks the same only once
//! it leads, and then exits (`setNodeCIDRMaskSizes` in `cmd/kube-controller-manager/app/core.go`).
//!
//! Only a plan makes this check. The state of a cluster that already has such settings must stay readable, so that it can be repaired.

use super::cidr::Cidr;
use super::extra_args::Arguments;

const ANY_FAMILY: &str = "node-cidr-mask-size";
const IPV4: &str = "node-cidr-mask-size-ipv4";
const IPV6: &str = "node-cidr-mask-size-ipv6";

/// A reason why no controller manager would work with the pod ranges.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MaskError {
    /// The flag for any family is set together with two ranges, or with a flag for one family.
    #[error(
        "--{ANY_FAMILY} works only with one pod range and no other mask flag: replace it with --{IPV4} or --{IPV6} in `controller_manager.extra_args`"
    )]
    Ambiguous,
    /// This flag is set, but no range has its family.
    #[error(
        "--{0} needs a pod range of its IP family: add one to `pod_cidrs`, or remove the flag from `controller_manager.extra_args`"
    )]
    NoRange(&'static str),
    /// The mask is no prefix length of an address in this range.
    #[error(
        "/{1} is no prefix length for the addresses in {0}: correct the mask flag in `controller_manager.extra_args`"
    )]
    Length(Cidr, i32),
    /// A range cannot be divided into parts with this prefix length.
    #[error(
        "each node gets a /{mask} of {range}, so the prefix length of that range must be between /{shortest} and /{mask}"
    )]
    Size {
        /// The pod range.
        range: Cidr,
        /// The prefix length of each node's part.
        mask: u8,
        /// The shortest prefix that the range may have.
        shortest: u8,
    },
}

/// Checks the pod ranges against the arguments of the controller managers.
///
/// # Errors
/// A controller manager would exit with them.
pub fn check_node_masks(ranges: &[Cidr], arguments: &Arguments) -> Result<(), MaskError> {
    let allocates = arguments.value("allocate-node-cidrs").is_none_or(|it| !is_false(it));
    let mut controllers = arguments.value("controllers").unwrap_or_default().split(',');
    if !allocates || controllers.any(|it| ["-nodeipam", "-node-ipam-controller"].contains(&it)) {
        return Ok(());
    }
    // Kubernetes takes a size of 0 for an absent flag.
    let size = |flag| arguments.value(flag)?.parse::<i32>().ok().filter(|it| *it != 0);
    if size(ANY_FAMILY).is_some() && (1 < ranges.len() || size(IPV4).or(size(IPV6)).is_some()) {
        return Err(MaskError::Ambiguous);
    }
    for (flag, is_v6) in [(IPV4, false), (IPV6, true)] {
        if size(flag).is_some() && !ranges.iter().any(|it| it.is_v6() == is_v6) {
            return Err(MaskError::NoRange(flag));
        }
    }
    for range in ranges.iter().copied() {
        let (flag, usual, bits) = if range.is_v6() { (IPV6, 64, 128) } else { (IPV4, 24, 32) };
        let written = size(flag).or(size(ANY_FAMILY)).unwrap_or(usual);
        let mask = u8::try_from(written).ok().filter(|it| *it <= bits);
        let mask = mask.ok_or(MaskError::Length(range, written))?;
        // An IPv6 range has at most 2^16 parts (`pkg/controller/nodeipam/ipam/cidrset`).
        let shortest = if range.is_v6() { mask.saturating_sub(16) } else { 1 };
        if !(shortest..=mask).contains(&range.length()) {
            return Err(MaskError::Size { range, mask, shortest });
        }
    }
    Ok(())
}

/// Returns true for the spellings of false in Go's `strconv.ParseBool`.
fn is_false(value: &str) -> bool {
    ["0", "f", "F", "false", "FALSE", "False"].contains(&value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::Component;

    #[test]
    fn judges_ranges_by_every_mask_flag() {
        let (v4, dual) = ("10.244.0.0/16", "10.244.0.0/16 fd01::/56");
        for (ranges, flags, expected) in [
            (v4, "--node-cidr-mask-size=25", ""),
            (dual, "--node-cidr-mask-size-ipv4=25", ""),
            (dual, "--node-cidr-mask-size=24", "works only with one pod range"),
            (dual, "--node_cidr_mask_size=24", "works only with one pod range"),
            (dual, "--node-cidr-mask-size=24 --allocate-node-cidrs=False", ""),
            (dual, "--node-cidr-mask-size=24 --allocate-node-cidrs=true", "works only"),
            (dual, "--node-cidr-mask-size=24 --controllers=*,-nodeipam", ""),
            (v4, "--node-cidr-mask-size=24 --node-cidr-mask-size-ipv4=24", "no other mask flag"),
            (v4, "--node-cidr-mask-size-ipv6=64", "needs a pod range of its IP family"),
            (v4, "--node-cidr-mask-size=64", "/64 is no prefix length"),
            (v4, "--node-cidr-mask-size=256", "/256 is no prefix length"),
            (v4, "--node-cidr-mask-size=15", "between /1 and /15"),
            (dual, "--node-cidr-mask-size-ipv6=80", "between /64 and /80"),
            ("10.244.0.0/16 fd01::/40", "--node-cidr-mask-size-ipv4=25", "between /48 and /64"),
        ] {
            let ranges: Vec<Cidr> = ranges.split(' ').map(|it| it.parse().unwrap()).collect();
            let written = flags.split(' ').map(str::to_owned).collect();
            let arguments = Arguments::new(Component::ControllerManager, written).unwrap();
            let error = check_node_masks(&ranges, &arguments).err().map(|it| it.to_string());
            assert_eq!(error.is_some(), !expected.is_empty(), "{flags}: {error:?}");
            assert!(error.unwrap_or_default().contains(expected), "{flags}");
        }
    }
}
