//! URL templates, which let mirrors and air-gapped sites choose their own file layout.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use formats::urls::parse_http;

use super::release::Release;

/// A URL with the placeholders `{version}`, `{os}`, `{arch}` and `{name}`, which are filled in from a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Cow<'static, str>);

/// Error from parsing a URL template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The scheme is not HTTP or HTTPS: for example a local path, `ftp://`, or an empty text.
    #[error("the URL must begin with https:// or http://")]
    Scheme,
    /// The server is missing, invalid or contains a placeholder.
    #[error("the URL has no valid host")]
    Server,
    /// The URL contains credentials, which would be sent to every host and appear in logs.
    #[error(
        "the URL must not contain a user name or a password, which would appear in logs: use a mirror that needs no login, \
         or a proxy that logs in to the mirror"
    )]
    Credentials,
    /// The URL contains a forbidden character, such as a space, a line break, a quote or a non-ASCII letter.
    #[error("the character {0:?} is not allowed in a URL")]
    Sign(char),
    /// A `{` or `}` is unmatched.
    #[error("the URL has an unmatched brace")]
    Brace,
    /// A placeholder is unknown.
    #[error(
        "unknown placeholder {{{0}}}: the placeholders are {{version}}, {{os}}, {{arch}} and {{name}}"
    )]
    Placeholder(String),
    /// The URL ends in a directory, or in a name that is not allowed for a file on a host.
    #[error("the URL must end in a file name of letters, digits, `.`, `_` and `-`")]
    File,
    /// The URL is longer than servers accept.
    #[error("the URL has more than {MAX_BYTES} characters")]
    Length,
}

const MAX_BYTES: usize = 2000;
const PLACEHOLDERS: [&str; 4] = ["version", "os", "arch", "name"];

impl Template {
    /// Creates a template from a built-in URL, without validation.
    pub(super) const fn upstream(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    /// Returns the URL for a release.
    pub fn render(&self, release: &Release) -> String {
        self.0
            .replace("{version}", release.version().as_str())
            .replace("{os}", "linux")
            .replace("{arch}", release.architecture().name())
            .replace("{name}", release.name())
    }
}

impl FromStr for Template {
    type Err = TemplateError;

    fn from_str(text: &str) -> Result<Self, TemplateError> {
        if MAX_BYTES < text.len() {
            return Err(TemplateError::Length);
        }
        let is_fine = |it: char| it.is_ascii_graphic() && !"\"<>\\^`|#".contains(it);
        if let Some(sign) = text.chars().find(|it| !is_fine(*it)) {
            return Err(TemplateError::Sign(sign));
        }
        if !["https://", "http://"].iter().any(|it| text.starts_with(it)) {
            return Err(TemplateError::Scheme);
        }
        let url = parse_http(text).ok_or(TemplateError::Server)?;
        if url.authority().contains('@') {
            return Err(TemplateError::Credentials);
        }
        let bare = parse_http(&without_placeholders(text)?);
        let bare = bare.filter(|it| it.host() == url.host()).ok_or(TemplateError::Server)?;
        if is_file(file(bare.path())) {
            Ok(Self(text.to_owned().into()))
        } else {
            Err(TemplateError::File)
        }
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns the last segment of a URL's path, or of a plain path.
pub(super) fn file(url: &str) -> &str {
    let path = url.split('?').next().unwrap_or_default();
    path.rsplit('/').next().unwrap_or_default()
}

fn is_file(name: &str) -> bool {
    let is_fine = |it: u8| it.is_ascii_alphanumeric() || b"._-".contains(&it);
    !name.is_empty()
        && name.len() <= 50
        && name.bytes().all(is_fine)
        && !name.starts_with(['.', '-'])
}

/// Validates the placeholders and replaces each with a letter.
fn without_placeholders(text: &str) -> Result<String, TemplateError> {
    let mut bare = String::new();
    let mut parts = text.split('{');
    let first = parts.next().unwrap_or_default();
    bare.push_str(first);
    for part in parts {
        let (name, rest) = part.split_once('}').ok_or(TemplateError::Brace)?;
        if !PLACEHOLDERS.contains(&name) {
            return Err(TemplateError::Placeholder(name.to_owned()));
        }
        bare.push('x');
        bare.push_str(rest);
    }
    if bare.contains('}') { Err(TemplateError::Brace) } else { Ok(bare) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::artifacts::Architecture;

    fn release() -> Release {
        Release::kubernetes("1.35.0".parse().unwrap(), Architecture::Amd64, "kubelet")
    }

    #[test]
    fn fills_placeholders() {
        let check = |text: &str, url: &str| {
            assert_eq!(text.parse::<Template>().unwrap().render(&release()), url);
        };
        check("https://a/k/{name}", "https://a/k/kubelet");
        check(
            "http://a:8080/{os}/{arch}/v{version}/{name}-{version}.x?token={arch}",
            "http://a:8080/linux/amd64/v1.35.0/kubelet-1.35.0.x?token=amd64",
        );
        check("https://[2001:db8::1]/%7Ea/kubelet", "https://[2001:db8::1]/%7Ea/kubelet");
    }

    #[test]
    fn refuses_invalid_template() {
        let check = |text: &str, error| assert_eq!(text.parse::<Template>(), Err(error), "{text}");
        check("", TemplateError::Scheme);
        check("/srv/{name}", TemplateError::Scheme);
        check("ftp://a/{name}", TemplateError::Scheme);
        check("HTTPS://a/{name}", TemplateError::Scheme);
        check("https:///{name}", TemplateError::Server);
        check("https://:80/{name}", TemplateError::Server);
        check("https://a:70000/{name}", TemplateError::Server);
        check("https://{name}.example/x", TemplateError::Server);
        check("https://me:secret@a/x", TemplateError::Credentials);
        check("https://a/x y", TemplateError::Sign(' '));
        check("https://a/x\r\nHost: b", TemplateError::Sign('\r'));
        check("https://a/\0", TemplateError::Sign('\0'));
        check("https://a/ä", TemplateError::Sign('ä'));
        check("https://a/x#y", TemplateError::Sign('#'));
        check("https://a/{file}", TemplateError::Placeholder("file".to_owned()));
        check("https://a/{}", TemplateError::Placeholder(String::new()));
        check("https://a/{name", TemplateError::Brace);
        check("https://a/name}", TemplateError::Brace);
        check("https://a/{na{name}", TemplateError::Brace);
        check("https://?/a", TemplateError::Server);
        check("https://a", TemplateError::File);
        check("https://a/{version}/", TemplateError::File);
        check("https://a/x/..", TemplateError::File);
        check("https://a/a%2Fb", TemplateError::File);
        check(&format!("https://a/{}", "x".repeat(3000)), TemplateError::Length);
    }

    proptest! {
        #[test]
        fn renders_url_with_file(text in "https?://[ -~]{0,60}\\PC{0,3}") {
            if let Ok(template) = text.parse::<Template>() {
                let url = template.render(&release());
                let is_word = url.chars().all(|it| it.is_ascii_graphic() && !"{}".contains(it));
                prop_assert!(is_word, "{}", url);
                prop_assert!(is_file(&file(&url).replace("1.35.0", "")) || file(&url) == "1.35.0");
            }
        }
    }
}
