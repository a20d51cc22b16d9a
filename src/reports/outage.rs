//! The refusal of an edit that would cut off clients, and `allow_outage_of`, the way past it.

use planner::endpoint::Outage;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;
use tfplugin::value::Value;

/// Returns true if `allow_outage_of` names this endpoint, or may do so once it is known.
pub(crate) fn is_allowed(allow_outage_of: &Value<String>, endpoint: &str) -> bool {
    allow_outage_of.is_unknown()
        || allow_outage_of.or_default().trim().eq_ignore_ascii_case(endpoint)
}

/// Returns the error, at an attribute of the control plane or of the load balancer.
pub(crate) fn refusal(outage: &Outage, endpoint: &str) -> Diagnostic {
    refusal_with(outage, endpoint, &[])
}

/// Like [`refusal`], with the `lines` that would turn the edit into a move.
pub(crate) fn refusal_with(outage: &Outage, endpoint: &str, lines: &[String]) -> Diagnostic {
    let mut error = Diagnostic::error("The edit would cut off the clients of the API", outage);
    if !lines.is_empty() {
        error = error.hint(&format!("To move the clients, keep the present endpoint open. Add this to the module, and remove it in a later apply:\n\n  {}", lines.join("\n  ")));
    }
    let attribute = match outage {
        Outage::ListenerClosed { .. } | Outage::RecordDeleted(_) => "load_balancer",
        Outage::EndpointLeadsElsewhere { .. } | Outage::CertificateNameRemoved(_) => "endpoint",
        Outage::PreviousEndpointInUse { .. } | Outage::NewEndpointUnreachable { .. } => {
            "previous_endpoints"
        }
        Outage::TimeoutTooShort(_) => "proxy_timeouts",
        // The apply would undo such an edit, so the error names no way past it.
        Outage::HealthCheckRejected(_) | Outage::OldHealthCheckRejected(_) => {
            return error.at(Path::root("anonymous_paths"));
        }
    };
    error.at(Path::root(attribute)).hint(&format!(
        "If you mean it, for example to hand the address to another load balancer, set `allow_outage_of = \"{endpoint}\"` for this apply."
    ))
}
