//! The CAs, the service account key and the encryption keys.

use super::{Need, StaticPod, Translation};
use crate::control_plane::{CaKind, EncryptionFile, Issuer};
use crate::hcl::Hcl;
use crate::pki::Certificate;

impl Translation<'_> {
    pub(super) fn keys(&mut self, server: &mut StaticPod, manager: &mut StaticPod) {
        let ca = server.take("client-ca-file").unwrap_or_default();
        self.ca(server, CaKind::Cluster, &ca);
        let front_proxy = server.take("requestheader-client-ca-file").unwrap_or_default();
        self.ca(server, CaKind::FrontProxy, &front_proxy);
        for flag in ["root-ca-file", "cluster-signing-cert-file"] {
            if manager.take(flag).is_some_and(|it| manager.take_path(&it) != server.host_path(&ca))
            {
                self.block(format!(
                    "--{flag} of kube-controller-manager is not {ca}. The new control plane has one CA for its API, clients and kubelets: use one file for them first."
                ));
            }
        }
        let kubelet_ca = server.take("kubelet-certificate-authority");
        if let Some(other) = kubelet_ca.as_ref().filter(|it| **it != ca) {
            self.omit(format!("The CA of kubelets, {other}: only the cluster's CA can verify them, so they are not verified."));
        }
        self.set("verify_kubelet_certificates", Hcl::code(&(kubelet_ca == Some(ca))));
        self.service_accounts(server);
    }

    fn ca(&mut self, server: &mut StaticPod, kind: CaKind, path: &str) {
        let key = format!("{}.key", path.trim_end_matches(".crt"));
        let (certificate_path, key_path) = (server.host_path(path), server.host_path(&key));
        if let Some(Err(why)) = self.source.files.get(&key_path) {
            self.block(format!(
                "{key_path} cannot be read: {why}. The CA seems to be external, but the new hosts need its key to sign their certificates. Put the key there while this command runs."
            ));
        } else {
            self.file(server, &key, Need::Presence);
        }
        let Some(text) = self.file(server, path, Need::Text) else { return };
        let problem = match Certificate::parse(text.as_bytes()) {
            Ok(it) if it.not_after <= self.source.now => {
                Some(format!("it expired on {}", it.not_after.date()))
            }
            Ok(it) => it.cannot_sign().map(str::to_owned),
            Err(why) => Some(why.to_string()),
        };
        if let Some(problem) = problem {
            self.block(format!("The CA {certificate_path} cannot be used: {problem}. Replace it in the kubeadm cluster first."));
        }
        self.result.key_files.insert(format!("{}/ca.crt", kind.file()), certificate_path);
        self.result.key_files.insert(format!("{}/ca.key", kind.file()), key_path);
    }

    fn service_accounts(&mut self, server: &mut StaticPod) {
        let signer = server.take("service-account-signing-key-file").unwrap_or_default();
        self.file(server, &signer, Need::Presence);
        self.result.key_files.insert("sa.key".to_owned(), server.host_path(&signer));
        let mut trusted = 0;
        for path in server.take_list("service-account-key-file") {
            trusted += self
                .file(server, &path, Need::Text)
                .unwrap_or_default()
                .matches("-----BEGIN ")
                .count();
        }
        if 1 < trusted {
            self.block(format!(
                "The API server accepts tokens of {trusted} service account keys, and only the signing key can be carried over. Finish the rotation: remove the other keys from --service-account-key-file."
            ));
        }
        let issuers = server.take_list("service-account-issuer");
        for issuer in issuers.iter().filter(|it| it.parse::<Issuer>().is_err()) {
            self.block(format!(
                "The service account issuer {issuer:?} is not an https URL. Change the issuer in the kubeadm cluster first."
            ));
        }
        if let Some((first, others)) = issuers.split_first() {
            self.set("service_account_issuer", Hcl::text(first));
            if !others.is_empty() {
                self.set("additional_service_account_issuers", Hcl::texts(others));
            }
        }
    }

    pub(super) fn encryption(&mut self, server: &mut StaticPod) {
        let Some(path) = server.take("encryption-provider-config") else { return };
        let Some(text) = self.file(server, &path, Need::Text) else { return };
        match EncryptionFile::parse(text.as_bytes()) {
            Ok(file) if file.others.is_empty() => self.result.encryption_keys = file.keys,
            Ok(file) => self.block(format!(
                "{path} has {}. Only Secrets with aescbc, aesgcm or secretbox keys can be carried over. Write the affected objects again without that encryption, and remove it from the file.",
                file.others.join(" and ")
            )),
            Err(why) => self.block(format!("{path} cannot be parsed: {why}. Correct the file.")),
        }
    }
}
