//! Services that an administrator has changed by hand.

use super::*;
use crate::tests::fake_engine::EditedService;

#[tokio::test(start_paused = true)]
async fn resets_edited_member_and_names_drop_in() {
    let (machines, terraform) = (&*Machines::new(&HOSTS), &mut new_engine());
    let (config, unit) = (&spec("a1 b2 c3", json!({})), "etcd-prod.service");
    terraform.apply(machines, Some(config)).await.unwrap();
    let mut service = EditedService { machines, terraform, config, address: HOSTS[1], unit };
    service.assert_resets("--log-file").await;
    service.assert_resets("ETCD_UNSAFE_NO_FSYNC").await;
    service.assert_names_drop_in().await;
}
