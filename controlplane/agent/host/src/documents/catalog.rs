//! A registration in the catalog as Consul writes it, in requests and in snapshots.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use weft_mesh::restrictions;
use weft_model::catalog::{
    Locality, Meta, Node, Proxy, Service, ServiceAddress, ServiceKind, ServicePort, Weights, is_same_setting,
    settle_ports,
};
use weft_model::decode::DefaultPartition;
use weft_model::faults::Faults;
use weft_model::feature::SPELLINGS;
use weft_model::health::{Check, CheckDefinition, CheckStatus};
use weft_model::registration::{ConnectBody, Registration, ServiceDefinition, ServiceRegistration};
use weft_model::{Datacenter, NodeName, ServiceName};
use weft_state::State;

/// Why a registration is refused.
#[derive(Debug, thiserror::Error)]
pub enum Invalid {
    #[error("{0}")]
    Field(String),
    /// A part exceeds a limit of size.
    #[error("{0}")]
    Oversized(Faults),
}

impl Invalid {
    fn field(reason: impl Into<String>) -> Self {
        Self::Field(reason.into())
    }
}

/// The body of `PUT /v1/catalog/register`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(extend("required" = ["Node"])))]
#[serde(rename_all = "PascalCase", default)]
pub struct RegisterRequest {
    /// The UUID of the node, if it has one.
    #[serde(rename = "ID")]
    id: String,
    /// The name of the node.
    #[cfg_attr(feature = "schema", schemars(extend("minLength" = 1)))]
    node: String,
    /// The address of the node.
    address: String,
    tagged_addresses: BTreeMap<String, String>,
    node_meta: Meta,
    /// The name of the datacenter.
    pub datacenter: String,
    pub service: Option<ServiceBody>,
    check: Option<HealthCheck>,
    checks: Vec<HealthCheck>,
    /// Leaves an existing node as it is.
    skip_node_update: bool,
    locality: Option<Locality>,
    /// Ignored.
    _peer_name: String,
    /// Ignored.
    _write_request: Option<Value>,
    pub namespace: String,
    _partition: DefaultPartition,
}

/// A service instance in a registration or transaction. Accepts all fields of a response, so that clients can send an
/// instance back.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CatalogServiceRequest"))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceBody {
    kind: ServiceKind,
    /// The ID of the instance, which is unique on its node.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the service.
    pub service: ServiceName,
    /// The tags of the service instance.
    tags: Vec<String>,
    /// The address of the instance; empty for that of the node.
    address: String,
    tagged_addresses: BTreeMap<String, ServiceAddress>,
    #[cfg_attr(feature = "schema", schemars(extend("maxProperties" = 64)))]
    meta: Meta,
    /// The port of the instance.
    port: u16,
    /// The named ports of an instance that has several.
    ports: Vec<ServicePort>,
    /// The Unix socket of the instance, instead of an address and a port.
    socket_path: String,
    weights: Option<Weights>,
    /// Lets writes to the catalog change the tags.
    enable_tag_override: bool,
    proxy: Option<Proxy>,
    connect: ConnectRequest,
    pub namespace: String,
    partition: String,
    /// Ignored.
    _content_hash: String,
    /// Ignored.
    _datacenter: String,
    locality: Option<Locality>,
    /// Ignored.
    _peer_name: String,
    /// Ignored.
    _create_index: u64,
    /// The `ModifyIndex` that `cas` operations of transactions compare with the stored one.
    pub modify_index: u64,
}

/// How a service instance joins the mesh.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
struct ConnectRequest {
    /// Whether the application speaks the mesh's TLS itself.
    native: bool,
}

/// A check in a registration or transaction.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CatalogCheckRequest"))]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthCheck {
    /// The node of the check. Only transactions use this field; a registration has one node for all its checks.
    pub node: String,
    #[serde(rename = "CheckID")]
    check_id: String,
    /// The name of the check.
    name: String,
    /// `passing`, `warning` or `critical`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["", "passing", "warning", "critical"])))]
    status: String,
    /// A note for people.
    notes: String,
    /// The text of the check's last result.
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    /// Ignored.
    _service_name: String,
    /// Ignored.
    _service_tags: Vec<String>,
    /// The kind of check, such as `http` or `ttl`.
    #[serde(rename = "Type")]
    kind: String,
    definition: CheckDefinition,
    /// Ignored.
    _exposed_port: u32,
    /// Ignored.
    _peer_name: String,
    pub namespace: String,
    _partition: DefaultPartition,
    /// Ignored.
    _create_index: u64,
    /// The `ModifyIndex` that `cas` operations of transactions compare with the stored one.
    pub modify_index: u64,
}

impl RegisterRequest {
    /// Validates the body of a catalog registration, and converts it.
    pub fn into_registration(mut self, datacenter: Datacenter) -> Result<Registration, Invalid> {
        if self.node.is_empty() {
            return Err(Invalid::field("Must provide node"));
        }
        if self.address.is_empty() && !self.skip_node_update {
            return Err(Invalid::field("Must provide address if SkipNodeUpdate is not set"));
        }
        check_node_id(&self.id)?;

        let name = NodeName::from(&self.node);
        // A service without a namespace inherits that of the request, and a check that of the service.
        if let Some(service) = self.service.as_mut().filter(|service| service.namespace.is_empty()) {
            service.namespace.clone_from(&self.namespace);
        }
        let check_namespace = self.service.as_ref().map_or(self.namespace, |service| service.namespace.clone());
        let checks = self.check.into_iter().chain(self.checks).map(|check| {
            if check.namespace.is_empty() { HealthCheck { namespace: check_namespace.clone(), ..check } } else { check }
        });

        let mut meta = self.node_meta;
        if let Some(locality) = self.locality {
            locality.write(&mut meta);
        }

        Ok(Registration {
            checks: checks.map(|check| check.into_check(&name)).collect::<Result<_, _>>()?,
            node: Node {
                id: self.id,
                name,
                address: self.address,
                datacenter,
                tagged_addresses: self.tagged_addresses,
                meta,
            },
            skip_node_update: self.skip_node_update,
            services: self.service.map(ServiceBody::into_service).transpose()?.into_iter().collect(),
            keep_status: false,
        })
    }
}

/// Validates a node ID; an empty one is allowed.
pub fn check_node_id(id: &str) -> Result<(), Invalid> {
    if id.is_empty() {
        return Ok(());
    }
    if id.len() != 36 {
        return Err(Invalid::field("Bad node ID: uuid string is wrong length"));
    }
    match uuid::Uuid::try_parse(id) {
        Ok(_) => Ok(()),
        Err(_) => Err(Invalid::field("Bad node ID: uuid is improperly formatted")),
    }
}

impl ServiceBody {
    /// Marks the upstreams that have no `DestinationType` in the request, where this instance is at `path`. Consul's agents
    /// fill that field in, and its catalog does not.
    pub fn keep_untyped(&mut self, state: &State, request: &Value, path: &[&str]) {
        fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
            object.as_object()?.iter().rev().find(|(key, _)| is_same_setting(key, name)).map(|(_, value)| value)
        }
        if state.level() < SPELLINGS {
            return;
        }
        let written = path.iter().chain(&["Proxy", "Upstreams"]).try_fold(request, |value, name| field(value, name));
        let upstreams = self.proxy.iter_mut().flat_map(|proxy| &mut proxy.upstreams);
        for (upstream, written) in upstreams.zip(written.and_then(Value::as_array).into_iter().flatten()) {
            upstream.untyped = field(written, "DestinationType").and_then(Value::as_str).is_none_or(str::is_empty);
        }
    }

    /// Converts only the ID and name of the service, for operations that need no other fields.
    pub fn named(self) -> Service {
        let id = if self.id.is_empty() { self.service.as_str().into() } else { self.id.into() };
        let mut service = Service { id, name: self.service, ..Service::default() };
        service.move_to(&self.namespace, &mut Faults::default());
        service
    }

    /// Validates the service of a catalog registration, and converts it. Its ID defaults to its name.
    pub fn into_service(mut self) -> Result<ServiceRegistration, Invalid> {
        if self.service.is_empty() {
            return Err(Invalid::field("Must provide service name"));
        }
        if let Some(proxy) = &self.proxy {
            restrictions::check_proxy_size(proxy).map_err(Invalid::Oversized)?;
        }
        let mut faults = Faults::default();
        settle_ports(&mut self.port, &mut self.ports, true, &mut faults);
        faults.into_result().map_err(|faults| Invalid::field(faults.to_string()))?;
        self.validate()?;

        let weights = self.weights().unwrap_or_default();
        let mut meta = self.meta;
        if let Some(locality) = self.locality {
            locality.write(&mut meta);
        }
        let mut service = Service {
            namespace: String::new(),
            kind: self.kind,
            id: if self.id.is_empty() { self.service.as_str().into() } else { self.id.into() },
            name: self.service,
            tags: self.tags,
            meta,
            port: self.port,
            ports: self.ports,
            address: self.address,
            socket_path: self.socket_path,
            tagged_addresses: self.tagged_addresses,
            weights,
            enable_tag_override: self.enable_tag_override,
            proxy: self.proxy.map(Box::new),
            native: self.connect.native,
            sidecar_of: None,
        };

        // `validate` has reported the faults of these steps.
        if let Some(proxy) = &mut service.proxy {
            proxy.move_to(&self.namespace, &mut Faults::default());
        }
        service.move_to(&self.namespace, &mut Faults::default());

        restrictions::check_proxy(&service).map_err(|faults| Invalid::field(faults.to_string()))?;
        Ok(ServiceRegistration { service, ..ServiceRegistration::default() })
    }

    /// The weights of the instance. Two zeros count as absent, because some clients cannot omit the weights.
    fn weights(&self) -> Option<Weights> {
        self.weights.filter(|weights| (weights.passing, weights.warning) != (0, 0))
    }

    /// Validates the service by the same rules as a registration with an agent.
    fn validate(&self) -> Result<(), Invalid> {
        let definition = ServiceDefinition {
            kind: self.kind,
            id: self.id.clone(),
            name: self.service.clone(),
            meta: self.meta.clone(),
            port: self.port,
            address: self.address.clone(),
            socket_path: self.socket_path.clone(),
            weights: self.weights(),
            proxy: self.proxy.clone(),
            connect: Some(ConnectBody { native: self.connect.native, sidecar_service: None }),
            namespace: self.namespace.clone(),
            partition: self.partition.clone(),
            ..ServiceDefinition::default()
        };
        let outcome = definition.into_registration(&Node::default(), (0, 0), false);
        outcome.map(drop).map_err(|faults| Invalid::field(faults.to_string()))
    }
}

impl HealthCheck {
    /// Converts the document to a check on `node`. Its status defaults to critical, and its ID to its name.
    pub fn into_check(self, node: &NodeName) -> Result<Check, Invalid> {
        let status = match self.status.as_str() {
            "" => CheckStatus::Critical,
            text => CheckStatus::parse(text).ok_or_else(|| Invalid::field("Bad check status"))?,
        };

        let id = if self.check_id.is_empty() { &self.name } else { &self.check_id };
        if id.is_empty() {
            return Err(Invalid::field("Must provide a check ID or a check name"));
        }

        let mut check = Check {
            node: node.clone(),
            id: id.into(),
            kind: if self.kind.is_empty() { kind_of(&self.definition).to_owned() } else { self.kind },
            name: self.name,
            status,
            notes: self.notes,
            output: self.output,
            service_id: self.service_id.into(),
            service_name: ServiceName::default(),
            service_tags: Vec::new(),
            definition_public: self.definition != CheckDefinition::default(),
            definition: self.definition.into(),
        };
        check.move_to(&self.namespace);
        Ok(check)
    }
}

fn kind_of(definition: &CheckDefinition) -> &'static str {
    let kinds =
        [(&definition.http, "http"), (&definition.tcp, "tcp"), (&definition.udp, "udp"), (&definition.grpc, "grpc")];
    kinds.iter().find(|(target, _)| !target.is_empty()).map_or("", |(_, kind)| kind)
}
