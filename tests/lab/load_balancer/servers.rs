//! The backends of a lab's load balancer: TLS servers on one host, each in its own process, so that each can be frozen or killed. They
//! are HAProxy instances that answer every request with their name.

use std::fs;

use harness::backend::Trust;
use harness::lab::Lab;

/// The port of the first backend.
const FIRST_PORT: usize = 7000;

/// The first backend's loopback port. While a process listens on that port, the backend reports that etcd is unavailable.
const FIRST_PAUSE_PORT: usize = 6900;

/// Numbered backends, all on one host.
pub(crate) struct Servers {
    host: usize,
}

impl Servers {
    pub(crate) fn start(lab: &Lab, host: usize, trust: &Trust, count: usize) -> Self {
        let root = lab.hosts[host].root().join("root");
        fs::write(root.join("server.pem"), format!("{}{}", trust.pem, trust.key)).unwrap();
        for number in 0..count {
            let pause_port = FIRST_PAUSE_PORT + number;
            let text = format!(
                "global\n    maxconn 2000\n    nbthread 1\n\
                 defaults\n    mode http\n    timeout client 1h\n    timeout server 1h\n    timeout connect 1s\n    \
                 timeout http-request 1h\n    timeout http-keep-alive 1h\n\
                 backend pause\n    server pause 127.0.0.1:{pause_port} check inter 100ms fall 1 rise 1\n\
                 frontend front\n    bind {}:{} ssl crt /root/server.pem alpn http/1.1\n    \
                 http-request return status 500 content-type text/plain string [-]etcd-readiness \
                 if {{ path /readyz }} {{ nbsrv(pause) gt 0 }}\n    \
                 http-request return status 200 content-type text/plain string cp{number}\n",
                lab.address(host),
                FIRST_PORT + number,
            );
            fs::write(root.join(format!("cp{number}.cfg")), text).unwrap();
            let text = format!(
                "defaults\n    mode http\n    timeout client 1s\n\
                 frontend pause{number}\n    bind 127.0.0.1:{pause_port}\n    http-request return status 200\n"
            );
            fs::write(root.join(format!("pause{number}.cfg")), text).unwrap();
        }
        let servers = Self { host };
        (0..count).for_each(|it| servers.revive(lab, it));
        servers
    }

    /// Returns the address and port of a backend.
    pub(crate) fn address(&self, lab: &Lab, number: usize) -> String {
        format!("{}:{}", lab.address(self.host), FIRST_PORT + number)
    }

    /// Undoes `kill`.
    pub(crate) fn revive(&self, lab: &Lab, number: usize) {
        let start = format!(
            "systemctl reset-failed cp{number} 2>/dev/null; \
             systemd-run --quiet --unit=cp{number} haproxy -db -f /root/cp{number}.cfg"
        );
        lab.ssh(self.host, &start);
    }

    /// Simulates an etcd outage: these backends keep serving, but report that they are not ready.
    pub(crate) fn pause_etcd(&self, lab: &Lab, numbers: &[usize]) {
        let files: Vec<_> = numbers.iter().map(|it| format!("-f /root/pause{it}.cfg")).collect();
        lab.ssh(
            self.host,
            &format!("systemd-run --quiet --unit=pause haproxy -db {}", files.join(" ")),
        );
    }

    /// Undoes `pause_etcd`.
    pub(crate) fn resume_etcd(&self, lab: &Lab) {
        lab.ssh(self.host, "systemctl stop pause");
    }

    /// Kills a backend, so that the kernel refuses new connections.
    pub(crate) fn kill(&self, lab: &Lab, number: usize) {
        self.signal(lab, number, "KILL");
    }

    /// Freezes a backend. The kernel still accepts connections for it.
    pub(crate) fn freeze(&self, lab: &Lab, number: usize) {
        self.signal(lab, number, "STOP");
    }

    /// Undoes `freeze`.
    pub(crate) fn thaw(&self, lab: &Lab, number: usize) {
        self.signal(lab, number, "CONT");
    }

    /// Freezes all three backends. The first recovers after two seconds, and the others after three.
    pub(crate) fn pause_all(&self, lab: &Lab) {
        let script = "set -- $(systemctl show -p MainPID --value cp0 cp1 cp2); kill -STOP $@; sleep 2; kill -CONT $1; sleep 1; kill -CONT $@";
        lab.ssh(self.host, script);
    }

    fn signal(&self, lab: &Lab, number: usize, signal: &str) {
        let kill = format!("kill -{signal} $(systemctl show -p MainPID --value cp{number})");
        lab.ssh(self.host, &kill);
    }
}
