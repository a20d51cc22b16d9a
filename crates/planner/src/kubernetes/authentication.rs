//! Who may ask an API server: the file with the paths that need no credentials, and with the OIDC issuers whose tokens are
//! accepted. Certificates and service accounts need nothing of it.

use std::fmt::Write as _;

use time::OffsetDateTime;

use super::desired::Desired;
use super::secret_file::{self, is_secret_file};
use super::text::Issuer;
use crate::pki::Certificate;
use crate::yaml::{Node, list, map, text};

/// An issuer of tokens, and what the claims of a token mean, as in Kubernetes' `AuthenticationConfiguration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwt {
    /// As its tokens name it.
    pub issuer: Issuer,
    /// Where it describes itself. None: at the usual path below its URL.
    pub discovery_url: Option<Issuer>,
    /// A token is for one of them.
    pub audiences: Vec<String>,
    /// Who signs its certificate, in PEM. None: a CA that the node trusts.
    pub certificate_authority: Option<String>,
    /// The name of the user.
    pub username: Mapping,
    /// Their groups.
    pub groups: Option<Mapping>,
    /// What distinguishes the user from others of that name.
    pub uid: Option<Mapping>,
    /// Keys, each with the expression of its value.
    pub extra: Vec<(String, String)>,
    /// What has to be true of the claims.
    pub claim_rules: Vec<ClaimRule>,
    /// What has to be true of the user.
    pub user_rules: Vec<Rule>,
}

/// Where something is taken from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mapping {
    /// A claim as it is.
    Claim {
        /// Its name.
        claim: String,
        /// What is put before its value. None: that is not possible here.
        prefix: Option<String>,
    },
    /// An expression in CEL.
    Expression(String),
}

/// What has to be true of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimRule {
    /// A claim has a value.
    Value {
        /// Its name.
        claim: String,
        /// The only one that is accepted.
        value: String,
    },
    /// An expression holds.
    Expression(Rule),
}

/// An expression in CEL that has to be true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The expression.
    pub expression: String,
    /// What is logged otherwise.
    pub message: Option<String>,
}

/// Kubernetes keeps these names for itself, and `system:masters` may do everything: whatever an issuer reports, no client gets them.
const RESERVED: [(&str, &str); 2] = [
    ("!user.username.startsWith('system:')", "names of users may not begin with system:"),
    (
        "user.groups.all(group, !group.startsWith('system:'))",
        "names of groups may not begin with system:",
    ),
];

/// Whether API servers get this file. Without it, nothing is open to anonymous requests.
pub(super) fn is_needed(desired: &Desired) -> bool {
    !desired.anonymous_paths.is_empty() || !desired.jwt.is_empty()
}

/// The file. Requests for the paths come from load balancers and monitoring.
pub(super) fn render(desired: &Desired) -> String {
    let mut text = "\
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous:
"
    .to_owned();
    text.push_str(if desired.anonymous_paths.is_empty() {
        "  enabled: false\n"
    } else {
        "  enabled: true\n  conditions:\n"
    });
    for path in &desired.anonymous_paths {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  - path: {path}");
    }
    if !desired.jwt.is_empty() {
        let issuers = desired.jwt.iter().map(Jwt::node).collect();
        text.push_str(&map([("jwt", Some(Node::List(issuers)))]).print());
    }
    text
}

/// What of a file only a start makes effective. API servers read issuers again while they run, which come last in their file,
/// and nothing else of it. Credentials that are as they were written are distinguished from others by their version.
pub fn read_at_start<'a>(path: &str, content: &'a [u8]) -> &'a [u8] {
    const ISSUERS: &[u8] = b"\njwt:\n";
    if super::serving::is_serving_file(path) {
        return &[];
    }
    if is_secret_file(path) {
        return secret_file::version(content).unwrap_or(content);
    }
    if !has_issuers(path) {
        return content;
    }
    let end = content.windows(ISSUERS.len()).position(|it| it == ISSUERS);
    end.map_or(content, |it| &content[..=it])
}

fn has_issuers(path: &str) -> bool {
    path.ends_with("/authentication.yaml")
}

/// Whether a start may make only a part of this file effective, so that its digest does not report what runs.
pub fn is_read_in_part(path: &str) -> bool {
    is_secret_file(path) || has_issuers(path)
}

/// Returns the section of a file that lists the issuers. It is empty for files other than the authentication configuration.
pub fn issuer_section<'a>(path: &str, content: &'a [u8]) -> &'a [u8] {
    if has_issuers(path) { &content[read_at_start(path, content).len()..] } else { &[] }
}

impl Jwt {
    /// Returns the URL from which API servers fetch the discovery document.
    pub fn document_url(&self) -> String {
        if let Some(url) = &self.discovery_url {
            return url.to_string();
        }
        let issuer = self.issuer.as_str();
        format!("{}/.well-known/openid-configuration", issuer.strip_suffix('/').unwrap_or(issuer))
    }

    /// When the last of its CAs has expired: then no API server gets its keys. None: one is valid, or it has none of its own.
    pub fn expired(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        let all = Certificate::parse_all(self.certificate_authority.as_ref()?.as_bytes()).ok()?;
        all.iter().map(|it| it.not_after).max().filter(|it| *it < now)
    }

    fn node(&self) -> Node {
        let issuer = map([
            ("url", Some(text(self.issuer.as_str()))),
            ("discoveryURL", self.discovery_url.as_ref().map(|it| text(it.as_str()))),
            ("certificateAuthority", self.certificate_authority.as_deref().map(text)),
            ("audiences", list(self.audiences.iter().map(|it| text(it)))),
            ("audienceMatchPolicy", (1 < self.audiences.len()).then(|| text("MatchAny"))),
        ]);
        let extra = self.extra.iter().map(|(key, value)| {
            map([("key", Some(text(key))), ("valueExpression", Some(text(value)))])
        });
        let mappings = map([
            ("username", Some(self.username.node())),
            ("groups", self.groups.as_ref().map(Mapping::node)),
            ("uid", self.uid.as_ref().map(Mapping::node)),
            ("extra", list(extra)),
        ]);
        // An API server refuses a rule that is there twice.
        let is_new = |it: &(&str, &str)| self.user_rules.iter().all(|own| own.expression != it.0);
        let reserved = RESERVED.into_iter().filter(is_new);
        let reserved = reserved.map(|(expression, message)| rule(expression, Some(message)));
        map([
            ("issuer", Some(issuer)),
            ("claimMappings", Some(mappings)),
            ("claimValidationRules", list(self.claim_rules.iter().map(ClaimRule::node))),
            ("userValidationRules", list(self.user_rules.iter().map(Rule::node).chain(reserved))),
        ])
    }
}

impl Mapping {
    fn node(&self) -> Node {
        match self {
            Self::Claim { claim, prefix } => {
                map([("claim", Some(text(claim))), ("prefix", prefix.as_deref().map(text))])
            }
            Self::Expression(it) => map([("expression", Some(text(it)))]),
        }
    }
}

impl ClaimRule {
    fn node(&self) -> Node {
        match self {
            Self::Value { claim, value } => {
                map([("claim", Some(text(claim))), ("requiredValue", Some(text(value)))])
            }
            Self::Expression(it) => it.node(),
        }
    }
}

impl Rule {
    fn node(&self) -> Node {
        rule(&self.expression, self.message.as_deref())
    }
}

fn rule(expression: &str, message: Option<&str>) -> Node {
    map([("expression", Some(text(expression))), ("message", message.map(text))])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::SecretFile;
    use crate::kubernetes::notation::{jwt, spec};

    fn rendered(issuers: Vec<Jwt>, is_open: bool) -> String {
        let mut spec = spec("a", "1.34");
        spec.jwt = issuers;
        if !is_open {
            spec.anonymous_paths.clear();
        }
        render(&Desired::new(spec).unwrap())
    }

    #[test]
    fn renders_issuers_after_anonymous_paths() {
        let login = Jwt {
            discovery_url: Some("https://inside.example.test/x".parse().unwrap()),
            audiences: vec!["kubernetes".to_owned(), "a \"b\"".to_owned()],
            certificate_authority: Some("-----BEGIN\nx\n".to_owned()),
            uid: Some(Mapping::Claim { claim: "sub".to_owned(), prefix: None }),
            extra: vec![("example.test/team".to_owned(), "claims.team".to_owned())],
            claim_rules: vec![
                ClaimRule::Value { claim: "hd".to_owned(), value: "example.test".to_owned() },
                ClaimRule::Expression(Rule {
                    expression: "claims.email_verified == true".to_owned(),
                    message: Some("email is not verified".to_owned()),
                }),
            ],
            user_rules: vec![Rule { expression: RESERVED[0].0.to_owned(), message: None }],
            ..jwt("https://login.example.test")
        };
        let expected = r#"apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous:
  enabled: true
  conditions:
  - path: /healthz
  - path: /livez
  - path: /readyz
jwt:
  - issuer:
      url: "https://login.example.test"
      discoveryURL: "https://inside.example.test/x"
      certificateAuthority: "-----BEGIN\nx\n"
      audiences:
        - "kubernetes"
        - "a \"b\""
      audienceMatchPolicy: "MatchAny"
    claimMappings:
      username:
        claim: "email"
        prefix: ""
      groups:
        claim: "groups"
        prefix: "oidc:"
      uid:
        claim: "sub"
      extra:
        - key: "example.test/team"
          valueExpression: "claims.team"
    claimValidationRules:
      - claim: "hd"
        requiredValue: "example.test"
      - expression: "claims.email_verified == true"
        message: "email is not verified"
    userValidationRules:
      - expression: "!user.username.startsWith('system:')"
      - expression: "user.groups.all(group, !group.startsWith('system:'))"
        message: "names of groups may not begin with system:"
"#;
        assert_eq!(rendered(vec![login], true), expected);
    }

    #[test]
    fn needs_no_start_for_issuers() {
        let path = "/etc/kubernetes-prod/authentication.yaml";
        let check = |is_open: bool| {
            let without = rendered(Vec::new(), is_open);
            let with = rendered(vec![jwt("https://a.test"), jwt("https://b.test")], is_open);
            assert!(with.starts_with(&without) && without.len() < with.len(), "{with}");
            assert_eq!(read_at_start(path, with.as_bytes()), without.as_bytes());
            assert_eq!(read_at_start(path, without.as_bytes()), without.as_bytes());
            assert_eq!(read_at_start("/etc/other.yaml", with.as_bytes()), with.as_bytes());
        };
        check(true);
        check(false);
    }

    #[test]
    fn needs_start_for_edited_credentials() {
        let path = "/etc/kubernetes-prod/webhook-audit.conf";
        let file = SecretFile { version: 3, content: Some("kind: Config\n".to_owned()) }.print();
        assert_eq!(read_at_start(path, file.as_bytes()), b"# Version 3");
        let edited = file.replace("Config", "config");
        assert_eq!(read_at_start(path, edited.as_bytes()), edited.as_bytes());
    }
}
