//! The files that override settings of a unit.
#![expect(clippy::disallowed_methods, reason = "reads the files that systemd names")]

use agent_api::DropIn;

/// Reads the drop-ins in a list of paths. One that was removed since systemd loaded it has no settings.
pub(super) fn read(paths: &str) -> Vec<DropIn> {
    let read = |path: &str| {
        let content = std::fs::read(path).unwrap_or_default();
        let settings = formats::service::setting_names(&String::from_utf8_lossy(&content));
        DropIn { path: path.to_owned(), settings }
    };
    // systemd quotes a path that has a space, and the name of a drop-in ends with `.conf`.
    let paths = paths.split_inclusive(".conf").map(|it| it.trim_start_matches([' ', '"']));
    paths.filter(|it| !it.is_empty()).map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_settings_of_drop_ins() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/my own.conf", dir.path().display());
        std::fs::write(&path, "[Service]\r\n ExecStart = x\r\n#Nice=1\r\n").unwrap();
        let found = read(&format!("/removed.conf \"{path}\""));
        let removed = DropIn { path: "/removed.conf".to_owned(), settings: Vec::new() };
        assert_eq!(found, [removed, DropIn { path, settings: vec!["ExecStart".to_owned()] }]);
    }
}
