//! A test of the kubeconfig without a key that a release has written. Users keep such files, which call the provider's binary.

use std::fs;
use std::process::Command;

use harness::paths;
use harness::run::Run;
use serde_json::Value;

#[test]
fn answers_kubectl_from_cache_of_release() {
    let fixtures = paths::repository().join("tests/fixtures/released/09c6cdf3");
    let kubeconfig = fs::read_to_string(fixtures.join("exec-kubeconfig")).unwrap();
    let exec = kubeconfig.lines().find_map(|line| line.trim().strip_prefix("exec: "));
    let exec: Value = exec.unwrap().parse().unwrap();

    // The captured certificate expires, and no host is left to renew it.
    let file =
        fs::read_dir(fixtures.join("inventory/credentials")).unwrap().next().unwrap().unwrap();
    let mut cached: Value = fs::read_to_string(file.path()).unwrap().parse().unwrap();
    cached["expires"] = u32::MAX.into();
    let state = tempfile::tempdir().unwrap();
    let cache = state.path().join("credentials");
    fs::create_dir(&cache).unwrap();
    fs::write(cache.join(file.file_name()), cached.to_string()).unwrap();

    let output = Command::new(paths::built().join("terraform-provider-ha"))
        .args(exec["args"].as_array().unwrap().iter().map(|it| it.as_str().unwrap()))
        .env(exec["env"][0]["name"].as_str().unwrap(), state.path())
        .output()
        .unwrap();
    let answer = Run::new("the credential plugin", &output).succeeds().json();
    assert_eq!(answer["apiVersion"], exec["apiVersion"]);
    assert_eq!(answer["status"]["clientCertificateData"], cached["certificate"]);
}
