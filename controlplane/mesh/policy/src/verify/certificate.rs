//! Whether two proxies accept each other's certificates. No probe presents one, because that would make it a call.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use weft_mesh::ProxyId;
use weft_model::catalog::ServiceKind;

use super::report::Problem;
use crate::observed::proxies::ProxyRow;

/// A new certificate is valid from a minute ago, and the clocks of both its issuer and its reader may be wrong.
const SKEW_SECONDS_MAX: i64 = 30;

/// # Errors
/// The proxy has no certificate that is valid now and has one of the trusted roots.
pub fn check(id: &ProxyId, row: &ProxyRow, trusted_roots: &BTreeSet<String>) -> Result<(), Problem> {
    let fix = "Check its token and the CA with `weft status`";
    if let Some(fault) = &row.certificate_fault {
        return Err(Problem::failed(format!("{id}: {fault}"), fix));
    }
    if row.kind == ServiceKind::MeshGateway.as_str() {
        return Ok(());
    }
    if row.leaf_roots.is_empty() {
        return Err(Problem::unknown(format!("no server knows the certificate of {id}"), fix));
    }
    if !row.leaf_roots.is_subset(trusted_roots) {
        return Err(Problem::failed(format!("the certificate of {id} has a root that is no longer trusted"), fix));
    }
    Ok(())
}

/// Compares a proxy's clock with the server's time during the question, both in Unix seconds.
///
/// # Errors
/// The proxy may refuse a certificate that the server considers valid.
pub fn check_clock(id: &ProxyId, clock: i64, asked: &RangeInclusive<i64>) -> Result<(), Problem> {
    let skew = asked.start().saturating_sub(clock).max(clock.saturating_sub(*asked.end()));
    if skew <= SKEW_SECONDS_MAX {
        return Ok(());
    }
    let message =
        format!("the clock of {id} differs from the server's by {skew}s, so it may refuse valid certificates");
    Err(Problem::unknown(message, "Synchronize the clocks"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::report::Outcome;

    #[test]
    fn a_certificate_needs_a_trusted_root() {
        let id = ProxyId { node: "a".into(), id: "web".into() };
        for (kind, root, expected) in [
            ("connect-proxy", Some("new"), None),
            ("connect-proxy", Some("old"), Some(Outcome::Failed)),
            ("connect-proxy", None, Some(Outcome::Unknown)),
            ("mesh-gateway", None, None),
        ] {
            let leaf_roots = root.into_iter().map(str::to_owned).collect::<BTreeSet<_>>().into();
            let row = ProxyRow { kind: kind.into(), leaf_roots, ..ProxyRow::default() };
            let problem = check(&id, &row, &["new".to_owned()].into()).err();
            assert_eq!(problem.map(|problem| problem.outcome), expected, "{kind} {root:?}");
        }
    }

    #[test]
    fn a_slow_answer_is_not_a_wrong_clock() {
        let id = ProxyId { node: "a".into(), id: "web".into() };
        let accepted = [i64::MIN, 69, 70, 135, 136].map(|clock| check_clock(&id, clock, &(100..=105)).is_ok());
        assert_eq!(accepted, [false, false, true, true, false]);
    }
}
