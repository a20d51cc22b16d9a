//! Admission webhooks and aggregated APIs that run in pods. kubeadm's hosts reach them because they are nodes.

use super::Translation;

impl Translation<'_> {
    pub(super) fn extensions(&mut self) {
        for extension in self.source.extensions.iter().filter(|it| it.is_in_service()) {
            let more = if extension.can_block_writes() {
                ", and set its `failurePolicy` to `Ignore` for the cutover, or it may reject the writes of that apply"
            } else {
                ""
            };
            self.omit(format!(
                "The route to {extension}: the new hosts reach pods only once they are nodes, and the pod network reaches them. Add `control_plane_as_nodes = true`{more}."
            ));
        }
    }
}
