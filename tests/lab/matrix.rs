//! The matrix of faults, in parts that each fit into a part of the soak.

use harness::lab::matrix::{Cell, Layout, Outcome, Proxy, run};

#[track_caller]
fn assert_holds(layout: Layout, is_chosen: fn(&Cell) -> bool) {
    let Some(outcomes) = run(layout, is_chosen) else { return };
    assert!(!outcomes.is_empty(), "CELLS selects no cell");
    let violations: Vec<_> = outcomes.iter().flat_map(Outcome::violations).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

mod soak {
    use super::*;

    #[test]
    fn survives_faults_of_hosts_with_role() {
        assert_holds(Layout::Stacked(Proxy::Haproxy), |cell| cell.has_role);
    }

    #[test]
    fn survives_faults_of_hosts_without_role() {
        assert_holds(Layout::Stacked(Proxy::Haproxy), |cell| !cell.has_role);
    }

    #[test]
    fn survives_faults_with_nginx() {
        assert_holds(Layout::Stacked(Proxy::Nginx), |_| true);
    }

    #[test]
    fn survives_faults_with_external_etcd() {
        assert_holds(Layout::ExternalEtcd, |_| true);
    }
}
