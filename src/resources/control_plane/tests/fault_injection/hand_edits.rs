//! Services that an administrator has changed by hand.

use std::sync::Arc;

use super::*;
use crate::tests::fake_engine::EditedService;

async fn created(config: &Json) -> (Arc<Machines>, Terraform) {
    let (machines, mut terraform) = (Machines::with_etcd(&HOSTS), new_engine());
    terraform.apply(&machines, Some(config)).await.unwrap();
    (machines, terraform)
}

#[tokio::test(start_paused = true)]
async fn resets_edited_components_and_names_drop_ins() {
    let config = &plain("a1 b2");
    let (machines, mut terraform) = created(config).await;
    for program in ["kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
        let (machines, terraform) = (&*machines, &mut terraform);
        let unit = &format!("{program}-prod.service");
        let mut service = EditedService { machines, terraform, config, address: HOSTS[1], unit };
        service.assert_resets("--log-file").await;
        service.assert_resets("GODEBUG").await;
        service.assert_names_drop_in().await;
    }
}

#[tokio::test(start_paused = true)]
async fn fails_if_drop_in_defeats_new_flag() {
    const UNIT: &str = "kube-scheduler-prod.service";
    let (machines, mut terraform) = created(&plain("a1")).await;
    let (host, path) = (machines.host(HOSTS[0]), FakeHost::unit_path(UNIT));
    let drop_in = format!("{path}.d/override.conf");
    host.edit(&drop_in, &host.file(&path).unwrap());
    let process = host.reads(UNIT);

    let changed = spec("a1", &json!({"scheduler": {"extra_args": ["--v=4"]}}));
    let error = terraform.apply(&machines, Some(&changed)).await.unwrap_err();
    assert!(error.contains(&drop_in), "{error}");
    assert_eq!(host.reads(UNIT), process);

    host.wipe(&drop_in);
    terraform.apply(&machines, Some(&changed)).await.unwrap();
    assert_eq!(host.started_with("--v=4"), [UNIT]);
}
