//! Which namespace serves each host of an IngressClass.
//!
//! The oldest Ingress gets a free host. An empty config entry then records its namespace, because otherwise an even older
//! Ingress of another namespace could take the host by an edit.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use weft_model::config_entry::Kind;

use super::host_tls::{Clients, HostTls};
use super::paths::Translated;
use crate::config::entries::{Entries, EntryKey};
use crate::gateway_api::hostnames::covers;
use crate::kubernetes::Key;
use crate::kubernetes::api::Ingress;
use crate::names;

/// The most hosts of a class. One config entry lists the listeners of all hosts with TLS.
pub(super) const HOSTS_MAX: usize = 500;

/// The last fifth of a class's hosts is reserved for the namespaces that have fewer than this number.
const FEW_HOSTS: usize = 5;

/// The hosts by their names. The empty name stands for all other hosts.
pub(super) type Hosts<'a> = BTreeMap<&'a str, Host<'a>>;

/// The Ingresses of a class, from the oldest to the newest, and their hosts.
#[derive(Clone, Copy)]
pub(super) struct Class<'a> {
    pub(super) all: &'a [Translated<'a>],
    pub(super) hosts: &'a Hosts<'a>,
}

pub(super) struct Host<'a> {
    pub(super) namespace: &'a str,
    /// The positions of the Ingresses that serve the host, from the oldest to the newest.
    pub(super) ingresses: Vec<usize>,
    /// A host beyond the limit whose requests this one would get.
    pub(super) exposed: Option<&'a str>,
}

/// Counts hosts against a limit that no namespace can exhaust alone.
#[derive(Default)]
struct Quota<'a> {
    max: usize,
    total: usize,
    by_namespace: BTreeMap<&'a str, usize>,
}

/// Assigns the hosts of Ingresses, which are sorted by age. `faults` gets the reasons why each one lacks some of its hosts.
/// `prefix` begins the names of the class's entries.
pub(super) fn assign<'a>(
    entries: &mut Entries<'_>,
    prefix: &str,
    hosts_max: usize,
    all: &[Translated<'a>],
    faults: &mut [Vec<String>],
) -> Hosts<'a> {
    let mut claims = Vec::new();
    for (position, translated) in all.iter().enumerate() {
        let namespace = translated.ingress.namespace();
        for host in translated.ingress.hosts() {
            let is_new = !entries.is_written_by(Some(&record_key(prefix, host)), &source(namespace));
            claims.push((is_new, position, namespace, host));
        }
    }
    claims.sort_unstable();

    let mut hosts = Hosts::new();
    let mut quota = Quota { max: hosts_max, ..Quota::default() };
    let mut refused = Vec::new();
    for (is_new, position, namespace, name) in claims {
        if let Err(why) = check(&hosts, namespace, name, is_new) {
            faults[position].push(format!("the host {name:?} is not served: {why}"));
        } else if hosts.contains_key(name) || quota.take(namespace, is_new) {
            let host = hosts.entry(name).or_insert(Host { namespace, ingresses: Vec::new(), exposed: None });
            host.ingresses.push(position);
        } else {
            faults[position].push(format!(
                "the host {name:?} is not served: the IngressClass can have {hosts_max} hosts, and reserves a fifth for \
                 namespaces with fewer than {FEW_HOSTS}"
            ));
            refused.push((namespace, name));
        }
    }

    for (name, host) in &hosts {
        record(entries, prefix, &Key::new(host.namespace, name));
    }

    close_refused(&mut hosts, &refused);
    hosts
}

/// Adds the entry that records the namespace of a host.
pub(super) fn record(entries: &mut Entries<'_>, prefix: &str, host: &Key) {
    let (kind, name) = record_key(prefix, &host.name);
    let fields = json!({"Meta": {weft_policy::lint::IGNORE_META: "unknown-service"}});
    // Without its record, a host belongs to the oldest Ingress.
    let _ = entries.add(kind, &name, &source(&host.namespace), fields);
}

/// The hosts of Ingresses that the plan does not record for their namespaces.
pub(super) fn refused(entries: &Entries<'_>, prefix: &str, ingresses: &[Arc<Ingress>]) -> Vec<Key> {
    let mut refused = Vec::new();
    for ingress in ingresses {
        for host in ingress.hosts() {
            let recorded = entries.wanted.get(&record_key(prefix, host));
            if recorded.is_none_or(|entry| entry.source != source(ingress.namespace())) {
                refused.push(Key::new(ingress.namespace(), host));
            }
        }
    }
    refused
}

fn record_key(prefix: &str, host: &str) -> EntryKey {
    (Kind::ServiceDefaults, format!("{prefix}_host-{}", names::digest(host, 24)))
}

fn source(namespace: &str) -> String {
    format!("the Ingresses of {namespace}")
}

impl<'a> Quota<'a> {
    /// Counts a host if there is room for it. The reserve never displaces a host that is already served.
    fn take(&mut self, namespace: &'a str, is_new: bool) -> bool {
        let count = self.by_namespace.entry(namespace).or_default();
        let reserved = if is_new && *count >= FEW_HOSTS { self.max / 5 } else { 0 };
        if self.total + reserved >= self.max {
            return false;
        }

        *count += 1;
        self.total += 1;
        true
    }
}

fn check(hosts: &Hosts<'_>, namespace: &str, name: &str, is_new: bool) -> Result<(), String> {
    let wildcard = wildcard_of(name);
    let owner = hosts.get(name).or(if is_new { hosts.get(wildcard.as_str()) } else { None });
    if let Some(owner) = owner.filter(|owner| owner.namespace != namespace) {
        let remedy =
            if hosts.contains_key(name) { "use HTTPRoutes" } else { "remove that wildcard until this host is served" };
        return Err(format!("it belongs to the namespace {}: move the Ingress there, or {remedy}", owner.namespace));
    }
    Ok(())
}

/// Keeps the requests for refused hosts, given as namespace and name, away from the backends of wider hosts.
///
/// An error for a single host takes config entries too, so their number has a limit. Beyond it, the wider host is closed.
fn close_refused<'a>(hosts: &mut Hosts<'a>, refused: &[(&'a str, &'a str)]) {
    let mut quota = Quota { max: HOSTS_MAX, ..Quota::default() };
    for &(namespace, name) in refused {
        let wildcard = wildcard_of(name);
        let wider = if hosts.contains_key(wildcard.as_str()) { wildcard.as_str() } else { "" };
        if name.is_empty() || hosts.contains_key(name) || !hosts.contains_key(wider) {
            continue;
        }

        if quota.take(namespace, true) {
            hosts.insert(name, Host { namespace, ingresses: Vec::new(), exposed: None });
        } else if let Some(host) = hosts.get_mut(wider) {
            host.exposed = Some(name);
        }
    }
}

/// The wildcard of an Ingress that covers a host.
pub(crate) fn wildcard_of(name: &str) -> String {
    format!("*.{}", name.split_once('.').unwrap_or_default().1)
}

impl Host<'_> {
    /// Whether the class has no room for the host.
    pub(super) const fn is_refused(&self) -> bool {
        self.ingresses.is_empty()
    }

    /// Whether an Ingress makes nginx read all paths of the host as regular expressions, which ignore case.
    pub(super) fn has_patterns(&self, all: &[Translated<'_>]) -> bool {
        self.ingresses.iter().any(|position| all[*position].options.uses_regex)
    }

    /// Fails if an Ingress may restrict requests that weft cannot tell from the others of the host.
    pub(super) fn check_restrictions(&self, name: &str, all: &[Translated<'_>]) -> Result<(), String> {
        let ingresses = || self.ingresses.iter().map(|position| &all[*position]);
        if let Some(closing) = ingresses().find(|translated| translated.options.closes_hosts) {
            let why = closing.options.faults.join(", and ");
            return Err(format!("the Ingress {} may restrict the whole host: {why}", closing.ingress.key()));
        }

        // As text, the paths of such an Ingress would miss their requests.
        if self.has_patterns(all)
            && let Some(unclear) = ingresses().find(|translated| translated.restricts_pattern(name))
        {
            return Err(format!("the Ingress {} needs use-regex for its paths", unclear.ingress.key()));
        }
        Ok(())
    }

    /// What the Ingresses demand from the handshakes of the host's clients.
    pub(super) fn tls(&self, all: &[Translated<'_>]) -> Result<HostTls, String> {
        let mut merged = HostTls::default();
        for Translated { ingress, options, .. } in self.ingresses.iter().map(|position| &all[*position]) {
            let HostTls { clients, options } = options.host_tls.clone();
            let has_other_clients =
                ![&clients, &merged.clients].contains(&&Clients::Anybody) && clients != merged.clients;
            let has_other_options = !options.is_empty() && !merged.options.is_empty() && options != merged.options;
            if has_other_clients || has_other_options {
                return Err(format!("the Ingress {} differs from another in its annotations for TLS", ingress.key()));
            }

            if clients != Clients::Anybody {
                merged.clients = clients;
            }
            merged.options.extend(options);
        }
        Ok(merged)
    }

    /// The Secret that the oldest Ingress with TLS for this host names. Its name may be empty.
    pub(super) fn secret(&self, name: &str, all: &[Translated<'_>]) -> Option<Key> {
        let mut sections = self.ingresses.iter().flat_map(|position| &all[*position].ingress.spec.tls);
        let section = sections
            .find(|tls| name.is_empty() || tls.hosts.is_empty() || tls.hosts.iter().any(|host| covers(host, name)))?;
        Some(Key::new(self.namespace, &section.secret_name))
    }
}
