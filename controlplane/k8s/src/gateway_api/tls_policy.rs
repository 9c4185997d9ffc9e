//! BackendTLSPolicies. Each port of a Service that has one becomes an item of `TLSBackends` in the `api-gateway` of each
//! Gateway that routes requests to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::authorities::Validation;
use super::gateway::PlannedGateway;
use super::listeners::Certificates;
use super::{Planner, Reference, connections, split_by_controller, status_list};
use crate::cluster::Cluster;
use crate::config::conditions::{Conditions, Fault};
use crate::config::kinds::checked;
use crate::config::resources::source;
use crate::config::{Update, WriteResults};
use crate::kubernetes::api::{BackendTlsPolicy, BackendTlsPolicySpec, Service, SubjectAltNameType};
use crate::kubernetes::resource::{BACKEND_TLS_POLICY, GATEWAY, SERVICE};
use crate::names::{self, GATEWAY_CONTROLLER};

/// The most bytes of the `TLSBackends` of one Gateway.
const BYTES_MAX: usize = 200 << 10;
/// The limit of the Gateway API for the status of a policy.
const ANCESTORS_MAX: usize = 16;

pub(super) struct TlsPolicies {
    /// From the oldest to the newest.
    all: Vec<Policy>,
    /// The `TLSBackends` by the source of their Gateway.
    backends: BTreeMap<String, Vec<TlsBackend>>,
}

struct TlsBackend {
    name: String,
    fields: Value,
    bytes: usize,
}

struct Policy {
    object: Arc<BackendTlsPolicy>,
    /// The fields of a backend, without its name and its services.
    fields: Result<Value, Fault>,
    unresolved: Option<Fault>,
    /// The sources of the Gateways that use a target, each with the reason why the policy does not apply there.
    ancestors: BTreeMap<String, Option<Fault>>,
}

pub(super) fn validation(policy: &BackendTlsPolicy) -> Validation<'_> {
    Validation {
        resource: BACKEND_TLS_POLICY,
        namespace: policy.namespace(),
        references: &policy.spec.validation.ca_certificate_refs,
        mode: None,
    }
}

/// Applies the BackendTLSPolicy of a Service's port: adds a TLS backend to the Gateway `source`, and returns its name.
/// Returns `None` if the port has no policy, and fails if the policy is invalid or the backend exceeds the size limit.
pub(super) fn backend(
    planner: &mut Planner<'_, '_, '_>,
    service: &Service,
    port: u16,
    protocol: &str,
    source: &str,
) -> Result<Option<String>, Fault> {
    let Some(mut fields) = planner.policies.choose(service, port, source).transpose()? else { return Ok(None) };
    let owner = planner.settings.owner();
    let digest = names::digest(&format!("{source} {protocol}"), 12);
    let name = format!("{owner}_{}_{}_tls-{port}_{digest}", service.namespace(), service.name());
    fields["Name"] = json!(name);
    fields["Services"] = json!([{"Name": connections::backend(planner, service, port)?}]);

    // Another route of the Gateway may have added the backend.
    let backends = planner.policies.backends.entry(source.to_owned()).or_default();
    if backends.iter().any(|backend| backend.name == name) {
        return Ok(Some(name));
    }

    let bytes = fields.to_string().len();
    let unsupported = Fault::with("UnsupportedValue");
    if backends.iter().map(|backend| backend.bytes).sum::<usize>() + bytes > BYTES_MAX {
        return Err(unsupported(format!("the CA certificates of a Gateway's backends may take {BYTES_MAX} bytes")));
    }
    planner.entries.add(Kind::ServiceDefaults, &name, source, json!({"Protocol": protocol})).map_err(unsupported)?;
    backends.push(TlsBackend { name: name.clone(), fields, bytes });
    Ok(Some(name))
}

impl TlsPolicies {
    pub(super) fn new(cluster: &Cluster, certificates: &Certificates) -> Self {
        let read = |object: &Arc<BackendTlsPolicy>| {
            let (pem, unresolved) = validation(object).resolve(cluster, certificates);
            let fields = fields(&object.spec, pem);
            Policy { object: Arc::clone(object), fields, unresolved, ancestors: BTreeMap::new() }
        };
        let mut all: Vec<_> = cluster.tls_policies.values().map(read).collect();
        all.sort_by_cached_key(|policy| policy.object.age());
        Self { all, backends: BTreeMap::new() }
    }

    /// The fields of the oldest policy for a port, else of the oldest one for its whole Service. All policies for the
    /// Service get the Gateway `source` as an ancestor, with the reason if they do not apply.
    fn choose(&mut self, service: &Service, port: u16, source: &str) -> Option<Result<Value, Fault>> {
        // The name and the fields of the oldest policy for each port name. `None` stands for the whole Service.
        let mut winners = BTreeMap::<Option<&str>, (&str, &Result<Value, Fault>)>::new();
        for Policy { object, fields, ancestors, .. } in &mut self.all {
            let object = &**object;
            let fields = &*fields;
            for target in &object.spec.target_refs {
                let reference = Reference::read(target, object.namespace(), "", "");
                let section = target.section_name.as_deref();
                if !reference.is(&SERVICE)
                    || object.namespace() != service.namespace()
                    || reference.key != service.key()
                {
                    continue;
                }

                let (winner, _) = *winners.entry(section).or_insert((object.name(), fields));
                let fault = ancestors.entry(source.to_owned()).or_default();
                if let Some(name) = section
                    && service.tcp_ports().all(|port| port.name != name)
                {
                    *fault =
                        Some(Fault::new("TargetNotFound", format!("the Service {} has no port {name}", reference.key)));
                } else if winner != object.name() {
                    *fault = Some(Fault::new("Conflicted", format!("the older policy {winner} has the same target")));
                }
            }
        }

        let (name, fields) = *winners.get(&Some(service.port_name(port))).or_else(|| winners.get(&None))?;
        let invalid =
            |fault: Fault| Fault::new("UnsupportedValue", format!("the BackendTLSPolicy {name}: {}", fault.message));
        Some(fields.clone().map_err(invalid))
    }

    pub(super) fn of_gateway(&self, source: &str) -> Vec<Value> {
        self.backends.get(source).into_iter().flatten().map(|backend| backend.fields.clone()).collect()
    }

    pub(super) fn updates(&self, gateways: &[PlannedGateway], results: &WriteResults<'_>) -> Vec<Update> {
        self.all.iter().map(|policy| policy.update(gateways, results)).collect()
    }
}

/// Checks the fields as the servers will, so that a fault in them does not stop the other routes of a Gateway.
fn fields(spec: &BackendTlsPolicySpec, pem: Result<String, Fault>) -> Result<Value, Fault> {
    if !spec.options.is_empty() {
        return Err(Fault::new("Invalid", "options is not supported: remove it"));
    }
    let validation = &spec.validation;
    if !validation.well_known_ca_certificates.is_empty() {
        return Err(Fault::new("Invalid", "wellKnownCACertificates is not supported: use caCertificateRefs"));
    }

    let names: Vec<_> = validation
        .subject_alt_names
        .iter()
        .map(|name| if name.kind == SubjectAltNameType::Uri { &name.uri } else { &name.hostname })
        .collect();
    let fields = json!({
        "Name": "requests", "Services": [{"Name": "connections"}], "SNI": validation.hostname, "CACertificates": pem?,
        "SubjectAltNames": names,
    });

    let listeners = json!([{"Name": "http", "Port": 80, "Protocol": "http"}]);
    let entry = [("Name", json!("gateway")), ("Listeners", listeners), ("TLSBackends", json!([fields]))];
    let entry = entry.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    checked(Kind::ApiGateway, entry).map(|_| fields).map_err(Fault::with("Invalid"))
}

impl Policy {
    /// The policy's status: an item for each Gateway that uses one of its targets, after the items of other controllers.
    fn update(&self, gateways: &[PlannedGateway], results: &WriteResults<'_>) -> Update {
        let object = &*self.object;
        let mut faults = Vec::new();
        let stored = object.stored_status().ancestors;
        let (ours, mut ancestors) = split_by_controller(&stored);

        for PlannedGateway { object: gateway, .. } in gateways {
            let Some(fault) = self.ancestors.get(&source(&GATEWAY, gateway)) else { continue };
            let reference = json!({
                "group": GATEWAY.group, "kind": GATEWAY.kind, "namespace": gateway.namespace(), "name": gateway.name(),
            });
            let former = ours.iter().find(|former| former.ancestor_ref == reference);
            let conditions = Conditions::new(object, former.map_or(&[], |former| &former.conditions), results.now);

            let refusal = fault.as_ref().or(self.fields.as_ref().err());
            let unresolved = self.unresolved.as_ref();
            faults.extend(refusal.or(unresolved).cloned());
            ancestors.push(json!({
                "ancestorRef": reference, "controllerName": GATEWAY_CONTROLLER,
                "conditions": [conditions.unless("Accepted", refusal), conditions.unless("ResolvedRefs", unresolved)],
            }));
        }

        ancestors.truncate(ANCESTORS_MAX);
        faults.dedup();
        let status = status_list("ancestors", &stored, &ancestors);
        Update {
            resource: BACKEND_TLS_POLICY,
            object: Arc::new(object.without_spec()),
            status,
            finalizers: None,
            faults,
        }
    }
}
