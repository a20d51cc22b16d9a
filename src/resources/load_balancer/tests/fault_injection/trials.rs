//! A setting after which a host no longer answers.

use std::sync::Arc;

use super::*;

/// The text of the setting in HAProxy's configuration.
const SETTING: &str = "balance source";

fn with_setting(nodes: &str) -> Json {
    spec(nodes, "1 2", &json!({"balance": "source"}))
}

/// Lists the hosts whose proxies have loaded the setting.
fn changed(machines: &Machines) -> Vec<&'static str> {
    let has_setting = |at: &&str| machines.loaded(at).is_some_and(|it| it.contains(SETTING));
    HOSTS.into_iter().filter(has_setting).collect()
}

/// Creates a holder and a standby.
async fn created() -> (Arc<Machines>, Terraform) {
    let machines = Machines::new(&HOSTS);
    let mut engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    machines.run_monitors();
    engine.apply(&machines, Some(&plain("1 2", "1 2"))).await.unwrap();
    machines.silence_on(SETTING);
    (machines, engine)
}

#[tokio::test(start_paused = true)]
async fn keeps_setting_from_holder_while_standby_is_silent() {
    let (machines, mut engine) = created().await;
    // A killed apply saves no state.
    let mut killed = engine.clone();
    let first = engine.apply(&machines, Some(&with_setting("1 2"))).await.unwrap_err();
    assert_eq!(changed(&machines), [HOSTS[1]]);
    let second = killed.apply(&machines, Some(&with_setting("1 2"))).await.unwrap_err();
    assert_eq!(changed(&machines), [HOSTS[1]]);
    for error in [first, second] {
        assert!(error.contains("lb2 has not answered since its change"), "{error}");
    }

    // A repair runs although the edit is still there.
    machines.host(HOSTS[0]).crash("haproxy-api.service");
    machines.silence_on("nothing");
    engine.apply(&machines, Some(&with_setting("1 2"))).await.unwrap_err();
    assert!(machines.loaded(HOSTS[0]).is_some());
}

#[tokio::test(start_paused = true)]
async fn reverts_setting_on_host_that_returns() {
    let (machines, mut engine) = created().await;
    engine.apply(&machines, Some(&with_setting("1 2"))).await.unwrap_err();
    machines.host(HOSTS[1]).set_unreachable(false);
    engine.apply(&machines, Some(&plain("1 2", "1 2"))).await.unwrap();
    assert_eq!(changed(&machines), [""; 0]);
    assert!(HOSTS.iter().all(|at| machines.host(at).record("load_balancer-api.trial").is_none()));
}

#[tokio::test(start_paused = true)]
async fn tries_setting_on_successor_of_silent_host() {
    let (machines, mut engine) = created().await;
    engine.apply(&machines, Some(&with_setting("1 2"))).await.unwrap_err();
    let mut replaced = with_setting("1 3");
    replaced["lost_hosts"] = json!(["lb2"]);
    engine.apply(&machines, Some(&replaced)).await.unwrap_err();
    assert_eq!(changed(&machines), HOSTS[1..]);

    machines.host(HOSTS[2]).set_unreachable(false);
    let mut reverted = plain("1 3", "1 2");
    reverted["lost_hosts"] = json!(["lb2"]);
    engine.apply(&machines, Some(&reverted)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&reverted)).await);
}
