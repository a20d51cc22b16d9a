//! The file system of a fake host.

use std::collections::BTreeSet;

use agent_api::file::Kind;
use agent_api::{Directory, MoveAsideReply, ReadReply};
use tonic::Status;

use super::state::{Entry, State};

impl State {
    /// Writes a file. Returns true if its content or mode changed.
    pub(super) fn put(&mut self, path: String, content: &[u8], mode: u32) -> bool {
        let entry = Entry { content: content.to_vec(), mode, is_directory: false };
        if self.files.get(&path).is_none_or(|it| it.content != content) {
            self.touch(&path);
        }
        let before = self.files.insert(path, entry);
        before.is_none_or(|it| it.content != content || it.mode != mode)
    }

    pub(super) fn read(&self, path: &[u8]) -> Result<ReadReply, Status> {
        let file = self.file(path);
        if file.kind() == Kind::Directory {
            return Err(Status::failed_precondition("it is a directory"));
        }
        let content = self.files.get(&text(path)).map(|it| it.content.clone());
        Ok(ReadReply { file: Some(file), content: content.unwrap_or_default().into() })
    }

    /// Writes the agent's binary to `path`. Returns true if the file changed.
    pub(super) fn install_agent(&mut self, path: String) -> bool {
        let agent = self.agent.clone();
        self.put(path, &agent, 0o755)
    }

    pub(super) fn list(&self, path: &[u8]) -> Directory {
        let above = format!("{}/", text(path));
        let below = self.files.keys().filter_map(|it| it.strip_prefix(above.as_str()));
        let names: BTreeSet<_> = below.filter_map(|it| it.split('/').next()).collect();
        let names = names.into_iter().map(str::to_owned).collect();
        Directory { path: path.to_vec().into(), names, ..Directory::default() }
    }

    pub(super) fn make_directory(&mut self, path: String, mode: u32) -> bool {
        let entry = Entry { content: Vec::new(), mode, is_directory: true };
        self.files.insert(path, entry).is_none_or(|it| it.mode != mode)
    }

    pub(super) fn remove(&mut self, path: &str, tree: bool) -> Result<bool, Status> {
        if !tree && !self.content(path).is_empty() {
            return Err(Status::failed_precondition(format!("{path} is not empty")));
        }
        let before = self.files.len();
        for name in self.content(path) {
            self.files.remove(&name);
        }
        if !self.mounts.contains(path) {
            self.files.remove(path);
        }
        Ok(self.files.len() < before)
    }

    /// Returns the path with the suffix `end` on the same disk: next to `path`, or inside it if it is a mount point.
    pub(super) fn sibling(&self, path: &str, end: &str) -> String {
        let name = path.rsplit('/').next().unwrap_or_default();
        if self.mounts.contains(path) {
            format!("{path}/{name}{end}")
        } else {
            format!("{path}{end}")
        }
    }

    /// Returns the paths below `path`, except the siblings that [`Self::sibling`] places inside a mount point.
    pub(super) fn content(&self, path: &str) -> Vec<String> {
        let (below, own) = (format!("{path}/"), self.sibling(path, "."));
        let is_content = |it: &&String| it.starts_with(&below) && !it.starts_with(&own);
        self.files.keys().filter(is_content).cloned().collect()
    }

    /// Renames a file or a tree. Returns false if `path` does not exist.
    pub(super) fn rename(&mut self, path: &str, goal: &str) -> bool {
        let below = format!("{path}/");
        let all = self.files.keys().cloned();
        let moved: Vec<_> = all.filter(|it| it == path || it.starts_with(&below)).collect();
        for name in &moved {
            if let Some(entry) = self.files.remove(name) {
                self.files.insert(format!("{goal}{}", &name[path.len()..]), entry);
            }
        }
        !moved.is_empty()
    }

    pub(super) fn move_aside(&mut self, path: &str, label: &str) -> MoveAsideReply {
        let goal = self.sibling(path, &format!(".aside-{label}"));
        let changed = if self.mounts.contains(path) {
            let content = self.content(path);
            for name in &content {
                self.rename(name, &format!("{goal}{}", &name[path.len()..]));
            }
            !content.is_empty()
        } else {
            self.rename(path, &goal)
        };
        let below = format!("{goal}/");
        let is_there = changed || self.files.keys().any(|it| *it == goal || it.starts_with(&below));
        let path = if is_there { goal } else { String::new() };
        MoveAsideReply { changed, path: path.into() }
    }
}

/// Formats an owner for a line of the transcript.
pub(super) fn owner(user: &str, group: &str) -> String {
    if user.is_empty() && group.is_empty() { String::new() } else { format!(" {user}:{group}") }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
