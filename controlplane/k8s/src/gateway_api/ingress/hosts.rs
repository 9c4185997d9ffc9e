//! Which namespace serves each host of an IngressClass.
//!
//! The oldest Ingress gets a free host. An empty config entry then records its namespace, because otherwise an even older
//! Ingress of another namespace could take the host by an edit.

use std::collections::BTreeMap;

use serde_json::json;
use weft_model::config_entry::Kind;

use super::paths::Translated;
use crate::config::entries::Entries;
use crate::gateway_api::hostnames::covers;
use crate::kubernetes::Key;
use crate::names;

/// The most hosts of a class. One transaction writes the three entries of each host with TLS.
pub(super) const HOSTS_MAX: usize = 150;

/// The hosts by their names. The empty name stands for all other hosts.
pub(super) type Hosts<'a> = BTreeMap<&'a str, Host<'a>>;

pub(super) struct Host<'a> {
    namespace: &'a str,
    /// The positions of the Ingresses that serve the host, from the oldest to the newest.
    pub(super) ingresses: Vec<usize>,
}

/// Assigns the hosts of Ingresses, which are sorted by age. `faults` gets the reasons why each one lacks some of its hosts.
/// `prefix` begins the names of the class's entries.
pub(super) fn assign<'a>(
    entries: &mut Entries<'_>,
    prefix: &str,
    all: &[Translated<'a>],
    faults: &mut [Vec<String>],
) -> Hosts<'a> {
    let record = |host: &str| format!("{prefix}_host-{}", names::digest(host, 24));
    let source = |namespace: &str| format!("the Ingresses of {namespace}");

    let mut claims = Vec::new();
    for (position, translated) in all.iter().enumerate() {
        let namespace = translated.ingress.namespace();
        for host in translated.ingress.hosts() {
            let is_new = !entries.is_written_by(Some(&(Kind::ServiceDefaults, record(host))), &source(namespace));
            claims.push((is_new, position, namespace, host));
        }
    }
    claims.sort_unstable();

    let mut hosts = Hosts::new();
    for (is_new, position, namespace, name) in claims {
        match check(&hosts, namespace, name, is_new) {
            Ok(()) => hosts.entry(name).or_insert(Host { namespace, ingresses: Vec::new() }).ingresses.push(position),
            Err(why) => faults[position].push(format!("the host {name:?} is not served: {why}")),
        }
    }

    for (name, host) in &hosts {
        let fields = json!({"Meta": {weft_policy::lint::IGNORE_META: "unknown-service"}});
        // Without its record, a host belongs to the oldest Ingress.
        let _ = entries.add(Kind::ServiceDefaults, &record(name), &source(host.namespace), fields);
    }
    hosts
}

fn check(hosts: &Hosts<'_>, namespace: &str, name: &str, is_new: bool) -> Result<(), String> {
    let wildcard = format!("*.{}", name.split_once('.').unwrap_or_default().1);
    let owner = hosts.get(name).or(if is_new { hosts.get(wildcard.as_str()) } else { None });
    if let Some(owner) = owner.filter(|owner| owner.namespace != namespace) {
        return Err(format!("it belongs to the namespace {}", owner.namespace));
    }
    if hosts.len() >= HOSTS_MAX && !hosts.contains_key(name) {
        return Err(format!("an IngressClass can have {HOSTS_MAX} hosts"));
    }
    Ok(())
}

impl Host<'_> {
    /// The Secret that the oldest Ingress with TLS for this host names. Its name may be empty.
    pub(super) fn secret(&self, name: &str, all: &[Translated<'_>]) -> Option<Key> {
        let mut sections = self.ingresses.iter().flat_map(|position| &all[*position].ingress.spec.tls);
        let section = sections
            .find(|tls| name.is_empty() || tls.hosts.is_empty() || tls.hosts.iter().any(|host| covers(host, name)))?;
        Some(Key::new(self.namespace, &section.secret_name))
    }
}
