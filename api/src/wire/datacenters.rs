//! The JSON of `/v1/weft/datacenters` and `/v1/weft/federation`.

use serde::Serialize;
use uuid::Uuid;
use weft_model::acl::{Identities, Link, Policy, Role, Token};
use weft_model::datacenter::{OtherDatacenter, WanServer};
use weft_model::replication::Row;
use weft_model::{Datacenter, GoDuration, NodeName};
use weft_state::StateView;

use super::config_entry::Entry;
use super::rfc3339;
use crate::host::{DatacenterLink, Datacenters, Host};

/// This datacenter and all others that it knows.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Overview {
    datacenter: Datacenter,
    role: &'static str,
    /// Empty for an independent datacenter.
    primary: Datacenter,
    configured_primary: Datacenter,
    epoch: u64,
    /// The secondary that is being promoted.
    successor: Option<Datacenter>,
    /// For a secondary: the latest time at which its copy is known to have had all rows of the primary.
    in_step_at: Option<String>,
    /// What an independent datacenter would lose as a secondary.
    own_data: Option<OwnData>,
    set_aside: usize,
    problems: Vec<String>,
    others: Vec<Other>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct OwnData {
    config_entries: usize,
    policies: usize,
    roles: usize,
    tokens: usize,
    issued_certificates: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Other {
    name: Datacenter,
    role: &'static str,
    reachable: bool,
    error: String,
    round_trip: Option<GoDuration>,
    last_contact: Option<String>,
    servers: Vec<Server>,
    gateways: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    name: NodeName,
    address: String,
}

fn role(name: &Datacenter, primary: &Datacenter) -> &'static str {
    match () {
        () if primary.is_empty() => "independent",
        () if primary == name => "primary",
        () => "secondary",
    }
}

impl Overview {
    pub(crate) fn new(host: &Host, datacenters: &dyn Datacenters, view: &StateView<'_>) -> Self {
        let (datacenter, place) = (host.agent.node.datacenter.clone(), view.federation().unwrap_or_default());
        let links = datacenters.links();
        let own_data = place.primary.is_empty().then(|| view.own_data()).map(|own| OwnData {
            config_entries: own.config_entries,
            policies: own.policies,
            roles: own.roles,
            tokens: own.tokens,
            issued_certificates: own.has_issued_certificates,
        });
        let other = |other: &OtherDatacenter| {
            // A datacenter that does not answer has not heard of a promotion yet.
            let primary =
                if other.primary.is_empty() || place.primary.is_empty() { &other.primary } else { &place.primary };
            Other::new(other, primary, links.get(&other.name).cloned().unwrap_or_default())
        };
        Self {
            role: role(&datacenter, &place.primary),
            datacenter,
            configured_primary: host.agent.primary_datacenter.clone(),
            epoch: place.epoch,
            in_step_at: links.get(&place.primary).and_then(|link| link.in_step_at).map(rfc3339),
            own_data,
            set_aside: view.set_aside().len(),
            problems: datacenters.problems(),
            others: view.datacenters().values().map(other).collect(),
            successor: place.successor,
            primary: place.primary,
        }
    }
}

impl Other {
    fn new(other: &OtherDatacenter, primary: &Datacenter, link: DatacenterLink) -> Self {
        let server = |server: &WanServer| Server { name: server.name.clone(), address: server.address.clone() };
        Self {
            name: other.name.clone(),
            role: role(&other.name, primary),
            reachable: link.is_reachable,
            error: link.error,
            round_trip: link.round_trip.map(GoDuration),
            last_contact: link.last_contact.map(rfc3339),
            servers: other.servers.iter().map(server).collect(),
            gateways: other.gateways.iter().cloned().collect(),
        }
    }
}

/// The rows of a datacenter that the first copy from a primary has replaced or removed.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SetAsideRows {
    config_entries: Vec<Entry>,
    policies: Vec<AclRow>,
    roles: Vec<AclRow>,
    tokens: Vec<AclRow>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AclRow {
    /// For a token, its accessor ID.
    #[serde(rename = "ID")]
    id: Uuid,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    description: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    rules: String,
    #[serde(rename = "PolicyIDs", skip_serializing_if = "Vec::is_empty")]
    policies: Vec<Uuid>,
    #[serde(rename = "RoleIDs", skip_serializing_if = "Vec::is_empty")]
    roles: Vec<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    identities: Option<Identities>,
}

impl SetAsideRows {
    pub(crate) fn new(rows: Vec<Row>) -> Self {
        let ids = |links: Vec<Link>| links.into_iter().map(|link| link.id).collect();
        let some = |identities: Identities| (identities != Identities::default()).then_some(identities);
        let mut all = Self::default();
        for row in rows {
            if let Row::Entry(entry) = row {
                all.config_entries.push(Entry { stored: entry, status: None, reveals_key: false });
            } else if let Row::Policy(policy) = row {
                let Policy { id, name, description, rules, .. } = Policy::clone(&policy.value);
                all.policies.push(AclRow { id, name, description, rules, ..AclRow::default() });
            } else if let Row::Role(role) = row {
                let Role { id, name, description, policies, identities } = Role::clone(&role.value);
                let (policies, identities) = (ids(policies), some(identities));
                all.roles.push(AclRow { id, name, description, policies, identities, ..AclRow::default() });
            } else if let Row::Token(token) = row {
                let Token { accessor: id, description, policies, roles, identities, .. } = Token::clone(&token.value);
                let (policies, roles, identities) = (ids(policies), ids(roles), some(identities));
                all.tokens.push(AclRow { id, description, policies, roles, identities, ..AclRow::default() });
            }
        }
        all
    }
}
