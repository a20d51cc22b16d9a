//! Lookup of a host's settings in an OpenSSH configuration file, with its blocks, patterns and included files. The first value of a
//! keyword wins, as ssh_config(5) specifies.
#![expect(clippy::disallowed_methods, reason = "reads configuration files")]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use formats::text::decode;

use super::{ConfigFile, ErrorKind, Keyword, Location};
use crate::ssh::known_hosts::{is_listed, matches};

/// Maximum nesting depth of `Include`, the same as in ssh.
const MAX_DEPTH: usize = 16;

/// A configuration line that applies to the host.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) keyword: Keyword,
    /// The keyword's arguments. Never empty.
    pub(super) words: Vec<String>,
    /// True for a `ProxyCommand` other than `none`. Its only word is the rest of the line, which a shell will parse.
    pub(super) is_command: bool,
    pub(super) location: Location,
}

impl Setting {
    pub(super) fn value(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    pub(super) fn invalid(&self) -> ErrorKind {
        ErrorKind::Value { location: self.location.clone(), keyword: self.keyword }
    }
}

/// The parameters of a lookup, and the settings found so far.
pub(super) struct Search<'a> {
    file: &'a ConfigFile,
    host: &'a str,
    /// The user to log in as if the file names none.
    user: &'a str,
    settled: Vec<Keyword>,
    found: Vec<Setting>,
}

/// The result of matching a `Host` or `Match` block against the host.
#[derive(Clone)]
enum Block {
    Applies,
    Skipped,
    /// The block uses a `Match` criterion that only ssh can evaluate.
    Unclear(Location, String),
}

impl Search<'_> {
    /// Returns the file's settings for `host`, except for the keywords in `settled`.
    pub(super) fn of(
        file: &ConfigFile,
        host: &str,
        user: &str,
        settled: Vec<Keyword>,
    ) -> Result<Vec<Setting>, ErrorKind> {
        let mut search = Search { file, host, user, settled, found: Vec::new() };
        let bytes = fs::read(&file.path);
        search.read(&file.path, bytes, &Block::Applies, 0)?;
        Ok(search.found)
    }

    fn read(
        &mut self,
        path: &Path,
        bytes: io::Result<Vec<u8>>,
        around: &Block,
        depth: usize,
    ) -> Result<(), ErrorKind> {
        let unreadable = |source| ErrorKind::File { path: path.to_owned(), source };
        let bytes = bytes.map_err(unreadable)?;
        let text = decode(&bytes);
        // UTF-16 without a byte order mark would otherwise count as a file of unknown keywords.
        if text.contains('\0') {
            let advice = "it has NUL bytes; save it as UTF-8";
            return Err(unreadable(io::Error::new(io::ErrorKind::InvalidData, advice)));
        }
        let mut block = around.clone();
        for (line, text) in (1..).zip(text.lines().flat_map(|it| it.split('\r'))) {
            let Some((name, rest)) = split(text) else { continue };
            let location = Location { file: path.to_owned(), line };
            let words = || words(rest).ok_or_else(|| ErrorKind::Quote(location.clone()));
            // Other encodings are harmless in comments and patterns, but would change a value that is used.
            let values = || match words()? {
                all if all.iter().any(|it| it.contains(char::REPLACEMENT_CHARACTER)) => {
                    Err(ErrorKind::Encoding(location.clone()))
                }
                all => Ok(all),
            };
            let is_skipped = matches!(block, Block::Skipped);
            if name.eq_ignore_ascii_case("Host") {
                let is_about = is_listed(words()?.iter().map(String::as_str), self.host);
                block = if is_about { around.clone() } else { Block::Skipped };
            } else if name.eq_ignore_ascii_case("Match") {
                block = match self.judge(&words()?, &location) {
                    Block::Applies => around.clone(),
                    other => other,
                };
            } else if !is_skipped && name.eq_ignore_ascii_case("Include") {
                if depth == MAX_DEPTH {
                    return Err(ErrorKind::Include(location));
                }
                let paths: Vec<_> = values()?.iter().flat_map(|it| self.included(it)).collect();
                for path in paths {
                    // Skip included files that are missing or unreadable.
                    if let bytes @ Ok(_) = fs::read(&path) {
                        self.read(&path, bytes, &block, depth + 1)?;
                    }
                }
            } else if !is_skipped && let Some(keyword) = self.wanted(name) {
                if let Block::Unclear(location, criterion) = block.clone() {
                    // Keys decide only whether a login succeeds, and never which machine is reached.
                    if matches!(keyword, Keyword::IdentityFile | Keyword::IdentitiesOnly) {
                        continue;
                    }
                    return Err(ErrorKind::Match { location, criterion, keyword });
                }
                let (words, is_command) = if name.eq_ignore_ascii_case("ProxyCommand") {
                    command(rest, &location)?
                } else {
                    (values()?, false)
                };
                let setting = Setting { keyword, words, is_command, location: location.clone() };
                if setting.value().is_empty() && !is_command {
                    return Err(setting.invalid());
                }
                self.found.push(setting);
            }
        }
        Ok(())
    }

    /// Returns the keyword called `name`, if it is supported and still needs a value.
    fn wanted(&self, name: &str) -> Option<Keyword> {
        use Keyword as K;
        let all = [
            (K::HostName, "HostName"),
            (K::Port, "Port"),
            (K::User, "User"),
            (K::IdentityFile, "IdentityFile"),
            (K::IdentitiesOnly, "IdentitiesOnly"),
            (K::ProxyJump, "ProxyJump"),
            (K::ProxyJump, "ProxyCommand"),
            (K::UserKnownHostsFile, "UserKnownHostsFile"),
            (K::HostKeyAlias, "HostKeyAlias"),
        ];
        let (keyword, _) = all.into_iter().find(|(_, it)| it.eq_ignore_ascii_case(name))?;
        let is_new = keyword == K::IdentityFile || self.found(keyword).is_none();
        (is_new && !self.settled.contains(&keyword)).then_some(keyword)
    }

    fn found(&self, keyword: Keyword) -> Option<&str> {
        self.found.iter().find(|it| it.keyword == keyword).map(Setting::value)
    }

    /// Evaluates the criteria of a `Match` line, as far as that is possible without ssh.
    fn judge(&self, words: &[String], location: &Location) -> Block {
        let mut judged = Block::Applies;
        let mut words = words.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let (name, value) =
                word.split_once('=').map_or((word, None), |(it, of)| (it, Some(of)));
            let (name, is_negated) = name.strip_prefix('!').map_or((name, false), |it| (it, true));
            let name = name.to_ascii_lowercase();
            let has_value = !matches!(name.as_str(), "all" | "canonical" | "final");
            let value = if has_value { value.or_else(|| words.next()) } else { None };
            let address = self.found(Keyword::HostName).unwrap_or("%h").replace("%h", self.host);
            let subject = match name.as_str() {
                "all" => "",
                "host" => &address,
                "originalhost" => self.host,
                "user" => self.found(Keyword::User).unwrap_or(self.user),
                "localuser" => &self.file.local_user,
                _ => {
                    judged = Block::Unclear(location.clone(), name.clone());
                    continue;
                }
            };
            let is_met = name == "all" || is_listed(value.unwrap_or_default().split(','), subject);
            if is_met == is_negated {
                return Block::Skipped;
            }
        }
        judged
    }

    /// Returns the files that match an `Include` pattern, sorted by name.
    fn included(&self, pattern: &str) -> Vec<PathBuf> {
        let pattern = self.file.home.join(".ssh").join(self.file.expand(pattern));
        let mut found = vec![PathBuf::new()];
        for part in pattern.components() {
            let part = part.as_os_str().to_string_lossy();
            if part.contains(['*', '?']) {
                found = found.iter().flat_map(|it| entries(it, &part)).collect();
            } else {
                for it in &mut found {
                    it.push(&*part);
                }
            }
        }
        found
    }
}

/// Returns the `words` and `is_command` of a `ProxyCommand` setting with the value `line`.
fn command(line: &str, location: &Location) -> Result<(Vec<String>, bool), ErrorKind> {
    if line.contains(char::REPLACEMENT_CHARACTER) {
        return Err(ErrorKind::Encoding(location.clone()));
    }
    let is_none = line.eq_ignore_ascii_case("none");
    Ok((vec![if is_none { "none" } else { line }.to_owned()], !is_none))
}

fn entries(directory: &Path, pattern: &str) -> Vec<PathBuf> {
    let is_meant =
        |name: &str| matches(pattern, name) && name.starts_with('.') == pattern.starts_with('.');
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let entries = entries.filter(|it| is_meant(&it.file_name().to_string_lossy()));
    let mut paths: Vec<_> = entries.map(|it| it.path()).collect();
    paths.sort();
    paths
}

/// Splits a line into its keyword and the rest. Returns `None` for blank lines and comments.
fn split(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return None;
    }
    let end = line.find(|it: char| it.is_whitespace() || it == '=').unwrap_or(line.len());
    let (name, rest) = line.split_at(end);
    let rest = rest.trim_start();
    Some((name, rest.strip_prefix('=').unwrap_or(rest).trim_start()))
}

/// Splits a line into words up to a comment, like `argv_split` in OpenSSH. Returns `None` if a quote is not closed.
fn words(text: &str) -> Option<Vec<String>> {
    let (mut all, mut signs) = (Vec::new(), text.chars().peekable());
    loop {
        while signs.next_if(|it| it.is_whitespace()).is_some() {}
        if signs.peek().is_none_or(|it| *it == '#') {
            return Some(all);
        }
        let (mut word, mut quote) = (String::new(), None);
        while let Some(sign) = signs.next_if(|it| quote.is_some() || !it.is_whitespace()) {
            let next = signs.peek().copied();
            match sign {
                '\\' if matches!(next, Some('"' | '\'' | '\\')) => word.extend(signs.next()),
                '\\' if quote.is_none() && next == Some(' ') => word.extend(signs.next()),
                '"' | '\'' if quote.is_none() => quote = Some(sign),
                _ if quote == Some(sign) => quote = None,
                _ => word.push(sign),
            }
        }
        if quote.is_some() {
            return None;
        }
        all.push(word);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn splits_words_like_openssh() {
        let check =
            |text: &str, expected: &[&str]| assert_eq!(words(text).unwrap(), expected, "{text}");
        check("", &[]);
        check(" a\t b ", &["a", "b"]);
        check("a#b #c", &["a#b"]);
        check(r#""a b"c '' d\ e \f"#, &["a bc", "", "d e", r"\f"]);
        check(r#""it's" '"' "\"""#, &["it's", "\"", "\""]);
        assert_eq!(words("'a\""), None);
    }

    proptest! {
        #[test]
        fn reads_what_was_quoted(all in prop::collection::vec("[ab #\\\\'\"\t]{0,5}", 0..4)) {
            let quoted = all.iter().map(|it| format!("\"{}\"", it.replace('\\', r"\\").replace('"', "\\\"")));
            let text = quoted.collect::<Vec<_>>().join(" ");
            prop_assert_eq!(words(&text), Some(all));
        }
    }
}
