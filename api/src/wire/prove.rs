//! The JSON of `/v1/weft/prove`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::Value;
use weft_mesh::prove::{AccessChange, Counterexample, Proof, Way};
use weft_mesh::request::Request;
use weft_model::ServiceName;

use super::explain::RuleRow;

/// The ways to a service that intentions do not guard.
const NOT_COVERED: [&str; 4] = [
    "application ports that are reachable without the sidecar",
    "clients of ingress and API gateways",
    "listeners and filters that users replace or patch",
    "holders of another service's private key",
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ProofsRow {
    /// The log index of the state that the proofs have read.
    index: u64,
    proofs: Vec<ProofRow>,
    not_covered: &'static [&'static str],
}

/// The result for one assertion.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ProofRow {
    #[serde(skip_serializing_if = "String::is_empty")]
    invariant: String,
    assertion: String,
    #[serde(flatten)]
    result: ResultRow,
}

#[derive(Serialize)]
#[serde(tag = "Result", rename_all = "lowercase", rename_all_fields = "PascalCase")]
enum ResultRow {
    Holds { rests_on: BTreeSet<String> },
    Broken { example: Box<ExampleRow> },
    Unknown { reason: String },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ExampleRow {
    text: String,
    from: ServiceName,
    #[serde(skip_serializing_if = "String::is_empty")]
    peer: String,
    via: Vec<ServiceName>,
    #[serde(skip_serializing_if = "String::is_empty")]
    port: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    routed_to: Option<ServiceName>,
    /// `None`: a TCP connection.
    request: Option<RequestRow>,
    rule: RuleRow,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RequestRow {
    method: String,
    path: String,
    /// The lines of each header. Each character stands for one byte, as in ISO 8859-1.
    headers: BTreeMap<String, Vec<String>>,
    /// The claims of the valid JWT of each provider.
    tokens: BTreeMap<String, Value>,
}

/// A change of access in the plan of a dry run.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AccessRow {
    from: ServiceName,
    #[serde(skip_serializing_if = "String::is_empty")]
    peer: String,
    to: ServiceName,
    #[serde(skip_serializing_if = "Option::is_none")]
    port: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    routed_to: Option<BTreeSet<ServiceName>>,
    #[serde(rename = "WithoutTLS", skip_serializing_if = "std::ops::Not::not")]
    without_tls: bool,
    was: String,
    is: String,
    newly_allowed: Option<String>,
    newly_refused: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unknown: Option<String>,
}

impl From<AccessChange> for AccessRow {
    fn from(AccessChange { from, to, port, way, was, is, examples }: AccessChange) -> Self {
        let unknown = examples.as_ref().err().map(ToString::to_string);
        let [newly_allowed, newly_refused] = examples.unwrap_or_default();
        let without_tls = way == Way::WithoutTls;
        let routed_to = if let Way::Routed(services) = way { Some(services) } else { None };
        Self {
            from: from.service,
            peer: from.peer,
            to,
            port,
            routed_to,
            without_tls,
            was,
            is,
            newly_allowed,
            newly_refused,
            unknown,
        }
    }
}

impl ProofsRow {
    pub(crate) const fn new(index: u64, proofs: Vec<ProofRow>) -> Self {
        Self { index, proofs, not_covered: &NOT_COVERED }
    }
}

impl ProofRow {
    pub(crate) fn new(invariant: String, assertion: String, proof: Proof) -> Self {
        let result = match proof {
            Proof::Holds { rests_on } => ResultRow::Holds { rests_on },
            Proof::Broken(example) => ResultRow::Broken { example: Box::new((*example).into()) },
            Proof::Unknown(reason) => ResultRow::Unknown { reason: reason.to_string() },
        };
        Self { invariant, assertion, result }
    }

    /// The row for assertions of an invariant whose proof the token may not see.
    pub(crate) fn hidden(invariant: String) -> Self {
        let reason = "the token needs intentions:read for the services concerned".to_owned();
        Self { invariant, assertion: "other assertions".to_owned(), result: ResultRow::Unknown { reason } }
    }
}

impl From<Counterexample> for ExampleRow {
    fn from(example: Counterexample) -> Self {
        let text = example.to_string();
        let Counterexample { caller, via, port, routed, request, rule, .. } = example;
        let routed_to = routed.map(|(_, service)| service);
        Self {
            text,
            from: caller.service,
            peer: caller.peer,
            via,
            port,
            routed_to,
            request: request.map(Into::into),
            rule: rule.into(),
        }
    }
}

impl From<Request> for RequestRow {
    fn from(request: Request) -> Self {
        let Request { method, path, authority, headers: lines, tokens } = request;
        let host = (!authority.is_empty()).then(|| ("host".to_owned(), authority.into_bytes()));
        let mut headers = BTreeMap::<String, Vec<String>>::new();
        for (name, line) in host.into_iter().chain(lines) {
            headers.entry(name).or_default().push(line.into_iter().map(char::from).collect());
        }
        Self { method, path, headers, tokens }
    }
}
