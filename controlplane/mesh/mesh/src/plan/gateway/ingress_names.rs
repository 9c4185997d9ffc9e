//! The DNS names of the services behind an ingress gateway, in all forms of Consul Enterprise: as hosts of routes, and in
//! the gateway's certificate.

use std::collections::BTreeSet;

use weft_model::names::namespace::{self, DEFAULT};
use weft_names::patterns;

use super::edge::Edge;
use crate::routing::{Criteria, HeaderCriterion, Matcher};
use crate::text::Text;

pub(super) struct DnsNames {
    datacenter: String,
    /// The datacenters of the federation, with this one.
    datacenters: BTreeSet<String>,
    domains: BTreeSet<String>,
}

impl DnsNames {
    pub(super) fn of(edge: &Edge<'_>) -> Self {
        let scope = edge.mesh.scope();
        let datacenter = scope.datacenter.as_str().to_ascii_lowercase();
        let others = edge.view.datacenters();
        let datacenters = others.keys().map(|name| name.as_str().to_ascii_lowercase()).chain([datacenter.clone()]);
        let domains = scope.dns_domains.iter().map(String::as_str).chain(["consul"]).map(str::to_ascii_lowercase);
        Self { datacenters: datacenters.collect(), domains: domains.collect(), datacenter }
    }

    /// The hosts that reach a service.
    pub(super) fn hosts(&self, service: &str) -> Vec<String> {
        let (namespace, local) = namespace::split(service);

        let mut suffixes = Vec::new();
        if namespace == DEFAULT {
            suffixes.push("*".to_owned());
        } else {
            let dc = &self.datacenter;
            let partition = "default.ap.";
            let before =
                ["", &format!("{dc}.dc."), partition, &format!("{partition}{dc}.dc."), &format!("{dc}.dc.{partition}")];
            suffixes.extend(before.map(|before| format!("{before}{namespace}.ns.*")));

            // A namespace with the name of a datacenter or domain must not take the hosts of `default`.
            let begins_domain = self.domains.iter().any(|domain| domain.split('.').next() == Some(namespace));
            if begins_domain || self.datacenters.contains(namespace) {
                suffixes.extend(self.domains.iter().map(|domain| format!("{namespace}.{dc}.{domain}")))
            } else {
                suffixes.push(format!("{namespace}.*"))
            }
        }

        suffixes.iter().map(|end| format!("{}.ingress.{end}", local.to_ascii_lowercase())).collect()
    }

    /// The requests whose host names another namespace than `default`, whether that exists or not. A wildcard cannot leave
    /// them out, because it stands for any number of labels.
    pub(super) fn outside_default(&self) -> Criteria {
        let any = |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(|name| patterns::literal(name))).join("|");
        let datacenters = any(&self.datacenters);
        let domains = any(&self.domains);
        let in_domain = format!(r"\.(?:{domains})\.?(?::.*)?");
        let host = |rest: String, invert| HeaderCriterion {
            name: ":authority".to_owned(),
            matcher: Matcher::Text(Text::regex(format!(r"(?i:[^.]+\.ingress(?:{rest}))"))),
            invert,
        };
        let has_place = format!(r"\..+{in_domain}|\..+\.ns\..+");
        let marked = r"(?:\.default\.(?:ns|ap)|\.[^.]+\.dc)*";
        let is_default = format!(r"{marked}(?:(?:\.default)?(?:\.(?:{datacenters}))?{in_domain}|\.default\.ns\..+)");
        Criteria { headers: vec![host(has_place, false), host(is_default, true)], ..Criteria::any() }
    }

    /// The names in the certificate of a listener with services in these namespaces.
    pub(super) fn certified(&self, namespaces: &BTreeSet<&str>) -> Vec<String> {
        let dc = &self.datacenter;
        let mut places = vec![String::new(), format!("{dc}.")];
        for namespace in namespaces.iter().filter(|namespace| **namespace != DEFAULT) {
            places.extend([
                format!("{namespace}."),
                format!("{namespace}.{dc}."),
                format!("{namespace}.ns."),
                format!("{namespace}.ns.{dc}.dc."),
                format!("{namespace}.ns.default.ap.{dc}.dc."),
            ]);
        }
        let names = |domain| places.iter().map(move |place| format!("*.ingress.{place}{domain}"));
        self.domains.iter().flat_map(names).collect()
    }
}
