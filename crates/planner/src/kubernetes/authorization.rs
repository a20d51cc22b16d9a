//! Who may do what: Node and RBAC, and after them the webhooks that a user has.

use std::iter::once;
use std::time::Duration;

use super::layout::Layout;
use super::secret_file::SecretFile;
use super::text::Domain;
use crate::yaml::{Node, list, map, text};

/// The group that administrates a control plane: RBAC gives it all rights when the control plane is created.
pub const ADMINISTRATORS: &str = "ha:cluster-admins";

/// Who is asked first: each with its type and its name.
pub const OWN_AUTHORIZERS: [(&str, &str); 2] = [("Node", "node"), ("RBAC", "rbac")];

/// Another binary that is asked what neither Node nor RBAC allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorizer {
    /// As metrics call it.
    pub name: Domain,
    /// Where it is, and what it is informed who asks.
    pub kubeconfig: SecretFile,
    /// How long it may take.
    pub timeout: Duration,
    /// How long an API server remembers that something is allowed.
    pub authorized_ttl: Duration,
    /// The same for what is not.
    pub unauthorized_ttl: Duration,
    /// What does not get an answer is refused, no matter what else is asked after it.
    pub denies_on_failure: bool,
    /// Expressions in CEL, all of which a request has to meet.
    pub match_conditions: Vec<String>,
}

impl Authorizer {
    /// The name of the file with its credentials.
    pub(super) fn file(&self) -> String {
        SecretFile::name(&format!("authorization-{}", self.name))
    }

    fn node(&self, at: &Layout) -> Node {
        let time = |it: Duration| Some(text(&format!("{}ms", it.as_millis())));
        let policy = if self.denies_on_failure { "Deny" } else { "NoOpinion" };
        let connection = map([
            ("type", Some(text("KubeConfigFile"))),
            ("kubeConfigFile", Some(text(&at.config(&self.file())))),
        ]);
        // Without an answer of a webhook, requests that RBAC does not allow end with an error. Before administrators have their
        // rights, and after an administrator took them away, that would hide that they lack them.
        let own = format!("!('{ADMINISTRATORS}' in request.groups)");
        // An API server refuses a condition that is there twice.
        let others = self.match_conditions.iter().filter(|it| **it != own);
        let conditions = once(&own).chain(others).map(|it| map([("expression", Some(text(it)))]));
        let webhook = map([
            ("timeout", time(self.timeout)),
            ("authorizedTTL", time(self.authorized_ttl)),
            ("unauthorizedTTL", time(self.unauthorized_ttl)),
            ("subjectAccessReviewVersion", Some(text("v1"))),
            ("matchConditionSubjectAccessReviewVersion", Some(text("v1"))),
            ("failurePolicy", Some(text(policy))),
            ("connectionInfo", Some(connection)),
            ("matchConditions", list(conditions)),
        ]);
        map([
            ("type", Some(text("Webhook"))),
            ("name", Some(text(self.name.as_str()))),
            ("webhook", Some(webhook)),
        ])
    }
}

/// The file that takes the place of `--authorization-mode`.
pub(super) fn render(webhooks: &[Authorizer], at: &Layout) -> String {
    let own = OWN_AUTHORIZERS
        .map(|(kind, name)| map([("type", Some(text(kind))), ("name", Some(text(name)))]));
    let all = own.into_iter().chain(webhooks.iter().map(|it| it.node(at)));
    let file = map([
        ("apiVersion", Some(text("apiserver.config.k8s.io/v1"))),
        ("kind", Some(text("AuthorizationConfiguration"))),
        ("authorizers", list(all)),
    ]);
    file.print()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::notation::authorizer;

    #[test]
    fn asks_no_webhook_about_administrators() {
        let own = "!('ha:cluster-admins' in request.groups)";
        let mut webhook = authorizer("policy");
        webhook.denies_on_failure = true;
        webhook.match_conditions = vec!["request.user != 'a'".to_owned(), own.to_owned()];
        let at = Layout::new(&"prod".parse().unwrap(), "").unwrap();
        let found = render(&[webhook], &at);
        let expected = format!(
            "      matchConditions:
        - expression: \"{own}\"
        - expression: \"request.user != 'a'\"
"
        );
        assert!(found.ends_with(&expected), "{found}");
    }
}
