//! Table tests of starting keepalived, and of the checks for conflicts over the virtual IP.

use super::*;

#[test]
fn starts_keepalived_after_proxy() {
    let it = with_vip();
    // A new load balancer serves as soon as one node can.
    check(
        &it,
        "lb1 unfinished, keepalived stopped; lb2 unfinished, no keepalived, unconfigured",
        "start keepalived on lb1",
    );
    check(
        &it,
        "lb1 unfinished, holder; lb2 unfinished, no keepalived, unconfigured",
        "validate and write the configuration on lb2",
    );
    check(
        &it,
        "lb1 keepalived stopped; lb2 no keepalived, unconfigured",
        "validate and write the configuration on lb2",
    );
    check(
        &it,
        "lb1 unfinished, keepalived stopped; lb2 unfinished, keepalived stopped",
        "start keepalived on lb1",
    );
    check(
        &it,
        "lb1 unfinished, holder; lb2 unfinished, keepalived stopped",
        "start keepalived on lb2",
    );
    check(&it, "lb1 unfinished; lb2 unfinished", "wait for a node to hold the virtual IP");
    check(
        &it,
        "lb1 unfinished, holder; lb2 unfinished",
        "record the applied configuration on lb1, lb2",
    );
    // A new node would take the address if the running nodes did not list it as a peer.
    check(
        &it,
        "lb1 keepalived outdated, holder; lb2 keepalived outdated; lb3 unfinished, keepalived stopped",
        "reload keepalived on lb2",
    );
    check(
        &it,
        "lb1 keepalived outdated, holder; lb2 healthy; lb3 unfinished, keepalived stopped",
        "reload keepalived on lb1",
    );
    check(
        &it,
        "lb1 holder; lb2 healthy; lb3 unfinished, keepalived stopped",
        "start keepalived on lb3",
    );
}

#[test]
fn moves_vrrp_while_only_holder_runs_keepalived() {
    let it = with_vip();
    check(
        &it,
        "lb1 other config, other VRRP network, keepalived outdated; lb2 other config, other VRRP network, keepalived outdated, holder",
        "stop keepalived on lb1",
    );
    check(
        &it,
        "lb1 other config, other VRRP network, keepalived outdated, holder; lb2 other config, other VRRP network, keepalived outdated",
        "stop keepalived on lb2",
    );
    check(
        &it,
        "lb1 other config, other VRRP network, keepalived outdated, holder; lb2 other config, other VRRP network, keepalived stopped",
        "validate and write the configuration on lb2",
    );
    check(
        &it,
        "lb1 other config, other VRRP network, keepalived outdated, holder; lb2 keepalived stopped",
        "validate and write the configuration on lb1",
    );
    check(
        &it,
        "lb1 keepalived outdated, holder; lb2 keepalived stopped",
        "reload keepalived on lb1",
    );
    check(&it, "lb1 holder; lb2 keepalived stopped", "start keepalived on lb2");
}

#[test]
fn moves_vrrp_only_with_all_nodes() {
    let it = with_vip();
    let seen = observed(
        &it,
        "lb1 other config, other VRRP network, keepalived outdated, holder; lb2 unreachable",
    );
    assert!(matches!(next(&it, &seen), Next::Refuse(Refusal::UnreachableAtMove(_))));
    // Without any keepalived, there is no virtual IP to protect.
    check(
        &it,
        "lb1 other config, other VRRP network, keepalived stopped; lb2 unreachable",
        "validate and write the configuration on lb1",
    );
}

#[test]
fn explains_unheld_virtual_ip() {
    let it = with_vip();
    let mut seen = observed(&it, "lb1 unfinished; lb2 unfinished");
    seen.faults = ["lb1", "lb2"]
        .map(|it| (it.parse().unwrap(), "Netlink reports eth0 down".to_owned()))
        .into();
    assert_eq!(
        reported(next(&it, &seen)),
        "refuse virtual_ip: no node can hold the virtual IP; keepalived reports \"Netlink reports eth0 down\" on lb1 \
         and \"Netlink reports eth0 down\" on lb2: fix that and apply again, or run \
         `systemctl restart keepalived-api` on those nodes if the fault persists"
    );
    // One node has no fault, and only needs time to take the address.
    seen.faults.pop_first();
    assert!(reported(next(&it, &seen)).starts_with("wait for a node to hold the virtual IP"));
}

#[test]
fn changes_only_proxies_while_listening() {
    let it = with_vip();
    let while_listening = |text: &str| {
        let mut seen = observed(&it, text);
        (seen.before, seen.is_listening) = (None, true);
        reported(next(&it, &seen))
    };
    assert_eq!(
        while_listening(
            "lb1 keepalived outdated, holder; lb2 keepalived outdated; lb3 unfinished, no keepalived, unconfigured"
        ),
        "validate and write the configuration on lb3"
    );
    assert_eq!(
        while_listening(
            "lb1 keepalived outdated, holder; lb2 keepalived outdated; lb3 unfinished, keepalived stopped"
        ),
        "wait for the check that the virtual IP is unused"
    );
}

#[test]
fn listens_before_keepalived_changes() {
    let it = with_vip();
    let check = |text: &str,
                 before: Option<&NetworkConflicts>,
                 after: Option<&NetworkConflicts>,
                 expected| {
        let mut seen = observed(&it, text);
        (seen.before, seen.after) = (before.cloned(), after.cloned());
        let found = reported(next(&it, &seen));
        assert!(found.starts_with(expected), "{text}: {found}");
    };
    let no_conflicts = NetworkConflicts::default();
    let owner = NetworkConflicts {
        owners: ["02:00:00:00:00:07".to_owned()].into(),
        ..no_conflicts.clone()
    };
    let router =
        NetworkConflicts { routers: [[10, 0, 0, 9].into()].into(), ..no_conflicts.clone() };

    let listen = "check that 10.0.0.100 and router ID 71 are unused, from lb1, lb2";
    check(
        "lb1 unclaimed, no packages, no keepalived, unconfigured; lb2 unclaimed, no packages, no keepalived, unconfigured",
        None,
        None,
        listen,
    );
    check(
        "lb1 unclaimed, no packages, no keepalived, unconfigured; lb2 unclaimed, no packages, no keepalived, unconfigured",
        Some(&no_conflicts),
        None,
        "claim lb1, lb2 for this load balancer",
    );
    check("lb1 keepalived outdated, holder; lb2 keepalived outdated", None, None, listen);
    check("lb1 keepalived stopped; lb2 keepalived stopped", None, None, listen);
    check("lb1 holder; lb2 keepalived stopped", None, None, "start keepalived on lb2");
    check(
        "lb1 holder; lb2 other config",
        None,
        None,
        "validate and write the configuration on lb2",
    );
    check("lb1 holder; lb2 healthy", None, None, "done");
    check("lb1 unreachable; lb2 unreachable", None, None, "done");
    let taken = "refuse virtual_ip.address: the virtual IP is already in use by MAC address 02:00:00:00:00:07";
    check(
        "lb1 unclaimed, no packages, no keepalived, unconfigured; lb2 unclaimed, no packages, no keepalived, unconfigured",
        Some(&owner),
        None,
        taken,
    );
    let taken =
        "refuse virtual_ip.router_id: the same VRRP router ID is already advertised by 10.0.0.9";
    check(
        "lb1 unclaimed, no packages, no keepalived, unconfigured; lb2 unclaimed, no packages, no keepalived, unconfigured",
        Some(&router),
        None,
        taken,
    );

    check(
        "lb1 outdated record, holder; lb2 healthy",
        None,
        None,
        "check that no other machine holds 10.0.0.100, from lb2",
    );
    check(
        "lb1 unfinished, holder; lb2 unfinished",
        Some(&no_conflicts),
        Some(&no_conflicts),
        "record the applied configuration on lb1, lb2",
    );
    let shared =
        "refuse virtual_ip.address: the virtual IP is also in use by MAC address 02:00:00:00:00:07";
    check("lb1 outdated record, holder; lb2 healthy", None, Some(&owner), shared);
    // No reachable node can run the check, so it is skipped.
    check(
        "lb1 outdated record, holder; lb2 unreachable",
        None,
        None,
        "record the applied configuration on lb1",
    );
}
