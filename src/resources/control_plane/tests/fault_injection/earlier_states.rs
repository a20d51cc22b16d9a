//! Plans from a state that has `drift` but no findings, as earlier provider versions wrote it.

use super::*;

#[tokio::test(start_paused = true)]
async fn assumes_nothing_about_drift_without_findings() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    machines.programs().skips_delays = true;
    let config = |nodes| spec(nodes, &json!({"recovery_recipients": [RECIPIENT]}));
    let (three, two) = (config("a1 b2 c3"), config("a1 b2"));
    engine.apply(&machines, Some(&three)).await.unwrap();
    machines.host(HOSTS[0]).crash("kube-scheduler-prod.service");
    assert!(!engine.has_empty_plan(&machines, Some(&three)).await);
    let are_known = async |engine: &Terraform| {
        let planned = engine.plan(&engine.client(&machines), &engine.config(&three)).await.unwrap();
        ["ca_certificate", "recovery_bundle"]
            .map(|it| planned.state.get(it).unwrap().is_wholly_known())
    };
    assert_eq!(are_known(&engine).await, [true; 2]);

    let private = &mut engine.stored.as_mut().unwrap().private;
    let mut fields: serde_json::Map<_, _> = serde_json::from_slice(private).unwrap();
    fields.remove("findings").unwrap();
    *private = serde_json::to_vec(&fields).unwrap().into();
    assert_eq!(are_known(&engine).await, [false; 2]);
    engine.apply_stale(&machines, &two).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&two)).await);
}
