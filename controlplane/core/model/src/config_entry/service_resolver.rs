//! `service-resolver`: the subsets, redirect, failover and load balancing of a service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Entry;
use super::backends::{self, Backend, VirtualPort};
use super::load_balancer::LoadBalancer;
use super::shared::{is_default, validate_name, validate_partition};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{BACKENDS, ENTRY_ADDITIONS, LINKED_CLUSTERS};
use crate::filter;
use crate::string_enum::string_enum;
use crate::time::{GoDuration, Timeout};

/// The `service-resolver` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceResolver {
    /// The name of the service.
    pub name: String,
    /// The subset for the calls that name none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub default_subset: String,
    /// The subsets of the instances, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subsets: BTreeMap<String, Subset>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<Redirect>,
    /// The failover of each subset of the service. The key `*` applies to subsets without their own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failover: BTreeMap<String, ResolverFailover>,
    /// How long a connection to an instance may take; 5s by default.
    #[serde(skip_serializing_if = "is_default")]
    pub connect_timeout: GoDuration,
    /// The longest time of a request, including its retries; by default unlimited with the setting `allow_long_responses`
    /// and for `grpc`, else 15s.
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout: Timeout,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<LoadBalancer>,
    /// Whether proxies prefer the nearest instances. Part of Consul Enterprise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prioritize_by_locality: Option<PrioritizeByLocality>,
    /// The endpoints that get the calls in place of the service's own instances.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backends: Vec<Backend>,
    /// If not empty, the only open ports at the assigned virtual IPs of the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<VirtualPort>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// How proxies use the localities of instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PrioritizeByLocality {
    pub mode: LocalityMode,
}

string_enum! {
    /// Whether proxies prefer nearby instances.
    pub enum LocalityMode {
        /// All instances get requests, as they do if the mode is not set.
        None = "none",
        /// Instances in the proxy's zone get the requests, and then those in its region.
        Failover = "failover",
    }
}

/// A subset of a service's instances, selected by a filter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Subset {
    /// The filter expression that selects the instances; by default all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub filter: String,
    /// Leaves out the instances with a warning.
    #[serde(skip_serializing_if = "is_default")]
    pub only_passing: bool,
}

/// Sends all requests for a service to another target.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Redirect {
    /// The service that gets the calls; by default that of the entry.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// A subset of the service; by default its default subset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub partition: String,
    /// The datacenter of the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub datacenter: String,
    /// The cluster peer that exports the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
}

/// The targets that receive requests if a service has no healthy instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ResolverFailover {
    /// The service that gets the calls; by default that of the entry.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// A subset of the service; by default its default subset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The datacenters to try, in this order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<ResolverTarget>,
}

/// A failover target of a service. Targets are tried in the order of the list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ResolverTarget {
    /// The service that gets the calls; by default that of the entry.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// A subset of the service; by default its default subset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub partition: String,
    /// The datacenter of the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub datacenter: String,
    /// The cluster peer that exports the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
}

impl Entry for ServiceResolver {
    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        self.validate_subsets(faults);

        if let Some(redirect) = &self.redirect {
            self.validate_redirect(redirect, faults);
        }
        for (subset, failover) in &self.failover {
            if subset != "*" && !self.subsets.contains_key(subset) {
                faults.say_at("Failover", format!("Bad Failover[{subset:?}]: not a valid subset"));
            }
            failover.validate(&format!("Bad Failover[{subset:?}]"), faults);
        }

        if let Some(balancer) = &self.load_balancer {
            balancer.validate(faults);
        }
        if let Some(by_locality) = &self.prioritize_by_locality {
            by_locality.validate(faults);
        }

        backends::validate("Backends", &self.backends, faults);
        backends::validate_ports(&self.ports, faults);
        if !self.backends.is_empty()
            && (self.redirect.is_some() || !self.failover.is_empty() || !self.subsets.is_empty())
        {
            faults.add("Backends", "cannot be set with Redirect, Failover or Subsets");
        }
        if self.backends.iter().any(|backend| backend.start_at == Backend::ROUTER) {
            faults.add("Backends", "StartAt can be router only in Ports");
        }
    }

    fn level(&self) -> u32 {
        let has_standbys = self.all_backends().any(|backend| backend.standby);
        let levels =
            [(has_standbys, LINKED_CLUSTERS), (self.has_backends(), BACKENDS), (self.has_additions(), ENTRY_ADDITIONS)];
        levels.into_iter().find_map(|(applies, level)| applies.then_some(level)).unwrap_or(0)
    }

    fn has_additions(&self) -> bool {
        self.load_balancer.as_ref().is_some_and(LoadBalancer::has_additions) || self.prioritize_by_locality.is_some()
    }

    fn has_consul_forms(&self) -> bool {
        self.request_timeout.is_off()
    }

    fn destinations(&self) -> Vec<&str> {
        let mut services = Vec::new();
        if let Some(redirect) = &self.redirect {
            services.push(redirect.service.as_str());
        }
        for failover in self.failover.values() {
            services.extend(failover.targets.iter().map(|target| target.service.as_str()));
            services.push(failover.service.as_str());
        }

        services.extend(self.all_backends().map(|backend| backend.service.as_str()));
        services
    }
}

impl PrioritizeByLocality {
    pub(super) fn validate(&self, faults: &mut Faults) {
        if self.mode.is_unknown() {
            let message = format!("must be \"none\" or \"failover\", not {:?}", self.mode);
            faults.add("PrioritizeByLocality.Mode", message);
        }
    }
}

impl ServiceResolver {
    /// Whether the resolver has `Backends` or `Ports`, which can send calls to any address without mutual TLS.
    #[must_use]
    pub fn has_backends(&self) -> bool {
        !self.backends.is_empty() || !self.ports.is_empty()
    }

    fn all_backends(&self) -> impl Iterator<Item = &Backend> {
        self.backends.iter().chain(self.ports.iter().flat_map(|port| &port.backends))
    }

    /// Whether the service has this subset. An empty name means all instances and always exists.
    fn knows(&self, subset: &str) -> bool {
        subset.is_empty() || self.subsets.contains_key(subset)
    }

    /// Checks the name and the filter of each subset, and that the default subset exists.
    fn validate_subsets(&self, faults: &mut Faults) {
        for (subset, Subset { filter, .. }) in &self.subsets {
            let fits = subset.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
            if subset.is_empty() || subset.len() > 63 || !fits || subset.starts_with('-') || subset.ends_with('-') {
                faults.say_at("Subsets", format!(
                    "Subset {subset:?} is invalid: must be 1 to 63 lower case letters, digits or '-', and not begin or end with '-'"
                ));
            }
            if !filter.is_empty()
                && let Err(why) = filter::check_syntax(filter)
            {
                faults.say_at("Subsets", format!("Filter for subset {subset:?} is not a valid expression: {why}"));
            }
        }

        if !self.knows(&self.default_subset) {
            faults.say_at("DefaultSubset", format!("DefaultSubset {:?} is not a valid subset", self.default_subset));
        }
    }

    /// Checks that a redirect has a target, and no fields that contradict each other.
    fn validate_redirect(&self, redirect: &Redirect, faults: &mut Faults) {
        if *redirect == Redirect::default() {
            faults.say_at("Redirect", "Redirect is empty");
        }
        if !self.failover.is_empty() {
            faults.say_at("Redirect", "Redirect and Failover cannot both be set");
        }
        validate_partition("Redirect", &redirect.partition, faults);

        if redirect.service.is_empty() {
            let need_service = [
                ("ServiceSubset", &redirect.service_subset),
                ("Namespace", &redirect.namespace),
                ("Partition", &redirect.partition),
                ("Peer", &redirect.peer),
            ];
            for (field, value) in need_service {
                if !value.is_empty() {
                    faults.say_at("Redirect.Service", format!("Redirect.{field} defined without Redirect.Service"));
                }
            }
        }

        if !redirect.peer.is_empty() {
            let exclude_peer = [
                ("ServiceSubset", &redirect.service_subset),
                ("Partition", &redirect.partition),
                ("Datacenter", &redirect.datacenter),
            ];
            for (field, value) in exclude_peer {
                if !value.is_empty() {
                    faults.say_at("Redirect.Peer", format!("Redirect.Peer cannot be set with Redirect.{field}"));
                }
            }
        }

        if redirect.service == self.name && !self.knows(&redirect.service_subset) {
            faults.say_at(
                "Redirect.ServiceSubset",
                format!(
                    "Redirect.ServiceSubset {:?} is not a valid subset of {:?}",
                    redirect.service_subset, self.name
                ),
            );
        }
    }
}

impl ResolverFailover {
    fn validate(&self, place: &str, faults: &mut Faults) {
        let own = [&self.service, &self.service_subset, &self.namespace].iter().any(|field| !field.is_empty());
        let named = own || !self.datacenters.is_empty();
        if !named && self.targets.is_empty() {
            faults.say_at(
                "Failover",
                format!("{place}: one of Service, ServiceSubset, Namespace, Targets, or Datacenters is required"),
            );
        }
        if named && !self.targets.is_empty() {
            faults.say_at(
                "Failover",
                format!("{place}: Targets cannot be set with Datacenters, Service, ServiceSubset, or Namespace"),
            );
        }
        if self.datacenters.iter().any(String::is_empty) {
            faults.say_at("Failover", format!("{place}.Datacenters: found empty datacenter"));
        }
        for (position, target) in self.targets.iter().enumerate() {
            validate_partition(&format!("{place}.Targets[{position}]"), &target.partition, faults);
            let elsewhere = !target.service_subset.is_empty() || !target.datacenter.is_empty();
            if !target.peer.is_empty() && elsewhere {
                faults.say_at(
                    "Failover",
                    format!("{place}.Targets[{position}].Peer cannot be set with ServiceSubset or Datacenter"),
                );
            }
        }
    }
}
