//! The check of a lower quota against the size of the databases.

use planner::etcd::{Refusal, with_headroom};
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use crate::attributes::etcd_access;
use crate::drivers::layer::Layer;
use crate::lifecycle::host_resource::OnHosts;
use crate::provider::Client;
use crate::reports::health::soon;
use crate::resources::etcd_cluster::{EtcdCluster, restore, spec};

/// Refuses a lower quota that a database would nearly fill. A restore, and the repair of a full cluster, change the sizes first.
pub(crate) async fn preview(
    client: &Client,
    change: &Planning<OnHosts<EtcdCluster>>,
) -> Option<Diagnostic> {
    let (prior, planned) = (&change.prior.as_ref()?.state, &change.planned);
    let quota = *planned.quota_backend_bytes.known()?;
    let keeps_data =
        restore::raises_generation(Some(prior), planned) == Some(false) && !change.private.is_full;
    if *prior.quota_backend_bytes.known()? <= quota || !keeps_data {
        return None;
    }
    let (access, fleet) = etcd_access::open(&prior.access, &Path::root("access"), client).ok()?;
    let members = Layer::Etcd(access).read(&fleet, soon()).await.etcd?.members;
    let sizes = members
        .into_iter()
        .filter_map(|(key, member)| Some((member.reported?.db_size, key.to_string())));
    let (size, name) = sizes.max()?;
    (quota < with_headroom(size))
        .then(|| spec::explain(&Refusal::QuotaTooSmall { name, size, quota }))
}
