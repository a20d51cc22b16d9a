//! The `authentication` attribute: the JWT part of Kubernetes' `AuthenticationConfiguration`, with its names in snake case.

use planner::control_plane::{ADMINISTRATORS, ClaimRule, Issuer, Jwt, Mapping, Rule};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::schema::Check;
use tfplugin::value::{Datum, Value};
use time::OffsetDateTime;

use crate::drivers::control_plane::{IssuerMismatch, RunConfig, issuer_mismatches};
use crate::engine::Fleet;
use crate::provider::Unresolved;
use crate::reports::explain::refused;
use crate::validation::checks::document_size;
use crate::validation::pem;

model! {
    /// Authentication of users through external identity providers.
    pub(crate) struct AuthenticationModel {
        /// OpenID Connect (OIDC) issuers whose tokens the API servers accept, with the fields of Kubernetes'
        /// `AuthenticationConfiguration`. A token never yields a user or group name that begins with `system:`, or the user name of a
        /// component such as `kube-apiserver-kubelet-client`.
        jwt: Value<Vec<JwtModel>> = optional().check(length(0, 64)),
        /// Refuses tokens that claim the group `ha:cluster-admins`, which has all rights. Certificates are not affected. Required if a
        /// mapping of `groups` can yield that group, because it is an expression or has no `prefix` that excludes the name.
        refuse_admin_group: Value<bool> = optional(),
    }
}

model! {
    /// An OIDC issuer, and the mapping of its tokens to users.
    pub(crate) struct JwtModel {
        /// The identity provider that issues the tokens.
        issuer: Value<IssuerModel> = required(),
        /// Mapping of a token's claims to a Kubernetes user.
        claim_mappings: Value<ClaimMappingsModel> = required(),
        /// Rules that the claims of a token must satisfy.
        claim_validation_rules: Value<Vec<ClaimRuleModel>> = optional(),
        /// Rules that the mapped user must satisfy.
        user_validation_rules: Value<Vec<UserRuleModel>> = optional(),
    }
}

model! {
    /// An identity provider that issues tokens.
    pub(crate) struct IssuerModel {
        /// URL of the issuer, exactly as in the `iss` claim of its tokens. The nodes must be able to reach it.
        url: Value<String> = required().check(text("a URL that begins with `https://`, without a user, query or fragment", is_issuer)),
        /// URL of the issuer's discovery document. Default: `/.well-known/openid-configuration` below `url`.
        discovery_url: Value<String> = optional().check(text("a URL that begins with `https://`, without a user, query or fragment", is_issuer)),
        /// Accepted audiences (client IDs). A token must name at least one of them.
        audiences: Value<Vec<String>> = required().check(non_empty_texts()),
        /// CA certificates that verify the issuer's TLS certificate, in PEM. Default: the CAs that the nodes trust.
        certificate_authority: Value<String> = optional().check(crate::validation::checks::ca_bundle()).check(document_size()),
    }
}

model! {
    /// Mapping of a token's claims to a Kubernetes user.
    pub(crate) struct ClaimMappingsModel {
        /// Name of the user.
        username: Value<MappingModel> = required(),
        /// Groups of the user. Default: none.
        groups: Value<MappingModel> = optional(),
        /// Unique ID of the user, which distinguishes users who had the same name. Default: none.
        uid: Value<UidModel> = optional(),
        /// Additional user attributes for authorization webhooks and the audit log.
        extra: Value<Vec<ExtraModel>> = optional(),
    }
}

model! {
    /// A claim with a prefix, or an expression.
    pub(crate) struct MappingModel {
        /// Name of the claim, such as `email`.
        claim: Value<String> = optional().check(not_empty()),
        /// Prefix for the value of the claim, such as `oidc:`, or `""` for no prefix. Required with `claim`.
        prefix: Value<String> = optional().check(text("a prefix that does not begin with `system:`, which Kubernetes reserves", |it| !it.starts_with("system:"))),
        /// CEL expression that computes the value, instead of `claim` and `prefix`.
        expression: Value<String> = optional().check(text("an expression that yields no name beginning with `system:`, which Kubernetes reserves", is_harmless)),
    }
}

model! {
    /// A claim, or an expression.
    pub(crate) struct UidModel {
        /// Name of the claim, such as `sub`.
        claim: Value<String> = optional().check(not_empty()),
        /// CEL expression that computes the value, instead of `claim`.
        expression: Value<String> = optional().check(not_empty()),
    }
}

model! {
    /// An additional user attribute.
    pub(crate) struct ExtraModel {
        /// Key of the attribute, in lower case and prefixed with a domain that you own, such as `example.test/team`.
        key: Value<String> = required().check(not_empty()),
        /// CEL expression that computes the value, such as `claims.team`.
        value_expression: Value<String> = required().check(not_empty()),
    }
}

model! {
    /// A rule for the claims of a token: either a claim with its required value, or an expression.
    pub(crate) struct ClaimRuleModel {
        /// Name of a claim.
        claim: Value<String> = optional().check(not_empty()),
        /// Value that `claim` must have.
        required_value: Value<String> = optional(),
        /// CEL expression that must be true, such as `claims.email_verified == true`.
        expression: Value<String> = optional().check(not_empty()),
        /// Message that the API servers log when `expression` is not true.
        message: Value<String> = optional(),
    }
}

model! {
    /// A rule for the mapped user.
    pub(crate) struct UserRuleModel {
        /// CEL expression that must be true, such as `!user.username.startsWith('root')`.
        expression: Value<String> = required().check(not_empty()),
        /// Message that the API servers log when `expression` is not true.
        message: Value<String> = optional(),
    }
}

fn is_issuer(text: &str) -> bool {
    text.parse::<Issuer>().is_ok()
}

/// Returns false for an expression that is empty or obviously yields a `system:` name. In less obvious cases the API server rejects the
/// token.
fn is_harmless(expression: &str) -> bool {
    let start = expression.trim_start();
    let is_reserved = start.starts_with("'system:") || start.starts_with("\"system:");
    !start.is_empty() && !is_reserved && !expression.contains("system:masters")
}

fn non_empty_texts() -> Check {
    Check::new("one or more non-empty strings", |value| {
        let is_set = |it: &Datum| it.as_str() != Some("");
        value.items().is_some_and(|all| !all.is_empty() && all.iter().all(is_set))
    })
}

/// Converts the configured issuers, and adds their errors to `errors`. All values must be known.
pub(crate) fn issuers(model: &Value<AuthenticationModel>, errors: &mut Diagnostics) -> Vec<Jwt> {
    let written = model.known().and_then(|it| it.jwt.known());
    let refuses_admin_group = model.known().is_some_and(|it| it.refuse_admin_group.or_default());
    let mut found: Vec<Jwt> = Vec::new();
    for (index, it) in written.into_iter().flatten().enumerate() {
        let at = issuer_path(index);
        // The error of an invalid issuer has already been reported.
        let Some(jwt) = issuer(it, refuses_admin_group, &at, errors) else { continue };
        if found.iter().any(|other| other.issuer == jwt.issuer) {
            let why = format!(
                "The issuer {} appears more than once in `authentication.jwt`. Merge the entries into one.",
                jwt.issuer
            );
            let at = at.attribute("issuer").attribute("url");
            errors.push(refused("Duplicate OIDC issuer", Some(at), why));
        }
        found.push(jwt);
    }
    found
}

fn issuer_path(index: usize) -> Path {
    Path::root("authentication").attribute("jwt").index(index)
}

fn issuer(
    model: &JwtModel,
    refuses_admin_group: bool,
    at: &Path,
    errors: &mut Diagnostics,
) -> Option<Jwt> {
    let (issuer, mappings) = (model.issuer.known()?, model.claim_mappings.known()?);
    let maps = at.attribute("claim_mappings");
    let username = mapping(mappings.username.known()?, maps.attribute("username"), errors);
    let groups = mappings.groups.known().map(|it| mapping(it, maps.attribute("groups"), errors));
    let uid = mappings.uid.known().map(|it| uid(it, maps.attribute("uid"), errors));
    let rules = model.claim_validation_rules.known().into_iter().flatten().enumerate();
    let rules = rules.map(|(index, it)| {
        claim_rule(it, at.attribute("claim_validation_rules").index(index), errors)
    });
    let claim_rules: Vec<_> = rules.collect();
    let extra = mappings.extra.known().into_iter().flatten();
    let user_rules = model.user_validation_rules.known().into_iter().flatten();
    Some(Jwt {
        issuer: issuer.url.known()?.parse().ok()?,
        discovery_url: match issuer.discovery_url.known() {
            Some(url) => Some(url.parse().ok()?),
            None => None,
        },
        audiences: issuer.audiences.known()?.clone(),
        certificate_authority: issuer.certificate_authority.known().map(|it| pem::readable(it)),
        username: username?,
        groups: match groups {
            Some(groups) => Some(groups?),
            None => None,
        },
        uid: match uid {
            Some(uid) => Some(uid?),
            None => None,
        },
        extra: extra.map(|it| (it.key.or_default(), it.value_expression.or_default())).collect(),
        claim_rules: claim_rules.into_iter().collect::<Option<_>>()?,
        user_rules: user_rules.map(|it| rule(&it.expression, &it.message)).collect(),
        refuses_admin_group,
    })
}

fn rule(expression: &Value<String>, message: &Value<String>) -> Rule {
    Rule { expression: expression.or_default(), message: message.known().cloned() }
}

fn mapping(model: &MappingModel, at: Path, errors: &mut Diagnostics) -> Option<Mapping> {
    let MappingModel { claim, prefix, expression } = model;
    let why = match (claim.known(), prefix.known(), expression.known()) {
        (Some(claim), Some(prefix), None) => {
            return Some(Mapping::Claim { claim: claim.clone(), prefix: Some(prefix.clone()) });
        }
        (None, None, Some(expression)) => return Some(Mapping::Expression(expression.clone())),
        (Some(_), None, None) => {
            "The mapping has a `claim` but no `prefix`. Set a prefix that distinguishes this issuer's names from others, such as `oidc:`, or `\"\"` for no prefix."
        }
        (None, _, None) => {
            "The mapping has no `claim`. Set `claim`, for example to `email`, or set `expression`."
        }
        (_, _, Some(_)) => {
            "The mapping combines `expression` with `claim` or `prefix`. Remove either `expression`, or `claim` and `prefix`."
        }
    };
    errors.push(refused("Invalid claim mapping", Some(at), why));
    None
}

fn uid(model: &UidModel, at: Path, errors: &mut Diagnostics) -> Option<Mapping> {
    match (model.claim.known(), model.expression.known()) {
        (Some(claim), None) => Some(Mapping::Claim { claim: claim.clone(), prefix: None }),
        (None, Some(expression)) => Some(Mapping::Expression(expression.clone())),
        _ => {
            let why = "`uid` needs either `claim` or `expression`. Set exactly one of them.";
            errors.push(refused("Invalid claim mapping", Some(at), why));
            None
        }
    }
}

fn claim_rule(model: &ClaimRuleModel, at: Path, errors: &mut Diagnostics) -> Option<ClaimRule> {
    let ClaimRuleModel { claim, required_value, expression, message } = model;
    match (claim.known(), expression.known()) {
        (Some(claim), None) if message.is_null() => {
            Some(ClaimRule::Value { claim: claim.clone(), value: required_value.or_default() })
        }
        (None, Some(_)) if required_value.is_null() => {
            Some(ClaimRule::Expression(rule(expression, message)))
        }
        _ => {
            let why = "A rule must have either `claim` and `required_value`, or `expression` and `message`. To use both, write two rules.";
            errors.push(refused("Invalid claim validation rule", Some(at), why));
            None
        }
    }
}

/// Requires `refuse_admin_group` if the tokens of an issuer can claim the administrators' group. No default is safe: `false` gives all
/// rights away, and `true` locks out the administrators who log in with that group.
pub(crate) fn check_admin_group(planned: &Value<AuthenticationModel>) -> Option<Diagnostic> {
    let undecided = planned.known().filter(|it| it.refuse_admin_group.is_null())?;
    let open_mapping = |(index, jwt): (usize, &JwtModel)| {
        let at = issuer_path(index).attribute("claim_mappings").attribute("groups");
        let groups = jwt.claim_mappings.known()?.groups.known()?;
        // Validation reports an incomplete mapping.
        let groups = mapping(groups, at.clone(), &mut Diagnostics::new())?;
        groups.may_produce(ADMINISTRATORS).then_some(at)
    };
    let at = undecided.jwt.known()?.iter().enumerate().find_map(open_mapping)?;
    let summary = format!("OIDC tokens can claim the group {ADMINISTRATORS}");
    let detail = format!(
        "`{at}` has no `prefix` that excludes {ADMINISTRATORS}, so anyone who can create or join a group of that name at the issuer would have all rights in the cluster. To refuse such tokens, add this line to `authentication`:\n\n  refuse_admin_group = true"
    );
    let hint =
        "If your administrators log in with that group, add `refuse_admin_group = false` instead.";
    Some(Diagnostic::error(summary, detail).at(at).hint(hint))
}

/// Refuses an issuer whose CA certificates have all expired. `expired` is its index and the time of the last expiry.
pub(crate) fn check_expiry(expired: Option<(usize, OffsetDateTime)>) -> Result<(), Unresolved> {
    let Some((index, since)) = expired else { return Ok(()) };
    let at = issuer_path(index).attribute("issuer").attribute("certificate_authority");
    let why = format!(
        "All certificates in `certificate_authority` have expired, the last one on {}, so no API server would trust the issuer. Nothing was changed. Set `certificate_authority` to the issuer's current CA.",
        since.date()
    );
    Err(Unresolved::Invalid(refused("The CA of an OIDC issuer has expired", Some(at), why)))
}

/// Returns a warning for each issuer whose discovery document names another issuer.
pub(crate) async fn warnings(fleet: &Fleet, run_config: &RunConfig) -> Diagnostics {
    issuer_mismatches(fleet, &run_config.desired.jwt).await.iter().map(mismatch).collect()
}

pub(crate) fn mismatch(found: &IssuerMismatch) -> Diagnostic {
    let summary =
        format!("the OIDC issuer {} does not match its discovery document", found.configured);
    Diagnostic::warning(summary, format!("{found}."))
}
