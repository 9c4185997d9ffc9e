//! The RBAC policy of a grant, with the end that the proxy itself enforces.

use weft_mesh::authz::GrantRule;
use weft_mesh::plan::ListenerForm;
use weft_names::Domains;
use weft_proto::POLICY_UNTIL;
use weft_proto::envoy::rbac::Policy;
use weft_proto::google::cel::constant::ConstantKind;
use weft_proto::google::cel::expr::{Call, ExprKind, Ident, Select};
use weft_proto::google::cel::{Constant, Expr};
use weft_proto::message;

use super::rbac;

/// The name and the policy. Only Envoy evaluates conditions; the built-in proxy reads the end in the name. gRPC has no
/// condition on time, and keeps the policy until the leader has deleted the grant.
pub(super) fn policy(grant: &GrantRule, domains: Domains<'_>, form: ListenerForm) -> (String, Policy) {
    let is_envoy = !matches!(form, ListenerForm::BuiltInProxy | ListenerForm::Proxyless);
    let policy = message!(Policy {
        principals: vec![rbac::principal(&grant.principal, domains)],
        permissions: vec![rbac::permission(&grant.condition)],
        condition: is_envoy.then(|| begins_before(grant.id.until())),
    });
    (format!("{POLICY_UNTIL}{}:{}", grant.id.end.seconds(), grant.id.name), policy)
}

/// `request.time < timestamp(end)` in CEL. For a TCP connection, that is the time of its beginning.
fn begins_before(end: String) -> Expr {
    let node = |id, kind| message!(Expr { id, expr_kind: Some(kind) });
    let call = |function: &str, args| {
        ExprKind::CallExpr(Box::new(message!(Call { target: None, function: function.to_owned(), args })))
    };
    let request = node(1, ExprKind::IdentExpr(message!(Ident { name: "request".to_owned() })));
    let time = message!(Select { operand: Some(Box::new(request)), field: "time".to_owned(), test_only: false });
    let end = node(2, ExprKind::ConstExpr(message!(Constant { constant_kind: Some(ConstantKind::StringValue(end)) })));
    node(5, call("_<_", vec![node(3, ExprKind::SelectExpr(Box::new(time))), node(4, call("timestamp", vec![end]))]))
}
