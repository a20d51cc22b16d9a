//! The API server's authentication configuration: the paths that allow anonymous requests, and the accepted OIDC issuers. Client
//! certificates and service accounts do not depend on it.

use std::fmt::Write as _;

use time::OffsetDateTime;

use super::authorization::ADMINISTRATORS;
use super::certificates::KUBELET_CLIENT;
use crate::control_plane::desired::Desired;
use crate::control_plane::desired::value_types::Issuer;
use crate::pki::Certificate;
use crate::yaml::{Node, list, map, text};

/// An OIDC issuer and the mapping of its claims, as in Kubernetes' `AuthenticationConfiguration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwt {
    /// The issuer URL, as in the `iss` claim.
    pub issuer: Issuer,
    /// The URL of the discovery document. `None` selects the well-known path below the issuer URL.
    pub discovery_url: Option<Issuer>,
    /// The accepted audiences. A token must match at least one.
    pub audiences: Vec<String>,
    /// The CA of the issuer's TLS certificate, in PEM. `None` selects the node's trusted CAs.
    pub certificate_authority: Option<String>,
    pub username: Mapping,
    pub groups: Option<Mapping>,
    pub uid: Option<Mapping>,
    /// Extra user attributes, as pairs of a key and a CEL expression.
    pub extra: Vec<(String, String)>,
    /// Conditions that the claims must meet.
    pub claim_rules: Vec<ClaimRule>,
    /// Conditions that the mapped user must meet.
    pub user_rules: Vec<Rule>,
    /// Refuses tokens that claim the group [`ADMINISTRATORS`].
    pub refuses_admin_group: bool,
}

/// The source of a user attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mapping {
    /// The value of a claim.
    Claim {
        claim: String,
        /// The prefix for the value, or `None` for an attribute that takes no prefix.
        prefix: Option<String>,
    },
    /// An expression in CEL.
    Expression(String),
}

/// A condition that a token's claims must meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimRule {
    /// A claim must have a specific value.
    Value { claim: String, value: String },
    /// An expression must be true.
    Expression(Rule),
}

/// A CEL expression that must be true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub expression: String,
    /// The message that is logged if the expression is false.
    pub message: Option<String>,
}

/// Rules that keep tokens from claiming names with `system:`. Kubernetes reserves these names, and `system:masters` has all rights.
const RESERVED: [(&str, &str); 2] = [
    ("!user.username.startsWith('system:')", "names of users may not begin with system:"),
    (
        "user.groups.all(group, !group.startsWith('system:'))",
        "names of groups may not begin with system:",
    ),
];

/// The user names in certificates of the provider, its agent and API servers. Those of the other components begin with `system:`.
const COMPONENT_USERS: [&str; 6] = [
    "front-proxy-client",
    "ha-agent",
    "kube-apiserver",
    formats::renewal::ETCD_CLIENT,
    KUBELET_CLIENT,
    "terraform-provider-ha",
];
const COMPONENT_MESSAGE: &str = "this user name belongs to a component of the control plane";

fn component_expression() -> String {
    format!("!(user.username in ['{}'])", COMPONENT_USERS.join("', '"))
}

/// Returns true if API servers need the authentication configuration. Without the file, anonymous requests are disabled.
pub(crate) fn is_needed(desired: &Desired) -> bool {
    !desired.anonymous_paths.is_empty() || !desired.jwt.is_empty()
}

/// Renders the authentication configuration. The anonymous paths are for load balancers and monitoring.
pub(crate) fn render(desired: &Desired) -> String {
    let mut text = "\
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous:
"
    .to_owned();
    if desired.anonymous_paths.is_empty() {
        text.push_str("  enabled: false\n");
    } else if desired
        .anonymous_paths
        .iter()
        .any(|it| it.as_str() == crate::control_plane::UrlPath::ANY)
    {
        text.push_str("  enabled: true\n");
    } else {
        text.push_str("  enabled: true\n  conditions:\n");
        for path in &desired.anonymous_paths {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "  - path: {path}");
        }
    }
    if !desired.jwt.is_empty() {
        let issuers = desired.jwt.iter().map(Jwt::node).collect();
        text.push_str(&map([("jwt", Some(Node::List(issuers)))]).print());
    }
    text
}

/// Returns true if this is the path of the authentication configuration.
pub fn has_issuers(path: &str) -> bool {
    path.ends_with("/authentication.yaml")
}

/// Returns the section of a file that lists the issuers. It is empty for files other than the authentication configuration.
pub fn issuer_section<'a>(path: &str, content: &'a [u8]) -> &'a [u8] {
    const ISSUERS: &[u8] = b"\njwt:\n";
    let start = content.windows(ISSUERS.len()).position(|it| it == ISSUERS);
    start.filter(|_| has_issuers(path)).map_or(&[], |it| &content[it + 1..])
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

    /// Returns the expiry time of the issuer's last CA if all its CAs have expired: API servers then cannot fetch its keys. Returns
    /// `None` if one CA is still valid or none is configured.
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
        // An API server refuses duplicate rules.
        let is_new = |it: &Rule| self.user_rules.iter().all(|own| own.expression != it.expression);
        let mut reserved = self.reserved_names();
        reserved.retain(is_new);
        let user_rules = self.user_rules.iter().chain(&reserved);
        map([
            ("issuer", Some(issuer)),
            ("claimMappings", Some(mappings)),
            ("claimValidationRules", list(self.claim_rules.iter().map(ClaimRule::node))),
            ("userValidationRules", list(user_rules.map(Rule::node))),
        ])
    }

    /// Returns the rules that refuse users and groups which no token may claim.
    fn reserved_names(&self) -> Vec<Rule> {
        let rule = |expression: &str, message: &str| Rule {
            expression: expression.to_owned(),
            message: Some(message.to_owned()),
        };
        let mut rules = Vec::from(RESERVED.map(|(expression, message)| rule(expression, message)));
        if COMPONENT_USERS.iter().any(|it| self.username.may_produce(it)) {
            rules.push(rule(&component_expression(), COMPONENT_MESSAGE));
        }
        if self.refuses_admin_group {
            rules.push(rule(
                &format!("user.groups.all(group, group != '{ADMINISTRATORS}')"),
                &format!("the group {ADMINISTRATORS} is reserved for certificates"),
            ));
        }
        rules
    }
}

impl Mapping {
    /// Returns true if a token could be mapped to this name. Expressions are not evaluated, so they may produce any name.
    pub fn may_produce(&self, name: &str) -> bool {
        match self {
            Self::Claim { prefix: Some(prefix), .. } => name.starts_with(prefix),
            Self::Claim { prefix: None, .. } | Self::Expression(_) => true,
        }
    }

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
        let message = self.message.as_deref().map(text);
        map([("expression", Some(text(&self.expression))), ("message", message)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::tests::notation::{jwt, spec};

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
            refuses_admin_group: true,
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
      - expression: "!(user.username in ['front-proxy-client', 'ha-agent', 'kube-apiserver', 'kube-apiserver-etcd-client', 'kube-apiserver-kubelet-client', 'terraform-provider-ha'])"
        message: "this user name belongs to a component of the control plane"
      - expression: "user.groups.all(group, group != 'ha:cluster-admins')"
        message: "the group ha:cluster-admins is reserved for certificates"
"#;
        assert_eq!(rendered(vec![login], true), expected);
    }

    #[test]
    fn refuses_component_names_unless_prefix_excludes_them() {
        let claim = |prefix: &str| Mapping::Claim {
            claim: "sub".to_owned(),
            prefix: Some(prefix.to_owned()),
        };
        for (username, has_rule) in [
            (claim(""), true),
            (claim("kube-"), true),
            (Mapping::Expression("claims.sub".to_owned()), true),
            (claim("oidc:"), false),
        ] {
            let file = rendered(vec![Jwt { username, ..jwt("https://a.test") }], true);
            assert_eq!(file.contains(KUBELET_CLIENT), has_rule, "{file}");
            assert!(!file.contains(ADMINISTRATORS), "{file}");
        }
    }

    #[test]
    fn finds_section_of_issuers() {
        let path = "/etc/kubernetes-prod/authentication.yaml";
        for is_open in [true, false] {
            let without = rendered(Vec::new(), is_open);
            let with = rendered(vec![jwt("https://a.test"), jwt("https://b.test")], is_open);
            let added = with.strip_prefix(&without).unwrap();
            assert_eq!(issuer_section(path, with.as_bytes()), added.as_bytes());
            assert_eq!(issuer_section(path, without.as_bytes()), b"");
            assert_eq!(issuer_section("/etc/other.yaml", with.as_bytes()), b"");
        }
    }
}
