//! Comparison of the files on a node with the spec.

use std::collections::BTreeMap;

use formats::service::{Service, parse};

use super::Settings;
use crate::control_plane::desired::Desired;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::files::files;
use crate::control_plane::files::keyring::Keyring;
use crate::control_plane::files::layout::Layout;
use crate::control_plane::files::units::service;
use crate::host::Placement;
use crate::launch::DROPPED_ARGUMENT;

/// Derives a component's settings from its unit, environment and files. Returns `None` if the unit is missing or was not written by the
/// provider.
///
/// `contents` holds the files found at the paths that [`files`] returns. Without the encryption key, the encryption configuration cannot
/// be compared, so a component that needs it counts as outdated.
pub fn settings(
    desired: &Desired,
    component: Component,
    placement: Placement,
    at: &Layout,
    (unit, environment): (&str, &str),
    (contents, keyring): (&BTreeMap<String, String>, &Keyring),
) -> Option<Settings> {
    let found = parse(&at.service(component), unit, environment).ok()?;
    let version = at.version(component, &found.program)?;
    let mut wanted = service(&desired.with_signer_of(keyring), component, placement, version, at);
    // Units of earlier provider versions lack these settings, which need no restart.
    wanted.avoids_inherited_proxy = found.avoids_inherited_proxy;
    wanted.has_environment_file = found.has_environment_file;
    wanted.log_directories.clone_from(&found.log_directories);
    wanted.is_killed_last = found.is_killed_last;
    let mut found = Service::clone(&found);
    if !wanted.arguments.iter().any(|it| it == DROPPED_ARGUMENT) {
        found.arguments.retain(|it| it != DROPPED_ARGUMENT);
    }
    let is_unit = found == wanted;
    let has_key = keyring.first.is_some() || !desired.needs_key(component);
    let is_file =
        |it: &crate::control_plane::ConfigFile| contents.get(&it.path) == Some(&it.content);
    let are_files = files(desired, component, placement, at, keyring).iter().all(is_file);
    Some(Settings { version, is_current: is_unit && has_key && are_files })
}

#[cfg(test)]
mod tests {
    use formats::service::{Definition, render};

    use super::*;
    use crate::control_plane::EncryptionKey;
    use crate::control_plane::tests::notation::want;
    use crate::control_plane::{ConfigFile, Version};

    const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

    fn check(
        component: Component,
        edit: impl Fn(&mut String, &mut BTreeMap<String, String>),
        key: Option<&str>,
        expected: Option<bool>,
    ) {
        let desired = want("a b", "1.34");
        let placement = desired.nodes[&"a".parse().unwrap()];
        let at = Layout::new(&desired.name, "/tmp/a").unwrap();
        let own = EncryptionKey::new(KEY);
        // The files can be correct for a version other than the desired one.
        let version = Version::new(34, 2);
        let it = service(&desired, component, placement, version, &at);
        let mut unit = render(&Definition::new(it).unwrap());
        let of = |it: ConfigFile| (it.path, it.content);
        let mut contents = files(&desired, component, placement, &at, &Keyring::new(own))
            .into_iter()
            .map(of)
            .collect();
        edit(&mut unit, &mut contents);
        let key = key.and_then(EncryptionKey::new);
        let found = settings(
            &desired,
            component,
            placement,
            &at,
            (unit.as_str(), ""),
            (&contents, &Keyring::new(key)),
        );
        let expected = expected.map(|is_current| Settings { version, is_current });
        assert_eq!(found, expected, "{component}");
    }

    #[test]
    fn detects_edited_files() {
        for component in Component::ALL {
            check(*component, |_, _| (), Some(KEY), Some(true));
            let edited =
                |it: &mut String, _: &mut _| *it = it.replace("profiling=false", "profiling=true");
            check(*component, edited, Some(KEY), Some(false));
            check(*component, |_, files| files.clear(), Some(KEY), Some(false));
            let theirs = |it: &mut String, _: &mut _| it.push_str("Nice=5\n");
            check(*component, theirs, Some(KEY), None);
            let other_address =
                |it: &mut String, _: &mut _| *it = it.replace("/tmp/a/usr/local", "/usr");
            check(*component, other_address, Some(KEY), None);
        }
        let other = "YWJjZGVmMDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODk=";
        check(Component::ApiServer, |_, _| (), Some(other), Some(false));
        check(Component::ApiServer, |_, _| (), None, Some(false));
        check(Component::Scheduler, |_, _| (), None, Some(true));
    }
}
