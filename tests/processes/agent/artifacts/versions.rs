//! Binaries that report a different version than the requested one.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use agent_api::{Artifact, Member};
use sha2::{Digest as _, Sha256};
use tonic::{Code, Status};

use super::{Host, names, packed, program};

/// Returns a script that answers `--version` like the given version of etcd.
fn etcd(version: &str) -> Vec<u8> {
    format!("#!/bin/sh\n[ \"$*\" = --version ] && echo 'etcd Version: {version}'\n").into_bytes()
}

async fn upload(host: &mut Host, artifact: Artifact, content: &[u8]) -> Result<bool, Status> {
    host.upload(artifact, content.len(), content).await
}

#[tokio::test]
async fn refuses_binary_of_other_version() {
    let mut host = Host::start().await;
    let old = etcd("3.6.16");
    let archive = packed(&[("v3/etcd", &old), ("v3/tool", b"tool")]);
    let member = |name: &str| Member { path: format!("v3/{name}"), name: name.to_owned() };
    let packed = Artifact {
        members: vec![member("tool"), member("etcd")],
        ..program("3.6.17", "etcd", &archive)
    };
    for (artifact, content) in [(program("3.6.17", "etcd", &old), &old), (packed, &archive)] {
        let refused = upload(&mut host, artifact, content).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert_eq!(
            refused.message(),
            "etcd is version 3.6.16, not 3.6.17, and was not installed. Provide the file of 3.6.17, or set `version` \
             to 3.6.16"
        );
        assert!(names(&host.path("etcd")).is_empty());
    }
    let failing = b"#!/bin/sh\nexit 1\n";
    let refused = upload(&mut host, program("3.6.17", "etcd", failing), failing).await.unwrap_err();
    assert!(refused.message().starts_with("etcd does not report its version: "), "{refused}");
    assert!(names(&host.path("etcd")).is_empty());
}

#[tokio::test]
async fn replaces_mislabeled_version() {
    let mut host = Host::start().await;
    let (old, new) = (etcd("3.6.16"), etcd("3.6.17"));
    // Reproduces an installation by an older agent, which did not check the versions of binaries.
    let dir = host.path("etcd/3.6.17");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("etcd"), &old).unwrap();
    fs::set_permissions(dir.join("etcd"), fs::Permissions::from_mode(0o755)).unwrap();
    let digest = Sha256::digest(&old);
    let digest = sha256::hex(&digest);
    fs::write(dir.join(".digests"), format!("etcd\t{digest}\t{digest}\t\n")).unwrap();
    assert_eq!(host.seen().await.versions[0].files[0].version, "3.6.16");

    let refused = upload(&mut host, program("3.6.17", "etcd", &old), &old).await.unwrap_err();
    assert!(refused.message().contains("is version 3.6.16, not 3.6.17"), "{refused}");
    assert_eq!(fs::read(dir.join("etcd")).unwrap(), old);

    assert!(upload(&mut host, program("3.6.17", "etcd", &new), &new).await.unwrap());
    assert!(!upload(&mut host, program("3.6.17", "etcd", &new), &new).await.unwrap());
    assert_eq!(fs::read(dir.join("etcd")).unwrap(), new);
    assert_eq!(host.seen().await.versions[0].files[0].version, "3.6.17");
    assert_eq!(names(&dir), [".digests", ".versions", "etcd"]);
}
