//! Predicts what proposed objects would do, with the controller's own injector and planner. Only `fetch` does IO.
//!
//! ```text
//! objects ─inject─> Proposal ─plan─> config entries, registrations ─apply─> State ─> a line for each entrance and workload
//! ```

mod catalog;
mod fetch;
mod ingresses;
mod proposal;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;
use weft_mesh::authz;
use weft_model::config_entry::{ConfigEntry, EnvoyExtension, ExtensionSettings, ServiceDefaults, ServiceIntentions};
use weft_model::intention::DefaultPolicy;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{ALL, join, split};
use weft_model::{ConfigOp, ServiceName, Timestamp, TxnOp};
use weft_state::{State, StateView};

pub use fetch::in_cluster;
pub(crate) use fetch::in_installation;
pub(crate) use proposal::{Existing, Proposal, default_settings};

use self::proposal::{Injected, Workload};
use crate::config::Plan;
use crate::config::entries::Entries;
use crate::endpoints::Pods;
use crate::gateway_api::Certificates;
use crate::gateway_api::entrances::{Entrance, Fidelity};
use crate::http::Error;
use crate::kubernetes::resource::{GATEWAY, INGRESS, TRAFFIC_POLICY};
use crate::settings::Settings;

/// What happens to the calls of one entrance or workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prediction {
    pub outcome: Outcome,
    pub kind: String,
    /// The namespace and the name.
    pub name: String,
    /// The reasons with their remedies, or what works differently than before.
    pub details: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// An entrance serves its requests, or a workload admits only the callers that its intentions name.
    Works,
    /// Anybody in the cluster or in the mesh can call a workload.
    Open,
    /// Some or all requests of an entrance fail, or a workload cannot start or get any call.
    Closed,
}

/// Predicts the effect of objects in a new installation in `weft_namespace`, in which every Secret that they lack exists.
///
/// # Errors
/// An object has invalid metadata.
pub fn without_cluster(objects: Vec<Value>, namespace: &str, weft_namespace: &str) -> Result<Vec<Prediction>, Error> {
    let mut settings = default_settings(weft_namespace)?;
    settings.gateways.ingress.get_or_insert_default();

    let proposal = Proposal::new(settings, Existing::default(), objects, namespace)?;
    Ok(proposal.predict(&proposal.given_certificates()?))
}

/// The servers after the controller has written a plan.
struct Servers<'a> {
    settings: &'a Settings,
    state: State,
    /// The sources whose entries they refuse, each with the reason.
    refused: BTreeMap<String, String>,
}

impl Proposal {
    /// The entrances come first, and then the workloads.
    pub(crate) fn predict(&self, certificates: &Certificates) -> Vec<Prediction> {
        let Self { settings, cluster, .. } = self;
        let mut pods = Pods::default();
        let mut catalog = Vec::new();
        pods.update(settings, cluster.clone(), |_, own| {
            catalog.extend(own.instances.iter().filter_map(|instance| instance.operations(true)).flatten());
        });

        let refused = BTreeMap::new();
        let plan = Plan::new(settings, cluster, &pods.groups, certificates, Entries::new(&self.stored, &refused));
        let servers = Servers::after(settings, &plan.entries, catalog);

        let planned = plan.gateway_api();
        let mut predictions = Vec::new();
        for mut entrance in planned.entrances(&servers.refused).into_iter().chain(planned.orphans(cluster)) {
            if entrance.resource == INGRESS && !self.serves_ingresses {
                let why = "weft serves no Ingress: run \"weft k8s install --set ingress.enabled=true\"";
                entrance.fidelity = Fidelity::Closed(vec![why.to_owned()]);
            }
            let identity = cluster.service_name(settings, &entrance.gateway.namespace, &entrance.gateway.name);
            let earlier = if entrance.resource == INGRESS { self.moved_last.get(&entrance.key) } else { None };

            let mut prediction = servers.of_entrance(entrance, &identity.as_str().into());
            if let Some(earlier) = earlier {
                let names = Vec::from_iter(earlier.iter().map(ToString::to_string)).join(", ");
                prediction.details.push(format!("move it after {names}, or its wildcard takes their hosts"));
            }
            predictions.push(prediction);
        }

        for (key, why) in planned.policies_without_target() {
            let details = vec![format!("{why}, so the policy has no effect there: correct targetRefs")];
            let kind = TRAFFIC_POLICY.kind.to_owned();
            predictions.push(Prediction { outcome: Outcome::Open, kind, name: key.to_string(), details });
        }
        predictions.extend(self.workloads.iter().map(|workload| servers.of_workload(workload)));
        predictions
    }
}

impl<'a> Servers<'a> {
    fn after(settings: &'a Settings, entries: &Entries<'_>, catalog: Vec<TxnOp>) -> Self {
        let mut refused = BTreeMap::new();
        let mut writes = Vec::new();
        for (_, source, document) in entries.writes(settings) {
            match ConfigEntry::decode(document) {
                Ok(entry) => writes.push((source, TxnOp::Config(ConfigOp::Set { entry: entry.into(), cas: None }))),
                Err(error) => refused.extend([(source.to_owned(), error.to_string())]),
            }
        }

        // The entries of a source are written together, so one refused entry takes the others with it.
        let registered = State::default().with(&catalog, Timestamp(0)).unwrap_or_default();
        loop {
            writes.retain(|(source, _)| !refused.contains_key(*source));
            let operations: Vec<_> = writes.iter().map(|(_, operation)| operation.clone()).collect();
            let errors = match registered.with(&operations, Timestamp(0)) {
                Ok(state) => return Self { settings, state, refused },
                Err(errors) => errors,
            };

            let Some((error, (source, _))) = errors.iter().find_map(|error| Some((error, writes.get(error.op)?)))
            else {
                return Self { settings, state: registered, refused };
            };
            refused.insert((*source).to_owned(), error.what.clone());
        }
    }

    /// The chart's servers deny by default if they have ACLs.
    const fn default_policy(&self) -> DefaultPolicy {
        if self.settings.bootstrap_token.is_some() { DefaultPolicy::Deny } else { DefaultPolicy::Allow }
    }

    fn of_entrance(&self, entrance: Entrance, identity: &ServiceName) -> Prediction {
        let Entrance { resource, key, gateway, called, fidelity } = entrance;
        let (mut faults, differences) = match fidelity {
            Fidelity::Exact => (Vec::new(), Vec::new()),
            Fidelity::Narrower(differences) => (Vec::new(), differences),
            Fidelity::Closed(faults) => (faults, Vec::new()),
        };

        let view = StateView::new(&self.state);
        let (namespace, name) = split(identity.as_str());
        for service in called {
            if !authz::may_call(&view, self.default_policy(), identity, &service.as_str().into()) {
                faults.push(format!(
                    "no resource allows the gateway to call {service}: if it should, add the source {{name: {name}, namespace: \
                     {namespace}, action: allow}} to its ServiceIntentions"
                ));
            }
        }

        // A route can have several Gateways.
        let is_route = resource != GATEWAY && resource.group == GATEWAY.group;
        Prediction {
            outcome: if faults.is_empty() { Outcome::Works } else { Outcome::Closed },
            kind: resource.kind.to_owned(),
            name: if is_route { format!("{key} at {gateway}") } else { key.to_string() },
            details: if faults.is_empty() { differences } else { faults },
        }
    }

    fn of_workload(&self, workload: &Workload) -> Prediction {
        let (outcome, detail) = match &workload.injected {
            Injected::Refused(why) => (Outcome::Closed, Some(format!("the webhook refuses its pods: {why}"))),
            Injected::WithoutProxy(why) => (Outcome::Open, Some(why.clone())),
            Injected::WithProxy { has_ports: false, .. } => (Outcome::Works, None),
            Injected::WithProxy { service, .. } => self.of_service(&service.as_str().into(), &workload.key.namespace),
        };
        Prediction {
            outcome,
            kind: workload.kind.clone(),
            name: workload.key.to_string(),
            details: Vec::from_iter(detail),
        }
    }

    fn of_service(&self, service: &ServiceName, namespace: &str) -> (Outcome, Option<String>) {
        let view = StateView::new(&self.state);
        let networks = view.network_rules(service);
        let open = |who: &str| {
            let remedy = format!("to close it, run \"weft protect --kubernetes {namespace}\"");
            (Outcome::Open, Some(format!("{who} can call {service}: {remedy}")))
        };

        if weft_mesh::plan::is_permissive(&view, service) {
            return open("callers without a proxy");
        }
        if networks.iter().any(|rule| rule.network.is_everybody()) {
            let why = format!("its NetworkIntentions let callers without a proxy reach some ports of {service}");
            return (Outcome::Open, Some(why));
        }
        // No name in Kubernetes has an underscore.
        if authz::check(&view, &"any_namespace/any_service".into(), service, self.default_policy()) {
            if view.service_defaults(service.as_str()).is_some_and(|defaults| needs_approval(&defaults)) {
                return (Outcome::Works, Some("an authorization service decides about each call".to_owned()));
            }
            return open("all services of the mesh");
        }

        let names = [service.to_string(), join(split(service.as_str()).0, WILDCARD), ALL.to_owned()];
        let entries = names.iter().filter_map(|name| view.document::<ServiceIntentions>(name));
        let sources: Vec<_> = entries.flat_map(|entry| entry.sources.clone()).map(|source| source.name).collect();
        let has_callers = sources.iter().any(|source| authz::may_call(&view, self.default_policy(), source, service));
        if has_callers || !networks.is_empty() {
            return (Outcome::Works, None);
        }
        (
            Outcome::Closed,
            Some(format!("no resource allows a call to {service}: add its callers to its ServiceIntentions")),
        )
    }
}

/// Whether the calls to a service fail without the approval of an authorization service.
fn needs_approval(defaults: &ServiceDefaults) -> bool {
    let is_required_check = |extension: EnvoyExtension| {
        let is_check = matches!(extension.settings, Some(ExtensionSettings::ExtAuthz(_)));
        is_check && extension.is_required && !extension.is_outbound
    };
    let mut extensions = defaults.envoy_extensions.iter().filter_map(|item| EnvoyExtension::read(item).ok());
    defaults.ext_authz.as_ref().is_some_and(|settings| !settings.fail_open) || extensions.any(is_required_check)
}

impl Outcome {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Works => "works",
            Self::Open => "open",
            Self::Closed => "closed",
        }
    }
}

impl fmt::Display for Prediction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:7}{} {}", self.outcome.as_str(), self.kind, self.name)?;
        if self.details.is_empty() { Ok(()) } else { write!(f, ": {}", self.details.join("; ")) }
    }
}
