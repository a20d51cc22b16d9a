//! Invalid server certificates that replace the valid ones of etcd members.

use std::fs;
use std::net::IpAddr;

use harness::lab::cluster::Cluster;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    SanType,
};
use time::{Duration, OffsetDateTime};

/// The defect of a certificate.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Wrong {
    Expired,
    OtherAddress,
    OtherCa,
}

/// Replaces a member's server certificate with an invalid one. etcd reloads the file for each connection.
pub(crate) fn spoil(on: &Cluster, host: usize, wrong: Wrong) {
    // The renewal service would replace an expired certificate before a plan sees it.
    on.lab.ssh(host, "systemctl stop renew-certificates-etcd-prod");
    let home = on.lab.hosts[host].root().join("etc/etcd-prod");
    let read = |name: &str| fs::read_to_string(home.join(name)).unwrap();
    let key = KeyPair::from_pem(&read("server.key")).unwrap();
    let ca = KeyPair::from_pem(&read("ca/ca.key")).unwrap();
    let issuer = match wrong {
        Wrong::OtherCa => {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.distinguished_name.push(DnType::CommonName, "etcd-prod");
            Issuer::new(params, KeyPair::generate().unwrap())
        }
        _ => Issuer::from_ca_cert_pem(&read("ca/ca.crt"), ca).unwrap(),
    };
    let address = if wrong == Wrong::OtherAddress { "192.0.2.1" } else { on.lab.address(host) };
    let address: IpAddr = address.parse().unwrap();
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "etcd-server");
    params.subject_alt_names = vec![SanType::IpAddress(address)];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.not_before = now - Duration::days(100);
    params.not_after = now + Duration::days(if wrong == Wrong::Expired { -1 } else { 265 });
    let certificate = params.signed_by(&key, &issuer).unwrap();
    fs::write(home.join("server.crt"), certificate.pem()).unwrap();
}

/// Returns yesterday's date in the format of drift lines.
pub(crate) fn yesterday() -> String {
    (OffsetDateTime::now_utc() - Duration::days(1)).date().to_string()
}
