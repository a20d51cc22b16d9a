//! Tests of the plan-time refusals of address ranges.

use super::refusals::{check, check_change, passes};
use super::*;

#[tokio::test]
async fn refuses_overlapping_ranges() {
    let ranges = async |services: &[&str], pods: &[&str], path: &str, words: &str| {
        check(json!({"service_cidrs": services, "pod_cidrs": pods}), path, words).await;
    };
    let (services, pods) = (&["10.96.0.0/12"][..], &["10.244.0.0/16"][..]);
    passes(None, json!({"service_cidrs": ["10.96.0.0/12", "fd00::/108"]})).await;
    ranges(services, &["10.96.0.0/16"], "pod_cidrs", "overlaps 10.96.0.0/12").await;
    ranges(services, &["192.0.0.0/16"], "pod_cidrs", "overlaps 192.0.2.1, the address of a").await;
    let etcd = "overlaps 198.51.100.1, the address of etcd";
    ranges(&["198.51.100.0/24"], pods, "service_cidrs", etcd).await;
    let edit = json!({"endpoint": "203.0.113.1:443", "service_cidrs": ["203.0.113.0/24"]});
    check(edit, "service_cidrs", "overlaps 203.0.113.1, the address of the endpoint").await;
    let inside = "write 10.96.0.0/12";
    ranges(&["10.96.0.1/12"], pods, "service_cidrs[0]", inside).await;
    ranges(services, &["x"], "pod_cidrs[0]", "is not an address range").await;
    let families = "exactly one range, or one IPv4 range and one IPv6 range";
    ranges(&[], pods, "service_cidrs", families).await;
    ranges(services, &["10.244.0.0/16", "10.245.0.0/16"], "pod_cidrs", families).await;
    ranges(&["10.96.0.0/29"], pods, "service_cidrs", "must be between /1 and /28").await;
    ranges(services, &["10.244.0.0/25"], "pod_cidrs", "must be between /8 and /24").await;
    let other = "must be of the same IP family as fd00::/112, the first range in `service_cidrs`";
    ranges(&["fd00::/112"], &["fd01::/56"], "nodes[\"a\"].address", other).await;
}

#[tokio::test]
async fn refuses_new_cluster_without_pod_range_of_its_family() {
    let mut v6 = nodes("a");
    v6["a"]["address"] = "2001:db8::1".into();
    let v6 = json!({"nodes": v6, "service_cidrs": ["fd00::/112"]});
    check(v6.clone(), "pod_cidrs", "such as `pod_cidrs = [\"fd00:10:244::/56\"]`").await;
    check(json!({"pod_cidrs": ["fd01::/56"]}), "pod_cidrs", "Set an IPv4 range").await;
    passes(None, edited(v6.clone(), &json!({"pod_cidrs": ["fd00:10:244::/56"]}))).await;
    passes(None, edited(v6.clone(), &json!({"recover_from": "?"}))).await;
    passes(Some(v6.clone()), v6).await;
}

#[tokio::test]
async fn checks_appended_range_against_mask_flags() {
    let with = |flag: &str| json!({"controller_manager": {"extra_args": [flag]}});
    let dual_stack = json!({
        "service_cidrs": ["10.96.0.0/12", "fd00::/108"], "pod_cidrs": ["10.244.0.0/16", "fd01::/56"],
    });
    let (any_family, ipv4) =
        (with("--node-cidr-mask-size=24"), with("--node-cidr-mask-size-ipv4=24"));
    let appended = edited(any_family.clone(), &dual_stack);
    check_change(any_family.clone(), appended, "pod_cidrs", "--node-cidr-mask-size-ipv4").await;
    passes(Some(any_family), edited(ipv4, &dual_stack)).await;
}
