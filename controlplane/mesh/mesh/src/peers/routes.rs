//! The routes of an exported service as a peer gets them: its router, splitters and redirects in one flat list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_model::config_entry::{
    ConfigEntry, Kind, Route, ServiceDefaults, ServiceRouter, ServiceSplitter, Split, Sticky,
};
use weft_model::discovery_chain::{Entries, Overrides, Request, Target, compile};
use weft_model::peering::RoutedTarget;
use weft_model::{Datacenter, ServiceName};

use crate::defaults::Defaults;
use crate::gateway::hosts;
use crate::routing::{self, Routing};

/// The size limit of the routes of one service as JSON, in bytes.
const SIZE_MAX: usize = 64 << 10;

/// The largest number of targets of one service. Each one is a cluster in the proxies of the importer.
const TARGETS_MAX: usize = 64;

/// The limits of one route.
const MIRRORS_MAX: usize = 4;
pub(super) const RETRIES_MAX: u32 = 10;
const HEADERS_MAX: usize = 64;
const HEADER_BYTES_MAX: usize = 8192;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Routes {
    /// The target of TCP connections, for which only redirects count.
    pub(super) connections: RoutedTarget,
    /// The last route takes all requests.
    pub(super) requests: Vec<FlatRoute>,
    pub(super) has_consul_defaults: bool,
    /// Whether connections follow the splits of `requests`, which then has one route.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) splits_connections: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FlatRoute {
    /// Its destination names no service.
    pub(super) route: Route,
    /// Empty if the route answers by itself.
    pub(super) splits: Vec<Split>,
    pub(super) sticky: Option<Sticky>,
}

/// Whether a header value has one of Envoy's commands, which would tell the exporter about the caller's machine.
pub(super) fn has_command(value: &str) -> bool {
    value.replace("%%", "").contains('%')
}

impl Routes {
    /// Parses and validates the routes that a peer has sent. Any fault rejects all of them; "they" in the error means
    /// the routes.
    pub(super) fn decode(text: &str) -> Result<Self, String> {
        if text.len() > SIZE_MAX {
            return Err(format!("they have more than {} KiB", SIZE_MAX >> 10));
        }

        // Decoding drops unknown fields, so a round trip reveals them.
        let value: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let routes = weft_codec::json::from_value::<Self>(&value).map_err(|error| error.to_string())?;
        if weft_codec::json::to_value(&routes).ok() != Some(value) {
            return Err("they have fields that this version of weft does not know".to_owned());
        }

        let targets = routes.targets();
        if targets.len() > TARGETS_MAX {
            return Err(format!("they have more than {TARGETS_MAX} targets"));
        }
        let is_valid = |to: &RoutedTarget| {
            hosts::is_name(to.service.local()) && (to.subset.is_empty() || hosts::is_name(&to.subset))
        };
        if !targets.iter().all(is_valid) {
            return Err("the name of a target is not valid in a TLS server name".to_owned());
        }

        if routes.splits_connections && routes.requests.len() != 1 {
            return Err("they split connections by several routes".to_owned());
        }
        routes.requests.iter().try_for_each(FlatRoute::check)?;
        Ok(routes)
    }

    pub(super) fn encode(&self) -> String {
        weft_codec::json::to_string(self).unwrap_or_default()
    }

    /// The routes that send all calls to one target.
    pub(super) fn to(target: RoutedTarget) -> Self {
        let service = target.service.to_string();
        let service_subset = target.subset.clone();
        let splits = vec![Split { weight: 100.0, service, service_subset, ..Split::default() }];
        Self {
            connections: target,
            requests: vec![FlatRoute { splits, ..FlatRoute::default() }],
            has_consul_defaults: false,
            splits_connections: false,
        }
    }

    pub(super) fn targets(&self) -> BTreeSet<RoutedTarget> {
        let splits = self.requests.iter().flat_map(|flat| &flat.splits).map(|to| (&to.service, &to.service_subset));
        let mirrors = self.requests.iter().flat_map(|flat| &flat.route.destination).flat_map(|to| &to.mirror);
        let named = splits.chain(mirrors.map(|to| (&to.service, &to.service_subset)));
        let targets = named.map(|(service, subset)| RoutedTarget { service: service.into(), subset: subset.clone() });
        targets.chain([self.connections.clone()]).collect()
    }

    /// Compiles a peer's HTTP routes by rewriting them as a `service-router` and splitters, so that they pass the same
    /// validation and compiler as local config entries. The targets of the result have only a service and a subset.
    pub(super) fn compile(&self, service: &ServiceName, protocol: &str) -> Result<Routing, String> {
        let mut entries = FlatEntries { protocol, entries: BTreeMap::new(), targets: BTreeMap::new() };
        let (last, others) = self.requests.split_last().ok_or("they have no default route")?;
        entries.add_splitter(service.as_str(), last)?;

        // Each other route that forwards gets a splitter with a generated name.
        let mut routes = Vec::new();
        for (position, flat) in others.iter().enumerate() {
            let mut route = Route { name: String::new(), ..flat.route.clone() };
            if route.redirect.is_none() && route.respond.is_none() {
                let to = route.destination.get_or_insert_default();
                to.service = format!("{service}/{position}");
                entries.add_splitter(&to.service, flat)?;
                for mirror in &mut to.mirror {
                    // The number tells repeated targets of one splitter apart. A mirror is in no splitter, so 0 will
                    // do.
                    mirror.service = entries.name(0, &mirror.service, &std::mem::take(&mut mirror.service_subset));
                }
            }
            routes.push(route);
        }
        if !routes.is_empty() {
            entries.add(ServiceRouter { name: service.to_string(), routes, ..ServiceRouter::default() }.into())?;
        }

        // Compile these entries, and replace the generated names by the real targets.
        let service = service.to_string();
        let datacenter = Datacenter::default();
        let request = Request { service, datacenter, trust_domain: String::new(), overrides: Overrides::default() };
        let defaults = if self.has_consul_defaults { Defaults::Consul } else { Defaults::Weft };
        let routing = routing::compile(&compile(&entries, &request)?, defaults, &mut Vec::new());
        Ok(routing.with_targets(|named| entries.targets.get(named.service.as_str()).unwrap_or(named).clone()))
    }
}

impl FlatRoute {
    /// Rejects a peer's route that would read the caller's data with an Envoy command operator (`%...%`), multiply its
    /// requests, or make Envoy reject a shared route table.
    fn check(&self) -> Result<(), String> {
        let to = self.route.destination.as_ref();
        if to.is_some_and(|to| to.mirror.len() > MIRRORS_MAX || to.num_retries > RETRIES_MAX) {
            return Err(format!("a route has more than {MIRRORS_MAX} mirrors or {RETRIES_MAX} retries"));
        }

        let route_edits = to.into_iter().flat_map(|to| [&to.request_headers, &to.response_headers]);
        let edits =
            route_edits.chain(self.splits.iter().flat_map(|to| [&to.request_headers, &to.response_headers])).flatten();
        let reply_headers = self.route.respond.iter().map(|reply| &reply.headers);
        let reply_headers = reply_headers.chain(self.route.redirect.iter().map(|reply| &reply.headers));

        for headers in edits.flat_map(|edits| [&edits.add, &edits.set]).chain(reply_headers) {
            if headers.len() > HEADERS_MAX
                || headers.iter().any(|(name, value)| name.len() + value.len() > HEADER_BYTES_MAX)
            {
                return Err(format!(
                    "a route sets more than {HEADERS_MAX} headers, or one above {HEADER_BYTES_MAX} bytes"
                ));
            }
            if headers.values().any(|value| has_command(value)) {
                return Err("a header has a command".to_owned());
            }
        }
        Ok(())
    }
}

/// Flat routes as config entries: a router, and a splitter for each of its routes.
struct FlatEntries<'a> {
    protocol: &'a str,
    entries: BTreeMap<(Kind, String), Arc<ConfigEntry>>,
    /// The targets by the names that they have in the entries.
    targets: BTreeMap<String, Target>,
}

impl FlatEntries<'_> {
    fn add(&mut self, entry: ConfigEntry) -> Result<(), String> {
        entry.validate().map_err(|faults| faults.to_string())?;
        self.entries.insert((entry.kind(), entry.name().to_owned()), Arc::new(entry));
        Ok(())
    }

    fn add_splitter(&mut self, name: &str, flat: &FlatRoute) -> Result<(), String> {
        let mut splits = Vec::new();
        let mut counts = BTreeMap::new();
        for split in &flat.splits {
            let count = counts.entry((&split.service, &split.service_subset)).or_default();
            *count += 1;
            let service = self.name(*count, &split.service, &split.service_subset);
            splits.push(Split { service, service_subset: String::new(), ..split.clone() });
        }
        let name = name.to_owned();
        let sticky = flat.sticky.clone();
        self.add(ServiceSplitter { name, splits, sticky, ..ServiceSplitter::default() }.into())
    }

    /// A name without entries for a target. A splitter can have each name once, so `count` tells repetitions apart.
    fn name(&mut self, count: usize, service: &str, subset: &str) -> String {
        let name = format!("{count}/{subset}/{service}");
        let target = Target { service: service.into(), subset: subset.to_owned(), ..Target::default() };
        self.targets.insert(name.clone(), target);
        name
    }
}

impl Entries for FlatEntries<'_> {
    fn entry(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        if kind == Kind::ServiceDefaults {
            let defaults = ServiceDefaults { protocol: self.protocol.to_owned(), ..ServiceDefaults::default() };
            return Some(Arc::new(defaults.into()));
        }
        self.entries.get(&(kind, name.to_owned())).cloned()
    }
}
