//! Services that an administrator has changed by hand.

use super::*;
use crate::tests::fake_engine::EditedService;

#[tokio::test(start_paused = true)]
async fn resets_edited_services_and_names_drop_ins() {
    let (machines, config) = (&*Machines::new(&HOSTS), &plain("1 2", "1 2"));
    let terraform = &mut Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    machines.run_monitors();
    terraform.apply(machines, Some(config)).await.unwrap();
    for unit in ["haproxy-api.service", "keepalived-api.service"] {
        let mut service = EditedService { machines, terraform, config, address: HOSTS[1], unit };
        service.assert_resets("--log-file").await;
        service.assert_names_drop_in().await;
    }
}
