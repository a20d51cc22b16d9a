//! The go-plugin handshake: parsing of the environment that the client sets, and formatting of the reply line. It does no I/O.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::server::ParsedCertificate;

/// Version of go-plugin's own handshake.
const CORE_PROTOCOL: u32 = 1;
/// Terraform's plugin protocol, major version.
pub(super) const PROTOCOL: u32 = 6;
const COOKIE: (&str, &str) =
    ("TF_PLUGIN_MAGIC_COOKIE", "d602bf8f470bc67ca7faa0386276bbdd4330efaf76d1a219cb4d6991ca9872b2");

/// The connection options that the client passes in the environment.
///
/// `PLUGIN_PROTOCOL_VERSIONS` is ignored: this server speaks only protocol 6, and a client that lacks it reports the mismatch more
/// clearly itself after reading the handshake. `PLUGIN_MIN_PORT` and `PLUGIN_MAX_PORT` are ignored too, because they apply only to
/// systems without Unix sockets.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Offer {
    /// The only client certificate to accept, or `None` if the user has disabled TLS.
    pub(super) client_certificate: Option<CertificateDer<'static>>,
    /// The directory for the socket, if the client specifies one.
    pub(super) socket_dir: Option<PathBuf>,
    /// The name or ID of a group that may also connect to the socket.
    pub(super) socket_group: Option<String>,
    /// True if the client understands the seventh handshake field. Other clients would read it as part of the certificate.
    pub(super) knows_multiplexing: bool,
}

/// The reason for refusing the handshake.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    /// The magic cookie is missing or wrong. It is not a secret, and only shows that a client started the process, not a person.
    #[error("not started by Terraform or OpenTofu")]
    StartedByHand,
    /// The client certificate is not PEM. Falling back to plaintext would admit callers that the client wants to keep out.
    #[error("PLUGIN_CLIENT_CERT is not a certificate in PEM form")]
    NotPem(#[source] pem::Error),
    #[error("PLUGIN_CLIENT_CERT is not an X.509 certificate")]
    NotACertificate(#[source] rustls::Error),
}

/// Reads the offer from the environment. An empty variable counts as unset, as in go-plugin.
pub(super) fn offer(environment: impl Fn(&str) -> Option<String>) -> Result<Offer, Refusal> {
    let given = |name: &str| environment(name).filter(|it| !it.is_empty());
    if given(COOKIE.0).as_deref() != Some(COOKIE.1) {
        return Err(Refusal::StartedByHand);
    }
    Ok(Offer {
        client_certificate: given("PLUGIN_CLIENT_CERT").map(|it| certificate(&it)).transpose()?,
        socket_dir: given("PLUGIN_UNIX_SOCKET_DIR").map(PathBuf::from),
        socket_group: given("PLUGIN_UNIX_SOCKET_GROUP"),
        knows_multiplexing: given("PLUGIN_MULTIPLEX_GRPC").is_some(),
    })
}

/// Formats the handshake line, which tells the client where and how to connect. `certificate` is the server's, in DER form.
pub(super) fn line(offer: &Offer, socket: &Path, certificate: Option<&[u8]>) -> String {
    let certificate = certificate.map(|der| STANDARD_NO_PAD.encode(der)).unwrap_or_default();
    let socket = socket.display();
    let multiplexing = if offer.knows_multiplexing { "|false" } else { "" };
    format!("{CORE_PROTOCOL}|{PROTOCOL}|unix|{socket}|grpc|{certificate}{multiplexing}\n")
}

fn certificate(text: &str) -> Result<CertificateDer<'static>, Refusal> {
    let der = CertificateDer::from_pem_slice(text.as_bytes()).map_err(Refusal::NotPem)?;
    ParsedCertificate::try_from(&der).map_err(Refusal::NotACertificate)?;
    Ok(der)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLED: &[(&str, &str)] = &[COOKIE];

    fn given(variables: &[(&str, &str)]) -> Result<Offer, Refusal> {
        let all: Vec<_> = CALLED.iter().chain(variables).collect();
        offer(|name| all.iter().rev().find(|it| it.0 == name).map(|it| it.1.to_owned()))
    }

    #[track_caller]
    fn refused(variables: &[(&str, &str)], why: &str) {
        assert_eq!(given(variables).unwrap_err().to_string(), why);
    }

    #[test]
    fn refuses_start_without_cookie() {
        refused(&[(COOKIE.0, "")], "not started by Terraform or OpenTofu");
        refused(&[(COOKIE.0, "other")], "not started by Terraform or OpenTofu");
    }

    #[test]
    fn refuses_broken_client_certificate() {
        let not_pem = "PLUGIN_CLIENT_CERT is not a certificate in PEM form";
        refused(&[("PLUGIN_CLIENT_CERT", "x")], not_pem);
        let empty = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let not_x509 = "PLUGIN_CLIENT_CERT is not an X.509 certificate";
        refused(&[("PLUGIN_CLIENT_CERT", empty)], not_x509);
    }

    #[test]
    fn joins_lines_of_client_certificate() {
        let key = rcgen::KeyPair::generate().unwrap();
        let made = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        let made = made.self_signed(&key).unwrap();
        let offer = given(&[("PLUGIN_CLIENT_CERT", &made.pem())]).unwrap();
        assert_eq!(offer.client_certificate.as_ref(), Some(made.der()));
    }

    #[test]
    fn answers_version_6() {
        for versions in ["5,6", "6", "5", ""] {
            let offer = given(&[("PLUGIN_PROTOCOL_VERSIONS", versions)]).unwrap();
            assert_eq!(line(&offer, Path::new("/s"), None), "1|6|unix|/s|grpc|\n");
        }
    }

    #[test]
    fn omits_certificate_padding() {
        let offer = given(&[]).unwrap();
        assert_eq!(line(&offer, Path::new("/s"), Some(b"ab?>")), "1|6|unix|/s|grpc|YWI/Pg\n");
    }

    #[test]
    fn adds_seventh_field_on_request() {
        let offer = given(&[("PLUGIN_MULTIPLEX_GRPC", "true")]).unwrap();
        assert_eq!(line(&offer, Path::new("/s"), Some(b"abc")), "1|6|unix|/s|grpc|YWJj|false\n");
    }

    #[test]
    fn accepts_socket_directory() {
        let offer =
            given(&[("PLUGIN_UNIX_SOCKET_DIR", "/run/x"), ("PLUGIN_UNIX_SOCKET_GROUP", "7")]);
        let offer = offer.unwrap();
        assert_eq!(offer.socket_dir.as_deref(), Some(Path::new("/run/x")));
        assert_eq!(offer.socket_group.as_deref(), Some("7"));
    }
}
