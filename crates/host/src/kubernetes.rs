//! Calls that only Kubernetes needs: granting the first administrator role, sealing a recovery bundle of keys, and testing containerd.

use async_recursion::async_recursion as boxed;

use super::messages::{
    BindAdministratorsReply, BindAdministratorsRequest, CheckSandboxRequest, SealFilesRequest,
};
use super::{Host, HostError, Locked};

impl Host {
    /// Returns files of this host as an encrypted bundle that only the request's recipients can read.
    ///
    /// # Errors
    /// Fails if one of the files does not exist.
    #[boxed]
    pub async fn seal_files(&self, request: SealFilesRequest) -> Result<String, HostError> {
        let call = "encrypt a recovery bundle";
        Ok(self.call(call, async |mut it| it.seal_files(request).await).await?.bundle)
    }
}

impl Locked {
    /// Makes a group administrators of the cluster, through the API server on this host. Fills in the request's claim. Returns false if
    /// the role bindings already existed.
    ///
    /// # Errors
    /// Fails if the API server is unreachable or refuses the request, or if the CA is missing.
    #[boxed]
    pub async fn bind_administrators(
        &self,
        request: BindAdministratorsRequest,
    ) -> Result<bool, HostError> {
        let request = BindAdministratorsRequest { claim: self.claim(), ..request };
        let call =
            format!("grant administrator rights to {} through {}", request.group, request.server);
        let reply: BindAdministratorsReply =
            self.call(call, async |mut it| it.bind_administrators(request).await).await?;
        Ok(reply.changed)
    }

    /// Makes containerd start a pod sandbox and remove it again, which needs neither a kubelet nor a pod network. Returns the runtime's
    /// error, or `None` if the sandbox started.
    ///
    /// # Errors
    /// Fails if the connection to the agent fails.
    #[boxed]
    pub async fn check_sandbox(
        &self,
        uses_systemd_cgroups: bool,
    ) -> Result<Option<String>, HostError> {
        let request =
            CheckSandboxRequest { claim: self.claim(), systemd_cgroups: uses_systemd_cgroups };
        let call = "start a test sandbox";
        let reply = self.call(call, async |mut it| it.check_sandbox(request).await).await?;
        Ok((!reply.error.is_empty()).then_some(reply.error))
    }
}
