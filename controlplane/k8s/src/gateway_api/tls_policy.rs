//! BackendTLSPolicies. Each port of a Service that has one becomes an item of `TLSBackends` in the `api-gateway` of each
//! Gateway that routes requests to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use weft_model::config_entry::{TcpRouteService, TlsBackend};

use super::authorities::Validation;
use super::certificates::Certificates;
use super::gateway::PlannedGateway;
use super::listeners::check_gateway;
use super::rule::{Connection, stored_bytes};
use super::{Planner, Reference, connections, split_by_controller, status_list};
use crate::cluster::Cluster;
use crate::config::conditions::{Conditions, Fault};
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

struct Policy {
    object: Arc<BackendTlsPolicy>,
    /// The backend, without its name and its services.
    fields: Result<TlsBackend, Fault>,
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
/// Returns `None` if the port needs no TLS, and fails if the policy is invalid or the backend exceeds the size limit.
pub(super) fn backend(
    planner: &mut Planner<'_, '_, '_>,
    (service, port): (&Service, u16),
    connection: &Connection,
    protocol: &str,
    source: &str,
) -> Result<Option<String>, Fault> {
    let mut backend = match planner.policies.choose(service, port, source).transpose()? {
        Some(backend) => backend,
        None if connection.has_tls => {
            let sni = format!("{}.{}.svc", service.name(), service.namespace());
            TlsBackend { sni, insecure_skip_verify: true, ..TlsBackend::default() }
        }
        None => return Ok(None),
    };

    let owner = planner.settings.owner();
    let digest = names::digest(&format!("{source} {protocol}"), 12);
    let name = format!("{owner}_{}_{}_tls-{port}_{digest}", service.namespace(), service.name());
    backend.name.clone_from(&name);
    backend.services = vec![TcpRouteService { name: connections::backend(planner, service, port)?, weight: 0 }];

    // Another route of the Gateway may have added the backend.
    let backends = planner.policies.backends.entry(source.to_owned()).or_default();
    if backends.iter().any(|backend| backend.name == name) {
        return Ok(Some(name));
    }

    let unsupported = Fault::with("UnsupportedValue");
    if stored_bytes(backends) + stored_bytes(&backend) > BYTES_MAX {
        return Err(unsupported(format!("the CA certificates of a Gateway's backends may take {BYTES_MAX} bytes")));
    }
    planner.entries.add_protocol(&name, protocol, source).map_err(unsupported)?;
    backends.push(backend);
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
    fn choose(&mut self, service: &Service, port: u16, source: &str) -> Option<Result<TlsBackend, Fault>> {
        // The name and the fields of the oldest policy for each port name. `None` stands for the whole Service.
        let mut winners = BTreeMap::<Option<&str>, (&str, &Result<TlsBackend, Fault>)>::new();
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

    pub(super) fn of_gateway(&self, source: &str) -> Vec<TlsBackend> {
        self.backends.get(source).cloned().unwrap_or_default()
    }

    pub(super) fn updates(&self, gateways: &[PlannedGateway], results: &WriteResults<'_>) -> Vec<Update> {
        self.all.iter().map(|policy| policy.update(gateways, results)).collect()
    }
}

/// Checks the fields as the servers will, so that a fault in them does not stop the other routes of a Gateway.
fn fields(spec: &BackendTlsPolicySpec, pem: Result<String, Fault>) -> Result<TlsBackend, Fault> {
    if !spec.options.is_empty() {
        return Err(Fault::new("Invalid", "options is not supported: remove it"));
    }
    let validation = &spec.validation;
    if !validation.well_known_ca_certificates.is_empty() {
        return Err(Fault::new("Invalid", "wellKnownCACertificates is not supported: use caCertificateRefs"));
    }

    let names = validation.subject_alt_names.iter();
    let names = names.map(|name| if name.kind == SubjectAltNameType::Uri { &name.uri } else { &name.hostname });
    let backend = TlsBackend {
        name: "requests".to_owned(),
        services: vec![TcpRouteService { name: "connections".to_owned(), weight: 0 }],
        sni: validation.hostname.clone().unwrap_or_default(),
        ca_certificates: pem?,
        subject_alt_names: names.map(|name| name.clone().unwrap_or_default()).collect(),
        insecure_skip_verify: false,
    };

    check_gateway(|gateway| gateway.tls_backends.push(backend.clone())).map_err(Fault::with("Invalid"))?;
    Ok(backend)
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
