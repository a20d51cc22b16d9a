//! Benchmark of operations on gigabytes of data, with the default timeouts. Writes its tables into docs/benchmarks.md, and the log of each
//! command into `target/bench/large`.
//!
//! `scripts/bench large` needs a real engine (TERRAFORM, or `terraform`), and etcd, Kubernetes and versitygw by
//! `scripts/tools/fetch`. `LARGE_OBJECTS_MIB` and `LARGE_VALUES_MIB` set the sizes of its two parts, and 0 skips a part. The temporary
//! directory needs room for twelve times the first size, and for four and a half times the second.

use std::process::{Command, Stdio};
use std::time::Duration;

use clients::http::{self, Proxy, Route};
use futures_util::future::try_join_all;
use harness::processes::{until, until_within};
use harness::versions::{ETCD, KUBERNETES};
use serde_json::{Value, json};

use crate::comparison::{load, numbers};
use crate::floor::machine;
use crate::large_cluster::LargeCluster;
use crate::report::{self, Result, report_part};
use crate::stack::{self, keys};
use crate::writer::fill_mib;

/// The size of the data in a ConfigMap or a Secret.
const OBJECT_KIB: u32 = 32;
/// One object in this many is a Secret.
const SECRETS: u32 = 16;
/// The number of concurrent requests that create the objects.
const CREATORS: u32 = 16;
/// The amount of values after which the size of the database file is checked.
const ROUND_MIB: u32 = 64;

pub(crate) fn main() -> Result<()> {
    type Part = fn(u32) -> Result<String>;
    let parts: [(_, _, _, Part); 2] = [
        ("large-objects", "LARGE_OBJECTS_MIB", "2048", with_objects),
        ("large-values", "LARGE_VALUES_MIB", "7168", with_values),
    ];
    for (part, variable, default, run) in parts {
        let Some(mib @ 1..) = numbers(variable, default)?.pop() else { continue };
        let text = format!(
            "{}, etcd {ETCD}, Kubernetes {KUBERNETES}, load average {} before it began; {mib} MiB, one run of each.\n\n{}",
            machine()?,
            load()?,
            run(mib)?
        );
        eprintln!("{text}");
        report_part("large", part, &text)?;
    }
    Ok(())
}

/// Measures three members, which one API server has filled with `mib` MiB of objects.
fn with_objects(mib: u32) -> Result<String> {
    let mut it = LargeCluster::new(&["a", "b", "c"], Some(1), mib)?;
    create_objects(&it, mib)?;
    // A follower may still be applying the writes, and a plan would report it as not ready.
    for member in &it.members {
        let answers =
            || report::done(&mut stack::etcdctl(&it.on, member, &["get", "caught-up"])).ok();
        until_within(Duration::from_mins(10), "a member has applied all writes", answers);
    }
    it.run("a plan", &["plan", "-detailed-exitcode"])?;
    it.snapshot_and_drill()?;
    defragment(&mut it, mib)?;
    it.members = vec!["a", "b", "d"];
    it.apply("the replacement of a member")?;
    it.encryption_key = Some(2);
    it.apply("a rotation of the encryption key")?;
    // The snapshot must have the new key.
    it.snapshot()?;
    let count = |it: &LargeCluster| {
        Ok::<_, Box<dyn std::error::Error>>(
            it.count("/registry/configmaps/default/")? + it.count("/registry/secrets/default/")?,
        )
    };
    let before = count(&it)?;
    it.on.kubectl("a", &["delete", "secret", "object-0"]);
    it.restore()?;
    assert_eq!(count(&it)?, before);
    it.on.kubectl("a", &["get", "secret", "object-0"]);
    Ok(it.table)
}

/// Measures one member whose database file has `mib` MiB, with values that do not compress.
fn with_values(mib: u32) -> Result<String> {
    let mut it = LargeCluster::new(&["a"], None, mib)?;
    let mut rounds = 0;
    while it.largest_file() < u64::from(mib) << 20 {
        let prefix = format!("values/{rounds}");
        fill_mib(it.on.address("a").parse()?, &keys(&it.on, "a"), &prefix, ROUND_MIB)?;
        rounds += 1;
    }
    it.snapshot_and_drill()?;
    it.etcdctl(&["del", "values/0/00000000"])?;
    it.restore()?;
    assert_eq!(it.count("values/")?, rounds * u64::from(ROUND_MIB));
    Ok(it.table)
}

/// Creates ConfigMaps and Secrets whose text compresses to half its size.
fn create_objects(it: &LargeCluster, mib: u32) -> Result<()> {
    let address = it.on.number(202).to_string();
    let mut proxy = Command::new(it.on.path("programs/kubectl"));
    proxy.arg("--kubeconfig").arg(it.on.path("kubeconfig")).stdout(Stdio::null());
    // The proxy logs each request that fails because the API server has closed a connection. Such requests are repeated.
    proxy.stderr(Stdio::null());
    // The environment kills the processes that work in the directory of a host.
    proxy.current_dir(it.on.root("a")).args([
        "proxy",
        "--accept-hosts",
        &format!("^{address}$"),
        "--address",
        &address,
    ]);
    let mut proxy = proxy.spawn()?;
    until("kubectl listens", || std::net::TcpStream::connect((address.as_str(), 8001)).ok());
    let route = Route { proxy: Proxy::Direct, ca_bundle: None };
    let tls = rustls::crypto::aws_lc_rs::default_provider();
    let client = http::client(tls, &route, Duration::from_mins(2))?;
    let creator = async |first| {
        for number in (first..mib * 1024 / OBJECT_KIB).step_by(CREATORS.try_into()?) {
            let mut random = vec![0; usize::try_from(OBJECT_KIB)? * 512];
            aws_lc_rs::rand::fill(&mut random)?;
            let (kind, field) = if number % SECRETS == 0 {
                ("secrets", "stringData")
            } else {
                ("configmaps", "data")
            };
            let name = format!("object-{number}");
            let object =
                json!({ "metadata": { "name": name }, field: { "text": sha256::hex(&random) } });
            let url = format!("http://{address}:8001/api/v1/namespaces/default/{kind}");
            let request = client
                .post(url)
                .header("content-type", "application/json")
                .body(object.to_string());
            // A busy etcd lets some requests time out, which may have created their object nonetheless.
            for attempt in 0.. {
                let response = request.try_clone().ok_or("no request")?.send().await?;
                let (status, text) = (response.status(), response.text().await?);
                if status.is_success() || status.as_u16() == 409 {
                    break;
                }
                assert!(attempt < 5, "{name}: {text}");
            }
        }
        Ok::<_, Box<dyn std::error::Error>>(())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(try_join_all((0..CREATORS).map(creator)))?;
    proxy.kill()?;
    Ok(proxy.wait().map(drop)?)
}

/// Leaves free pages in each database, and measures the time until all members have defragmented themselves.
fn defragment(it: &mut LargeCluster, mib: u32) -> Result<()> {
    fill_mib(it.on.address("a").parse()?, &keys(&it.on, "a"), "deleted", (mib / 8).max(128))?;
    let deleted: Value = it.etcdctl(&["del", "--prefix", "deleted/"])?;
    it.etcdctl(&["put", "compacted", "soon"])?;
    let revision = deleted["header"]["revision"].as_u64().ok_or("there is no revision")? + 1;
    report::done(
        stack::etcdctl(&it.on, "a", &["compact", "--physical", "--command-timeout=10m"])
            .arg(revision.to_string()),
    )?;
    let before = it.largest_file();
    it.defragmentation = r#"defragmentation = { schedule = "* * * * *", min_free_percent = 5 }"#;
    it.prepare()?;
    it.measure("a defragmentation of all members, with up to a minute before its slot", |it| {
        let is_smaller = || (it.largest_file() < before - (64 << 20)).then_some(());
        until_within(Duration::from_mins(30), "all members are defragmented", is_smaller);
        Ok(())
    })?;
    it.defragmentation = "";
    it.prepare()
}
