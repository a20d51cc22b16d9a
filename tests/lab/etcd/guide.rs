//! A test of the disaster recovery guide. It causes the failure of each section, then uses the guide's configuration and commands in
//! order.

use std::fs;
use std::process::Command;

use harness::engine::Engine;
use harness::lab::cluster::Cluster;

const GUIDE: &str = include_str!("../../../docs/guides/disaster-recovery.md");
/// The snapshot name in the guide's examples.
const NAME: &str = "prod.backup.20261129T020000Z";
const ALL: [usize; 3] = [0, 1, 2];

struct Reader {
    on: Cluster,
    /// The unread part of the guide.
    rest: &'static str,
    /// The configuration of the section "Without the module", which accompanies the cluster.
    before: String,
    cluster: String,
    /// Entries of the variable `host_keys` for the rebuilt machines.
    host_keys: Vec<String>,
    /// The real snapshot that replaces [`NAME`], and the host that stores it.
    snapshot: (String, usize),
}

impl Reader {
    fn new(on: Cluster) -> Self {
        let (before, cluster, host_keys) = (String::new(), String::new(), Vec::new());
        let snapshot = (NAME.to_owned(), 0);
        Self { on, rest: GUIDE, before, cluster, host_keys, snapshot }
    }

    /// Skips to this heading.
    fn section(&mut self, title: &str) {
        let at = self.rest.find(&format!("\n## {title}\n")).expect("the guide has the section");
        self.rest = &self.rest[at + 1..];
    }

    /// Returns the next code block in this language, with the example names, paths and addresses replaced by those of the lab.
    fn block(&mut self, language: &str) -> String {
        let (_, rest) = self.rest.split_once(&format!("```{language}\n")).expect("a block");
        let (block, rest) = rest.split_once("```\n").unwrap();
        self.rest = rest;
        let mut text = block.replace(NAME, &self.snapshot.0);
        text = text.replace("/safe/place", self.on.at.path("safe").to_str().unwrap());
        if language == "shell" {
            // In commands, the guide's first host stands for the host that stores the snapshot.
            text = text.replace("10.0.0.11", self.on.lab.address(self.snapshot.1));
        }
        for host in ALL {
            text = text.replace(&format!("10.0.0.1{}", host + 1), self.on.lab.address(host));
        }
        text
    }

    /// Replaces the configuration's `restore` attribute. `None` writes the configuration without `restore` and `lost_hosts`.
    fn restore(&mut self, restore: Option<&str>) {
        let at = self.cluster.find("  restore = {").unwrap();
        let end = at + self.cluster[at..].find("\n  }\n").unwrap() + 5;
        let Some(restore) = restore else {
            let mut text = self.cluster.clone();
            text.replace_range(at..end, "");
            self.configure(&text.replace("lost_hosts = [\"b\", \"c\"]", ""));
            return;
        };
        let lines = restore.lines().map(|it| format!("  {it}\n"));
        self.cluster.replace_range(at..end, &lines.collect::<String>());
        self.configure(&self.cluster);
    }

    fn configure(&self, cluster: &str) {
        self.on.at.config(&format!("{}\n{cluster}", self.before));
        let keys = format!("host_keys = {{\n{}\n}}\n", self.host_keys.join("\n"));
        fs::write(self.on.at.path("terraform.tfvars"), keys).unwrap();
    }

    /// Runs the next shell block line by line and returns its output.
    fn follow(&mut self) -> String {
        let block = self.block("shell");
        block.lines().map(|it| self.run_line(it)).collect()
    }

    fn run_line(&self, line: &str) -> String {
        match line {
            "terraform plan" => return self.on.at.plan().run.text,
            "terraform apply" => return self.on.at.apply_until_clean().text,
            _ => {}
        }
        // These options replace the user's `~/.ssh/config`.
        let options = format!(
            "-F none -o BatchMode=yes -o UserKnownHostsFile={} -i {}",
            self.on.lab.known_hosts().display(),
            self.on.lab.key().display()
        );
        let wrappers =
            ["ssh", "scp"].map(|it| format!("{it}() {{ command {it} {options} \"$@\"; }}\n"));
        let output =
            Command::new("bash").args(["-c", &(wrappers.concat() + line)]).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Selects the newest snapshot on any host.
    fn find_snapshot(&mut self) {
        let observation = "ls /srv/etcd 2>/dev/null | grep 'db.zst$' || true";
        let names = |host| {
            let printed = self.on.lab.ssh(host, observation);
            let names: Vec<_> = printed.lines().map(str::to_owned).collect();
            names.into_iter().map(move |it| (it.trim_end_matches(".db.zst").to_owned(), host))
        };
        self.snapshot = ALL.into_iter().flat_map(names).max().unwrap();
    }

    fn rebuild(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.on.lab.cut_power(*host);
        }
        for host in hosts {
            self.on.lab.rebuild(*host);
            let name = ["a", "b", "c"][*host];
            self.host_keys.retain(|it| !it.starts_with(name));
            let key = self.on.host_key(*host);
            let (_, key) = key.split_once(" = ").unwrap();
            self.host_keys.push(format!("{name} = {key}"));
        }
    }

    #[track_caller]
    fn has(&self, key: &str, value: &str) {
        for host in ALL {
            let found = self.on.etcdctl(host, &["get", key, "--print-value-only"]);
            assert_eq!(found, value, "h{host}");
        }
    }
}

mod soak {
    use super::*;

    #[test]
    fn follows_guide_to_disaster_recovery() {
        let Some(on) = Cluster::new(Engine::Terraform, 3) else { return };
        // The guide has its own `terraform` block.
        let provider = fs::read_to_string(on.at.path("provider.tf")).unwrap();
        let (_, provider) = provider.split_once("provider \"ha\"").unwrap();
        on.at.provider(&format!("provider \"ha\"{provider}"));
        let mut reader = Reader::new(on);
        // Without API servers, the test takes a fraction of the time.
        reader.section("Without the module");
        let (before, cluster) = (reader.block("terraform"), reader.block("terraform"));
        reader.cluster.clone_from(&cluster);
        reader.rest = GUIDE;
        reader.section("Prepare for a disaster");
        let with_trigger = |number: u32| {
            let more =
                format!("retention = {{ last = 7, daily = 14 }}\n  triggers = {{ it = {number} }}");
            before.replace("retention = { last = 7, daily = 14 }", &more)
        };
        reader.before = before.clone();
        fs::create_dir(reader.on.at.path("safe")).unwrap();
        reader.restore(None);
        reader.on.at.apply_until_clean();
        reader.on.etcdctl(0, &["put", "fruit", "apple"]);
        // A trigger stands in for the nightly schedule.
        reader.before = with_trigger(1);
        reader.restore(None);
        reader.on.at.apply_until_clean();
        reader.find_snapshot();
        reader.follow();
        reader.on.etcdctl(0, &["put", "later", "pear"]);

        reader.section("One etcd member or its disk is lost");
        reader.on.lab.ssh(2, "systemctl stop etcd-prod; rm -r /var/lib/etcd/prod");
        reader.follow();
        reader.has("later", "pear");

        reader.section("etcd has lost quorum");
        reader.rebuild(&[1, 2]);
        reader.restore(None);
        reader.on.at.plan().run.prints("service on a has no quorum");
        let module = reader.block("hcl");
        let (_, arguments) = module.split_once("  # Members whose").unwrap();
        assert!(
            cluster.ends_with(arguments),
            "the module and the resource get different arguments"
        );
        reader.configure(&cluster);
        let shown = reader.follow();
        let key = reader.host_keys[0].split(' ').nth(3).unwrap();
        assert!(shown.contains(key.trim_end_matches('"')), "{shown}");
        let printed = reader.follow();
        assert!(printed.contains("verify the newest data of the surviving members"), "{printed}");
        reader.has("later", "pear");

        reader.section("All etcd members are lost");
        reader.rebuild(&ALL);
        reader.follow();
        let restore = reader.block("hcl");
        reader.restore(Some(&restore));
        reader.follow();
        reader.has("fruit", "apple");
        reader.has("later", "");

        reader.section("Objects were deleted by mistake");
        reader.before = with_trigger(2);
        reader.configure(&reader.cluster);
        reader.on.at.apply_until_clean();
        reader.find_snapshot();
        reader.on.etcdctl(0, &["del", "fruit"]);
        let restore = reader.block("hcl");
        reader.restore(Some(&restore));
        reader.follow();
        reader.has("fruit", "apple");
        let open =
            reader.cluster.replace("  lost_hosts", "  deletion_protection = false\n  lost_hosts");
        reader.configure(&open);
        reader.on.at.apply_until_clean();
        reader.on.at.destroy();
    }
}
