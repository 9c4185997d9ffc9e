//! The body of `PUT /v1/agent/service/register` and the `service` block of files.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{CheckBody, Registration, ServiceRegistration, listeners, sidecar};
use crate::catalog::{
    Locality, Meta, Node, Proxy, Service, ServiceAddress, ServiceKind, ServicePort, Weights, settle_ports,
};
use crate::faults::Faults;
use crate::health::Check;
use crate::names::{NodeName, ServiceId, ServiceName, namespace};
use crate::secret::Secret;

/// A service definition in a request body or a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceDefinition {
    pub kind: ServiceKind,
    /// The id of the service instance. Empty means the service name.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the service.
    pub name: ServiceName,
    /// The tags of the service instance.
    pub tags: Vec<String>,
    #[cfg_attr(feature = "schema", schemars(extend("maxProperties" = 64)))]
    pub meta: Meta,
    /// The port of the instance.
    pub port: u16,
    /// The named ports of an instance that has several.
    pub ports: Vec<ServicePort>,
    /// The address of the instance; empty for that of the node.
    pub address: String,
    /// The Unix socket of the instance, instead of an address and a port.
    pub socket_path: String,
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    pub weights: Option<Weights>,
    /// Lets writes to the catalog change the tags.
    pub enable_tag_override: bool,
    pub check: Option<CheckBody>,
    pub checks: Vec<CheckBody>,
    pub proxy: Option<Proxy>,
    pub connect: Option<ConnectBody>,
    /// The ACL token with which the agent registers this service. It is not stored in the catalog.
    #[serde(skip_serializing)]
    pub token: Secret,
    pub namespace: String,
    pub partition: String,
    pub locality: Option<Locality>,
}

/// The settings for the mesh: `Connect` of a service definition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectBody {
    /// Whether the application speaks the mesh's TLS itself.
    pub native: bool,
    /// The sidecar proxy to register with the service. `{}` gives one with the defaults.
    pub sidecar_service: Option<Box<ServiceDefinition>>,
}

impl ServiceDefinition {
    /// The id of the service instance: the given one, else the service name.
    #[must_use]
    pub fn service_id(&self) -> ServiceId {
        namespace::join(self.own_namespace(), self.local_id().as_str()).into()
    }

    /// The name of the service with its namespace.
    #[must_use]
    pub fn full_name(&self) -> String {
        namespace::qualify(self.own_namespace(), self.name.as_str())
    }

    pub(super) fn local_id(&self) -> ServiceId {
        if self.id.is_empty() { self.name.as_str().into() } else { (&self.id).into() }
    }

    /// Builds the registration of this service on `node`: the instance, its checks, and its sidecar proxy with
    /// defaults. Sidecars without a port get one from the inclusive range `ports`. With `replace_checks`, existing
    /// checks that the definition does not contain are removed.
    ///
    /// # Errors
    /// All faults of the definition, with Consul's texts.
    pub fn into_registration(
        mut self,
        node: &Node,
        ports: (u16, u16),
        replace_checks: bool,
    ) -> Result<Registration, Faults> {
        let mut faults = Faults::default();
        if self.name.is_empty() {
            faults.say_at("name", "Missing service name");
            return Err(faults);
        }

        let namespace = self.take_namespace(&mut faults);
        settle_ports(&mut self.port, &mut self.ports, true, &mut faults);
        let sidecar = sidecar::take(&mut self, node, &mut faults);

        let mut builder = RegistrationBuilder {
            registration: Registration {
                node: node.clone(),
                skip_node_update: true,
                keep_status: true,
                ..Registration::default()
            },
            faults,
            namespace,
            application_ports: self.ports.clone(),
            sidecar_port_range: ports,
            replace_checks,
        };
        builder.add(self, None);
        if let Some((sidecar, parent)) = sidecar {
            builder.add(sidecar, Some(parent));
        }
        builder.finish()
    }

    /// Builds the checks in the fields `check` and `checks`, skipping empty ones. Default IDs are numbered if there are several.
    fn build_checks(&self, node: &NodeName, faults: &mut Faults) -> Vec<Check> {
        let one = self.check.iter().map(|body| ("check".to_owned(), body));
        let several = self.checks.iter().enumerate().map(|(position, body)| (format!("checks[{position}]"), body));
        let bodies: Vec<_> = one.chain(several).filter(|(_, body)| **body != CheckBody::default()).collect();

        let id = self.local_id();
        let mut checks = Vec::with_capacity(bodies.len());
        for (position, (place, body)) in bodies.iter().enumerate() {
            let fallback = match bodies.len() {
                1 => format!("service:{id}"),
                _ => format!("service:{id}:{}", position + 1),
            };

            if let Err(text) = body.validate() {
                faults.say_at(place, text);
            }
            let named = CheckBody { service_id: id.as_str().to_owned(), ..(*body).clone() };
            checks.push(named.into_check(node, &fallback, &format!("Service '{}' check", self.name)));
        }
        checks
    }

    /// Converts the definition into an instance of the catalog, and fills in the defaults.
    fn into_service(self) -> Service {
        let id = self.local_id();

        // An IP address is also the default for the LAN and WAN addresses of its family.
        let mut tagged_addresses = self.tagged_addresses;
        if let Ok(ip) = self.address.parse::<IpAddr>() {
            let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
            for reach in ["lan", "wan"] {
                tagged_addresses
                    .entry(format!("{reach}_{family}"))
                    .or_insert_with(|| ServiceAddress { address: self.address.clone(), port: self.port });
            }
        }

        let mut meta = self.meta;
        if let Some(locality) = self.locality {
            locality.write(&mut meta);
        }

        let mut proxy = self.proxy;
        if self.kind == ServiceKind::ConnectProxy
            && let Some(proxy) = &mut proxy
            && proxy.local_service_address.is_empty()
            && proxy.local_service_port > 0
        {
            "127.0.0.1".clone_into(&mut proxy.local_service_address);
        }

        Service {
            kind: self.kind,
            id,
            name: self.name,
            namespace: String::new(),
            tags: self.tags,
            meta,
            port: self.port,
            ports: self.ports,
            address: self.address,
            socket_path: self.socket_path,
            tagged_addresses,
            weights: self.weights.unwrap_or_default(),
            enable_tag_override: self.enable_tag_override,
            proxy: proxy.map(Box::new),
            native: self.connect.is_some_and(|connect| connect.native),
            sidecar_of: None,
        }
    }
}

/// Collects a service and its sidecar in one registration, with the faults of both.
struct RegistrationBuilder {
    registration: Registration,
    faults: Faults,
    namespace: String,
    application_ports: Vec<ServicePort>,
    sidecar_port_range: (u16, u16),
    replace_checks: bool,
}

impl RegistrationBuilder {
    /// Validates a definition, and adds its instance and its checks. A sidecar has the ID of its service as `parent`.
    fn add(&mut self, mut definition: ServiceDefinition, parent: Option<ServiceId>) {
        let is_sidecar = parent.is_some();

        let mut faults = Faults::default();
        if let Some(proxy) = &mut definition.proxy {
            proxy.move_to(&self.namespace, &mut faults);
        }
        definition.validate(is_sidecar, &mut faults);
        self.registration.checks.extend(definition.build_checks(&self.registration.node.name, &mut faults));
        self.faults.extend_from(if is_sidecar { "connect.sidecar_service" } else { "" }, faults);

        // A sidecar gets its missing ports when the registration is applied.
        let has_all_ports = definition.port != 0 && definition.ports.iter().all(|port| port.port != 0);
        let port_range = (is_sidecar && !has_all_ports).then_some(self.sidecar_port_range);

        let mut service = definition.into_service();
        service.sidecar_of = parent;
        service.move_to(&self.namespace, &mut self.faults);

        // The ports of a proxy that is registered alone are those of its own listeners.
        let application_ports: &[ServicePort] = if is_sidecar { &self.application_ports } else { &[] };

        // Consul has no check for address conflicts. Report them only if there are no other faults, so that those
        // keep exactly Consul's text.
        if self.faults.0.is_empty()
            && let Some(clash) = listeners::clash(&service, application_ports)
        {
            self.faults.list(clash.to_string());
        }
        self.registration.services.push(ServiceRegistration {
            service,
            replace_checks: self.replace_checks,
            port_range,
            cas: None,
        });
    }

    fn finish(mut self) -> Result<Registration, Faults> {
        self.faults.into_result()?;
        for check in &mut self.registration.checks {
            check.move_to(&self.namespace);
        }
        Ok(self.registration)
    }
}
