//! Calls that create keys, certificate requests and certificates on a host. None of them returns a private key.

use async_recursion::async_recursion as boxed;

use super::messages::{
    MakeCaReply, MakeCaRequest, MakeCsrRequest, MakeKeyReply, MakeKeyRequest, SignRequest, Subject,
};
use super::{Host, HostError, Locked};

impl Host {
    /// Returns a certificate signing request in PEM for the private key at the path `key` on the host.
    ///
    /// # Errors
    /// Fails if the key does not exist.
    #[boxed]
    pub async fn make_csr(&self, key: &str, subject: Subject) -> Result<String, HostError> {
        let request = MakeCsrRequest { path: key.to_owned().into(), subject: Some(subject) };
        let call = format!("create a certificate signing request with {key}");
        Ok(self.call(call, async |mut it| it.make_csr(request).await).await?.csr)
    }

    /// Signs a client-only certificate that is valid for at most 24 hours, and returns it in PEM. Needs no lock and writes nothing on
    /// the host.
    ///
    /// # Errors
    /// Fails like [`Locked::sign`], and also if the request is for a server certificate or a longer lifetime.
    #[boxed]
    pub async fn sign_for_client(&self, request: SignRequest) -> Result<String, HostError> {
        let request = SignRequest { claim: None, ..request };
        Ok(self
            .call("sign a certificate", async |mut it| it.sign(request).await)
            .await?
            .certificate)
    }
}

impl Locked {
    /// Ensures that a private key exists at `path`, with mode 0600 and the given owner. An existing key is kept.
    ///
    /// # Errors
    /// Fails if the path holds something other than a private key.
    #[boxed]
    pub async fn make_key(
        &self,
        path: &str,
        (user, group): (&str, &str),
    ) -> Result<MakeKeyReply, HostError> {
        let request = MakeKeyRequest {
            claim: self.claim(),
            path: path.to_owned().into(),
            user: user.to_owned(),
            group: group.to_owned(),
        };
        let call = format!("generate the key {path}");
        self.call(call, async |mut it| it.make_key(request).await).await
    }

    /// Ensures that `directory` holds a certificate authority. An existing CA is kept.
    ///
    /// # Errors
    /// Fails if the directory holds an incomplete CA or other content.
    #[boxed]
    pub async fn make_ca(
        &self,
        directory: &str,
        common_name: &str,
        days: u32,
    ) -> Result<MakeCaReply, HostError> {
        let request = MakeCaRequest {
            claim: self.claim(),
            directory: directory.to_owned().into(),
            common_name: common_name.to_owned(),
            days,
        };
        let call = format!("create a CA in {directory}");
        self.call(call, async |mut it| it.make_ca(request).await).await
    }

    /// Signs a certificate with a CA on this host and returns it in PEM. Fills in the request's claim.
    ///
    /// # Errors
    /// Fails if the CA is missing or not currently valid, or if the certificate request is invalid.
    #[boxed]
    pub async fn sign(&self, request: SignRequest) -> Result<String, HostError> {
        let request = SignRequest { claim: self.claim(), ..request };
        Ok(self
            .call("sign a certificate", async |mut it| it.sign(request).await)
            .await?
            .certificate)
    }
}
