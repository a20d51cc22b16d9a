//! The files that override settings of a unit.
#![expect(clippy::disallowed_methods, reason = "reads the files that systemd names")]

use agent_api::DropIn;

/// Reads the drop-ins in a list of paths, which systemd has quoted as for a shell.
pub(super) fn read(paths: &str) -> Vec<DropIn> {
    shlex::Shlex::new(paths).map(read_one).collect()
}

/// Reads a drop-in. One that was removed since systemd loaded it has no settings.
fn read_one(path: String) -> DropIn {
    let content = std::fs::read(&path).unwrap_or_default();
    let settings = formats::service::setting_names(&String::from_utf8_lossy(&content));
    DropIn { path, settings }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_settings_of_drop_ins() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/my own.config.conf", dir.path().display());
        std::fs::write(&path, "[Service]\r\n ExecStart = x\r\n#Nice=1\r\n").unwrap();
        let found = read(&format!("/removed.conf \"{path}\""));
        let removed = DropIn { path: "/removed.conf".to_owned(), settings: Vec::new() };
        assert_eq!(found, [removed, DropIn { path, settings: vec!["ExecStart".to_owned()] }]);
    }
}
