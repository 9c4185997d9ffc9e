//! Converts the policies of a gateway into lists of client addresses, which is all that a Gateway can enforce.

use serde_json::{Value, json};

use super::condition::{Caller, Calls, Condition};
use super::decisions::{Decisions, Peer, Test};
use super::policy::{Applied, Policy};
use crate::istio::output::Output;
use crate::istio::traffic::Gateway;
use crate::kubernetes::Key;
use crate::kubernetes::resource::{GATEWAY, TRAFFIC_POLICY};

pub(super) fn convert(gateway: &Gateway, policies: &[Policy<'_>], output: &mut Output) {
    for pods in &gateway.pods {
        let mut applied = Applied::to(pods, policies);
        applied.0.extend(policies.iter().filter(|policy| policy.gateways.contains(&gateway.key)));
        let report = |why: &str| {
            applied.report(&format!("the Gateway {} refuses more clients than in Istio: {why}", gateway.key))
        };

        let mut leaves = applied.rules().into_iter().flat_map(|rule| rule.condition.leaves());
        let has_tokens = !applied.providers().is_empty();
        if has_tokens || leaves.any(|leaf| !matches!(leaf, Condition::Test(Test::Address(..)))) {
            report("it tests only addresses, so select the workloads behind it instead");
        }

        let mut is_closed = has_tokens;
        for policy in policies.iter().filter(|policy| gateway.is_guessed && policy.is_orphan && policy.restricts()) {
            policy
                .spec
                .report(&format!("the Gateway {} refuses all clients, because the policy may be for it", gateway.key));
            is_closed = true;
        }

        let ranges = match applied.decide(Calls { caller: Caller::Unknown, port: None, is_http: false }) {
            _ if is_closed => closed(),
            Ok(decisions) if decisions.constant() == Some(true) => continue,
            decisions => decisions.ok().as_ref().and_then(source_ranges).unwrap_or_else(|| {
                report("the rules do not fit into one list of denied and one of allowed addresses");
                closed()
            }),
        };
        let target = json!({"group": GATEWAY.group, "kind": GATEWAY.kind, "name": gateway.key.name});
        let key = Key::new(&gateway.key.namespace, &format!("{}-clients", gateway.key.name));
        output.add(&TRAFFIC_POLICY, &key, json!({"targetRefs": [target], "sourceRanges": ranges}));
    }
}

fn closed() -> Value {
    json!({"denyDirect": ["0.0.0.0/0", "::/0"]})
}

/// `None` unless the decisions deny some addresses, and then allow all others or those of one kind of list.
fn source_ranges(decisions: &Decisions<'_>) -> Option<Value> {
    let (last, listed) = decisions.0.split_last()?;
    let mut ranges = Value::Null;
    let mut allowed = None::<Peer>;
    for decision in listed {
        let [Test::Address(peer, networks)] = &decision.tests[..] else { return None };
        if allowed.is_some_and(|earlier| !decision.result || earlier != *peer) {
            return None;
        }
        if decision.result {
            allowed = Some(*peer);
        }

        let field = match (decision.result, peer) {
            (true, Peer::Direct) => "allowDirect",
            (true, Peer::Remote) => "allow",
            (false, Peer::Direct) => "denyDirect",
            (false, Peer::Remote) => "deny",
        };
        let mut list = ranges[field].as_array().cloned().unwrap_or_default();
        list.extend(networks.iter().map(|network| json!(network)));
        ranges[field] = list.into();
    }
    Some(if last.result || allowed.is_some() { ranges } else { closed() })
}
