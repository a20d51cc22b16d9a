//! Services that an administrator has changed by hand.

use super::*;
use crate::tests::fake_engine::EditedService;

#[tokio::test(start_paused = true)]
async fn resets_edited_kubelet_and_names_drop_in() {
    let Running { machines, terraform } = &mut Running::new().await;
    let (machines, config) = (&**machines, &unchanged(2));
    let mut service =
        EditedService { machines, terraform, config, address: HOSTS[1], unit: KUBELET };
    service.assert_resets("--anonymous-auth").await;
    service.assert_names_drop_in().await;
}
