//! `weft k8s convert`: translates Istio's resources into weft's and the Gateway API's. Only `fetch` does IO.
//!
//! ```text
//! objects ─> Input ─> Gateways ─> policies ─> Accounts ─┬─> traffic: routes, resolvers, egress ─────┬─> Output
//!                                                       └─> security: intentions, JWTs, mutual TLS ─┘
//! ```
//!
//! Istio's objects are read through a `Field`, which reports whatever no step has read. Where a step cannot translate
//! something, it refuses the calls that may be affected.

mod accounts;
mod fetch;
mod field;
mod injection;
mod input;
mod mesh_config;
mod moved;
mod output;
mod security;
#[cfg(test)]
mod tests;
mod traffic;
mod verdict;
mod workload;

use std::fmt;

use serde_json::Value;

pub use accounts::AccountPatch;
pub use fetch::fetch;
pub use verdict::{ObjectName, ObjectResult, Summary, Verdict};

/// What the objects do not say about the two meshes.
#[derive(Clone, Debug)]
pub struct Options {
    /// The namespace of the objects that have none.
    pub namespace: String,
    /// Istio's root namespace, whose policies apply to the whole mesh.
    pub root_namespace: String,
    /// The namespace of weft's installation, for mesh-wide resources.
    pub weft_namespace: String,
    /// The image of weft, for the pods of egress gateways.
    pub weft_image: Option<String>,
    /// Istio's trust domain and its aliases, besides `cluster.local`.
    pub trust_domains: Vec<String>,
    /// Whether every JWT has the claim `sub`. Istio's `requestPrincipals: ["*"]` tests that, and weft cannot.
    pub assumes_jwt_subject: bool,
    /// Whether the input has all Services. Otherwise a missing one may bring any port of a workload into the mesh.
    pub has_all_services: bool,
}

/// The result of [`convert`].
#[derive(Debug)]
pub struct Conversion {
    /// The resources in the order in which to apply them: restrictions come first.
    pub resources: Vec<Value>,
    pub remarks: Vec<Remark>,
    /// The number of Istio's objects in the input.
    pub read: usize,
    /// How many of them are exact or needless.
    pub converted: usize,
    /// One result for each of Istio's objects.
    pub results: Vec<ObjectResult>,
    /// The namespaces that need weft's label for injection.
    pub meshed_namespaces: Vec<String>,
    /// The workloads in these namespaces that have no proxy of Istio. Their pods need weft's annotation that opts out.
    pub opt_outs: Vec<ObjectName>,
    /// The workloads that need new accounts, which are among the resources. Until then, their calls may be refused.
    pub patches: Vec<AccountPatch>,
}

impl Conversion {
    #[must_use]
    pub fn summary(&self) -> Summary {
        Summary::of(&self.results)
    }
}

/// Something that the user has to know about a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remark {
    pub severity: Severity,
    /// The kind, the namespace and the name.
    pub object: String,
    pub field: String,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The field needs another step, or no resource.
    Note,
    /// The field was converted, but the result restricts more or works differently.
    Narrower,
    NotConverted,
}

/// Why nothing can be converted.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    #[error("{object}: {reason}")]
    Invalid { object: String, reason: String },
    #[error("{object} has {key}: only mirrored namespaces and services named after their accounts can be converted")]
    Renamed { object: String, key: &'static str },
    #[error("the input has no Istio resources")]
    Empty,
}

/// Converts the Istio resources among `objects`. The Services and workloads among them say what hosts and selectors mean.
/// As with `kubectl apply`, an object replaces an earlier one with its name.
///
/// # Errors
/// An object cannot be identified, identities in weft would differ from Istio's, or there is nothing to convert.
pub fn convert(objects: Vec<Value>, options: &Options) -> Result<Conversion, ConvertError> {
    let input = input::Input::read(objects, options)?;
    if input.sources.is_empty() {
        return Err(ConvertError::Empty);
    }

    let mut output = output::Output::default();
    let gateways = traffic::convert_gateways(&input, &mut output);
    let policies = security::read_all(&input, &gateways, &mut output);
    let accounts = security::separate(&input, &gateways, &policies, &mut output);
    traffic::convert(&input, &gateways, &accounts, &mut output);
    security::convert(&input, &gateways, &policies, &accounts, &mut output);

    let mut remarks = input.remarks.clone();
    let results: Vec<_> = input.sources.iter().map(ObjectResult::of).collect();
    remarks.extend(input.sources.iter().flat_map(field::Source::take_remarks));
    remarks.append(&mut output.remarks);

    let summary = Summary::of(&results);
    Ok(Conversion {
        resources: output.finish(),
        remarks,
        read: results.len(),
        converted: summary.exact + summary.needless,
        results,
        meshed_namespaces: input.meshed_namespaces().into_iter().map(str::to_owned).collect(),
        opt_outs: input.opt_outs().into_iter().cloned().collect(),
        patches: accounts.patches(),
    })
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Note => "Note",
            Severity::Narrower => "Narrower",
            Severity::NotConverted => "Not converted",
        };
        write!(f, "{severity}: {}: {}: {}", self.object, self.field, self.message)
    }
}
