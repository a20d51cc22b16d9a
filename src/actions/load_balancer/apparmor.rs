//! Advice for hosts on which AppArmor confines HAProxy, as on openSUSE and SLES. The provider changes no security policy itself.

use host::Host;
use planner::load_balancer::Files;

/// The kernel's list of loaded profiles, each with its mode.
const PROFILES: &str = "/sys/kernel/security/apparmor/profiles";

/// Returns the rules to add, if an enforced profile explains why HAProxy's check of its configuration has `printed` this error.
pub(super) async fn advice(host: &Host, files: &Files, printed: &str) -> Option<String> {
    if !printed.contains("Permission denied") {
        return None;
    }
    let profiles = host.read(PROFILES, 0).await.ok()?.content;
    let is_confined = String::from_utf8_lossy(&profiles)
        .lines()
        .any(|profile| ["haproxy (enforce)", "/usr/sbin/haproxy (enforce)"].contains(&profile));
    is_confined.then(|| {
        format!(
            "AppArmor confines HAProxy on this host. Add these lines to /etc/apparmor.d/local/usr.sbin.haproxy:\n\n  \
             {directory}/* r,\n  {run}/* rwlk,\n  /run/systemd/notify w,\n\n\
             Then run `apparmor_parser -r /etc/apparmor.d/usr.sbin.haproxy` there",
            directory = files.directory(),
            run = files.run(),
        )
    })
}
