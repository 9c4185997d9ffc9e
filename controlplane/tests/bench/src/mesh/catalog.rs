//! The registrations, config entries and tokens of the simulated mesh. They are the same in each run.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::{Value, json};

const INSTANCES_PER_NODE: usize = 25;
const ENTRIES_PER_TRANSACTION: usize = 100;

#[derive(Clone, Copy)]
pub(super) struct Catalog {
    pub(super) services: usize,
    /// Of each service.
    pub(super) instances: usize,
    pub(super) is_transparent: bool,
    pub(super) allows_by_default: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Instance {
    pub(super) service: usize,
    number: usize,
    /// The position among all instances, which decides the node and the ports.
    position: usize,
}

pub(super) fn name(service: usize) -> String {
    format!("svc-{service}")
}

impl Catalog {
    pub(super) const fn sidecars(self) -> usize {
        self.services * self.instances
    }

    /// The instances of a service are on different nodes.
    pub(super) const fn instance(self, service: usize, number: usize) -> Instance {
        Instance { service, number, position: number * self.services + service }
    }

    /// An instance that a step adds; `serial` tells it from the other added ones.
    pub(super) const fn added_instance(self, service: usize, serial: usize) -> Instance {
        Instance { service, number: self.instances + serial, position: self.sidecars() + serial }
    }

    /// All instances, ordered by service.
    pub(super) fn all(self) -> impl Iterator<Item = Instance> {
        (0..self.sidecars()).map(move |place| self.instance(place / self.instances, place % self.instances))
    }

    /// The 5 to 10 services that a service calls.
    pub(super) fn upstreams(self, service: usize) -> Vec<usize> {
        let mut called = Vec::new();
        let mut hasher = DefaultHasher::new();
        while called.len() < (5 + service % 6).min(self.services - 1) {
            service.hash(&mut hasher);
            let other = hasher.finish() as usize % self.services;
            if other != service && !called.contains(&other) {
                called.push(other);
            }
        }
        called
    }

    /// One transaction for each node, with its instances, their sidecars and checks.
    pub(super) fn node_transactions(self) -> impl Iterator<Item = Value> {
        let at = move |position| self.instance(position % self.services, position / self.services);
        (0..self.sidecars()).step_by(INSTANCES_PER_NODE).map(move |first| {
            let node = at(first).node();
            let mut operations = vec![json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "127.0.0.2"}}})];
            for instance in (first..self.sidecars()).take(INSTANCES_PER_NODE).map(at) {
                for service in [instance.application(), self.sidecar(instance)] {
                    operations.push(json!({"Service": {"Verb": "set", "Node": node, "Service": service}}));
                }
                operations.push(json!({"Check": {"Verb": "set", "Check": instance.check("passing")}}));
            }
            operations.into()
        })
    }

    /// The transactions with the service-defaults and service-intentions of all services.
    pub(super) fn config_transactions(self) -> Vec<Value> {
        let mut callers = vec![Vec::new(); self.services];
        if !self.allows_by_default {
            for service in 0..self.services {
                for called in self.upstreams(service) {
                    callers[called].push(json!({"Name": name(service), "Action": "allow"}));
                }
            }
        }
        let mut operations = Vec::new();
        let mut set = |entry: Value| operations.push(json!({"Config": {"Verb": "set", "Entry": entry}}));
        for (service, sources) in callers.into_iter().enumerate() {
            set(json!({"Kind": "service-defaults", "Name": name(service), "Protocol": "http"}));
            if !sources.is_empty() {
                set(json!({"Kind": "service-intentions", "Name": name(service), "Sources": sources}));
            }
        }
        operations.chunks(ENTRIES_PER_TRANSACTION).map(Value::from).collect()
    }

    /// Each `serial` gives each sidecar another cluster for its application.
    pub(super) fn proxy_defaults(self, serial: usize) -> Value {
        json!({"Kind": "proxy-defaults", "Name": "global", "Mode": if self.is_transparent { "transparent" } else { "direct" },
            "Config": {"protocol": "http", "local_connect_timeout_ms": 5000 + serial}})
    }

    /// The body of `catalog/register` for the sidecar of an instance.
    pub(super) fn registration(self, instance: Instance) -> Value {
        let mut body = instance.health("passing");
        body["Service"] = self.sidecar(instance);
        body
    }

    fn sidecar(self, instance: Instance) -> Value {
        let slot = instance.position % INSTANCES_PER_NODE;
        let declared = if self.is_transparent { Vec::new() } else { self.upstreams(instance.service) };
        let upstream = |(called, port)| json!({"DestinationName": name(called), "LocalBindPort": port});
        let upstreams: Value = declared.into_iter().zip(9000 + 10 * slot..).map(upstream).collect();
        let service = name(instance.service);
        json!({"Kind": "connect-proxy", "ID": instance.sidecar_id(), "Service": format!("{service}-sidecar-proxy"),
            "Address": instance.address(), "Port": 20000 + slot,
            "Proxy": {"DestinationServiceName": service, "DestinationServiceID": instance.id(),
                "LocalServicePort": 8080, "Upstreams": upstreams}})
    }
}

impl Instance {
    pub(super) fn node(self) -> String {
        format!("node-{}", self.position / INSTANCES_PER_NODE)
    }

    pub(super) fn sidecar_id(self) -> String {
        format!("{}-sidecar-proxy", self.id())
    }

    /// The secret of the sidecar's token.
    pub(super) fn secret(self) -> String {
        format!("00000001-0000-4000-8000-{:012x}", self.position)
    }

    pub(super) fn token(self) -> Value {
        token(&name(self.service), &self.secret())
    }

    /// The body of `catalog/register` that sets the status of the sidecar's check.
    pub(super) fn health(self, status: &str) -> Value {
        json!({"Node": self.node(), "Address": "127.0.0.2", "SkipNodeUpdate": true, "Check": self.check(status)})
    }

    fn id(self) -> String {
        format!("{}-{}", name(self.service), self.number)
    }

    /// Nothing connects to this address.
    fn address(self) -> String {
        format!("127.{}.{}.{}", 10 + self.position / 62_500, self.position / 250 % 250, 1 + self.position % 250)
    }

    fn application(self) -> Value {
        json!({"ID": self.id(), "Service": name(self.service), "Address": self.address(), "Port": 8080})
    }

    fn check(self, status: &str) -> Value {
        let id = self.sidecar_id();
        json!({"Node": self.node(), "CheckID": id, "Name": "ready", "ServiceID": id, "Status": status})
    }
}

pub(super) fn token(service: &str, secret: &str) -> Value {
    json!({"SecretID": secret, "ServiceIdentities": [{"ServiceName": service}]})
}
