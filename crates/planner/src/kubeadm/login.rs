//! Anonymous access and OIDC.

use serde_json::Value as Json;

use super::static_pod::is_false;
use super::{Need, StaticPod, Translation};
use crate::control_plane::{UrlPath, oidc_flags};
use crate::hcl::Hcl;
use crate::kubernetes::api_types;

api_types! {
    struct Authentication {
        anonymous: Option<Anonymous>,
        /// The OIDC issuers. The module has the same fields, in snake case.
        jwt: Vec<Json>,
    }

    struct Anonymous {
        enabled: bool,
        conditions: Vec<Condition>,
    }

    struct Condition {
        path: String,
    }
}

impl Translation<'_> {
    pub(super) fn login(&mut self, server: &mut StaticPod) {
        let path = server.take("authentication-config");
        let file: Authentication =
            path.and_then(|it| self.document(server, &it)).unwrap_or_default();
        let enabled = !server.take("anonymous-auth").is_some_and(|it| is_false(&it));
        let anonymous = file.anonymous.unwrap_or(Anonymous { enabled, conditions: Vec::new() });
        let mut paths: Vec<_> = anonymous.conditions.iter().map(|it| it.path.as_str()).collect();
        if anonymous.enabled && paths.is_empty() {
            paths.push(UrlPath::ANY);
        } else if !paths.contains(&"/readyz") {
            self.omit("The refusal of anonymous requests for /readyz: the module's load balancer checks that path. With your own load balancer, you may remove it from `anonymous_paths`.");
            paths.push("/readyz");
        }
        self.set("anonymous_paths", Hcl::texts(paths));
        if !file.jwt.is_empty() {
            let jwt = self.in_snake_case(&Json::Array(file.jwt));
            self.set("authentication", Hcl::object([("jwt", jwt)]));
        }
        if server.flag("oidc-issuer-url").is_some() {
            self.oidc_flags(server);
        }
    }

    fn oidc_flags(&mut self, server: &mut StaticPod) {
        let mut flags = vec![format!(
            "--oidc-required-claim={}",
            server.take_list("oidc-required-claim").join(",")
        )];
        if let Some(ca) =
            server.take("oidc-ca-file").and_then(|it| self.file(server, &it, Need::Text))
        {
            self.attach("oidc-ca.crt", ca);
            flags.push("--oidc-ca-file=oidc-ca.crt".to_owned());
        }
        if server.take("oidc-signing-algs").is_some() {
            self.omit("--oidc-signing-algs of kube-apiserver: `authentication` accepts all asymmetric algorithms.");
        }
        for (name, mut values) in server.flags.extract_if(.., |name, _| name.starts_with("oidc-")) {
            flags.extend(values.pop().map(|it| format!("--{name}={it}")));
        }
        self.result.oidc = Some(oidc_flags::block(&flags));
    }

    fn in_snake_case(&mut self, value: &Json) -> Hcl {
        match value {
            Json::String(text) => Hcl::text(text),
            Json::Array(items) => Hcl::list(items.iter().map(|it| self.in_snake_case(it))),
            Json::Object(fields) => Hcl::object(fields.iter().filter_map(|(name, it)| match name.as_str() {
                // The provider derives this field from the number of audiences.
                "audienceMatchPolicy" => None,
                "egressSelectorType" => {
                    self.omit("`egressSelectorType` of an OIDC issuer: the new API servers connect to issuers directly.");
                    None
                }
                _ => Some((snake_case(name), self.in_snake_case(it))),
            })),
            other => Hcl::code(other),
        }
    }
}

fn snake_case(name: &str) -> String {
    let letters = |it: char| {
        it.is_ascii_uppercase().then_some('_').into_iter().chain([it.to_ascii_lowercase()])
    };
    name.replace("URL", "Url").chars().flat_map(letters).collect()
}
