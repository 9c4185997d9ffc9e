//! Finds out whether a command uses a feature.

use super::{ROUTE_POLICIES, SOURCE_NETWORKS, TRAFFIC_FIELDS};
use crate::acl::{AclOp, Policy, Rules};
use crate::catalog::{Proxy, Service};
use crate::config_entry::{
    ConfigEntry, InlineCertificate, Invariant, Kind, ServiceDefaults, ServiceIntentions, ServiceResolver,
};
use crate::datacenter::FederationOp;
use crate::replication::{Change, Row, RowKey};
use crate::txn::{ConfigOp, TxnOp};
use crate::{Command, ServiceName};

/// Whether a command names a grant, or writes an ACL rule or an invariant about grants.
pub(super) fn uses_grants(command: &Command) -> bool {
    fn excepts(entry: &ConfigEntry) -> bool {
        entry.document::<Invariant>().is_some_and(|invariant| invariant.except_grants)
    }
    fn has_rule(policy: &Policy) -> bool {
        Rules::parse(&policy.rules).is_ok_and(|rules| rules.has_grants())
    }
    names_kind(command, Kind::Grant)
        || writes_entry(command, excepts)
        || copies(command, |row| matches!(row, Row::Entry(entry) if excepts(&entry.value)))
        || matches!(command, Command::Acl(op) if matches!(&**op, AclOp::PolicySet { policy, .. } if has_rule(policy)))
        || copies(command, |row| matches!(row, Row::Policy(policy) if has_rule(&policy.value)))
}

pub(super) fn uses_last_resort(command: &Command) -> bool {
    fn has_field(entry: &ConfigEntry) -> bool {
        entry.document::<ServiceDefaults>().is_some_and(|defaults| defaults.last_resort.is_some())
    }
    writes_entry(command, has_field)
        || copies(command, |row| matches!(row, Row::Entry(entry) if has_field(&entry.value)))
}

pub(super) fn uses_interchangeable(command: &Command) -> bool {
    fn has_field(entry: &ConfigEntry) -> bool {
        entry.document::<ServiceDefaults>().is_some_and(|defaults| defaults.interchangeable)
    }
    writes_entry(command, has_field)
        || copies(command, |row| matches!(row, Row::Entry(entry) if has_field(&entry.value)))
}

pub(super) fn uses_observing(command: &Command) -> bool {
    fn has_field(entry: &ConfigEntry) -> bool {
        entry.document::<ServiceIntentions>().is_some_and(|intentions| intentions.observing)
    }
    writes_entry(command, has_field)
        || copies(command, |row| matches!(row, Row::Entry(entry) if has_field(&entry.value)))
}

pub(super) fn uses_route_policies(command: &Command) -> bool {
    fn has_field(entry: &ConfigEntry) -> bool {
        matches!(entry.kind(), Kind::HttpRoute | Kind::ApiGateway | Kind::ServiceRouter)
            && entry.level() >= ROUTE_POLICIES
    }
    writes_entry(command, has_field)
        || copies(command, |row| matches!(row, Row::Entry(entry) if has_field(&entry.value)))
}

pub(super) fn uses_traffic_fields(command: &Command) -> bool {
    fn has_fields(entry: &ConfigEntry) -> bool {
        let kinds = [Kind::ServiceSplitter, Kind::ApiGateway, Kind::IngressGateway, Kind::HttpRoute];
        kinds.contains(&entry.kind()) && entry.level() >= TRAFFIC_FIELDS
    }
    writes_entry(command, has_fields)
        || copies(command, |row| matches!(row, Row::Entry(entry) if has_fields(&entry.value)))
}

/// Whether a command names a `network-intentions` entry, or writes an invariant that excepts networks.
pub(super) fn uses_networks(command: &Command) -> bool {
    fn excepts(entry: &ConfigEntry) -> bool {
        entry.kind() == Kind::Invariant && entry.level() >= SOURCE_NETWORKS
    }
    names_kind(command, Kind::NetworkIntentions)
        || writes_entry(command, excepts)
        || copies(command, |row| matches!(row, Row::Entry(entry) if excepts(&entry.value)))
}

/// Whether a command stores a rebuilt datacenter, or ends a step of a recovery.
pub(super) fn recovers(command: &Command) -> bool {
    let Command::Federation(op) = command else { return false };
    if let FederationOp::Add(other) | FederationOp::Update(other) | FederationOp::Redeem { datacenter: other, .. } =
        &**op
    {
        return other.rebuilt.is_some();
    }
    matches!(**op, FederationOp::CaughtUp(_) | FederationOp::CancelRebuild | FederationOp::KeepRevived)
        || copies(command, |row| matches!(row, Row::Datacenter(other) if other.rebuilt.is_some()))
}

/// Whether a command writes an instance, a wildcard in an intention, or ACL rules for another namespace than `default`.
pub(super) fn uses_namespaces(command: &Command) -> bool {
    fn is_new(name: &ServiceName) -> bool {
        name.is_wildcard() && !name.is_in_default()
    }
    fn has_new(entry: &ConfigEntry) -> bool {
        entry.document::<ServiceIntentions>().is_some_and(|entry| entry.names().any(is_new))
    }
    let writes = |op: &TxnOp| matches!(op, TxnOp::Service { service, .. } if !service.namespace.is_empty());
    registers_any(command, |service| !service.namespace.is_empty())
        || matches!(command, Command::Txn(ops) if ops.iter().any(writes))
        || matches!(command, Command::IntentionUpsert(write) if is_new(&write.source) || is_new(&write.destination))
        || matches!(command, Command::Acl(op) if op.has_namespaces())
        || writes_entry(command, has_new)
        || copies(command, |row| matches!(row, Row::Entry(entry) if has_new(&entry.value)))
}

pub(super) fn writes_backends(command: &Command) -> bool {
    fn fits(entry: &ConfigEntry) -> bool {
        entry.document().is_some_and(ServiceResolver::has_backends)
    }
    writes_entry(command, fits) || copies(command, |row| matches!(row, Row::Entry(entry) if fits(&entry.value)))
}

/// Whether a command writes the sealed key of an inline certificate, or seals the token of a prepared query.
pub(super) fn seals(command: &Command) -> bool {
    writes_entry(command, |entry| entry.document().and_then(InlineCertificate::sealed_key).is_some())
        || matches!(command, Command::QueryReseal { .. })
}

/// Whether a command writes a config entry that fits, alone or in a transaction.
pub(super) fn writes_entry(command: &Command, fits: fn(&ConfigEntry) -> bool) -> bool {
    let writes = |op: &TxnOp| matches!(op, TxnOp::Config(ConfigOp::Set { entry, .. }) if fits(entry));
    matches!(command, Command::ConfigUpsert { entry, .. } if fits(entry))
        || matches!(command, Command::Txn(ops) if ops.iter().any(writes))
}

/// Whether a command copies a row that fits from another cluster.
pub(super) fn copies(command: &Command, fits: fn(&Row) -> bool) -> bool {
    let Command::Federation(op) = command else { return false };
    let sets = |change: &Change| matches!(change, Change::Set(row) if fits(row));
    matches!(&**op, FederationOp::Replicate(replication) if replication.changes.iter().any(sets))
}

/// Whether a command writes, deletes or copies a config entry of this kind.
pub(super) fn names_kind(command: &Command, kind: Kind) -> bool {
    let is_copy = |op: &FederationOp| {
        let names = |change: &Change| matches!(change.key(), RowKey::Entry(named, _) if named == kind);
        matches!(op, FederationOp::Replicate(replication) if replication.changes.iter().any(names))
    };
    let names = |op: &TxnOp| matches!(op, TxnOp::Config(op) if op.entry().is_some_and(|(named, _)| named == kind));

    matches!(command, Command::ConfigUpsert { entry, .. } if entry.kind() == kind)
        || matches!(command, Command::Txn(ops) if ops.iter().any(names))
        || matches!(command, Command::ConfigDelete { kind: named, .. } if *named == kind)
        || matches!(command, Command::Federation(op) if is_copy(op))
}

/// Whether a command registers an upstream that the catalog shows without its type.
pub(super) fn writes_untyped(command: &Command) -> bool {
    let has_one =
        |service: &Service| service.proxy.iter().flat_map(|proxy| &proxy.upstreams).any(|upstream| upstream.untyped);
    let writes = |op: &TxnOp| matches!(op, TxnOp::Service { service, .. } if has_one(service));
    registers_any(command, has_one) || matches!(command, Command::Txn(ops) if ops.iter().any(writes))
}

/// Whether a service instance has several ports, or fields that came with them.
pub(super) fn has_ports(service: &Service) -> bool {
    let has_additions = |proxy: &Proxy| {
        proxy.upstreams.iter().any(|upstream| !upstream.destination_port.is_empty())
            || proxy.transparent_proxy.as_ref().is_some_and(|settings| settings.tproxy)
    };
    !service.ports.is_empty() || service.proxy.as_deref().is_some_and(has_additions)
}

/// Whether the command is a registration with an instance that passes `test`.
pub(super) fn registers_any(command: &Command, test: impl Fn(&Service) -> bool) -> bool {
    let Command::Register(registration) = command else { return false };
    registration.services.iter().any(|instance| test(&instance.service))
}
