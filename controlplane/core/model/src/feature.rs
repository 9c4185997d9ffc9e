//! Feature levels, which keep new data formats out of the log until every server can read them.
//!
//! During an upgrade, servers of different versions apply the same log. An older server stops at an unknown command,
//! and drops unknown fields, so that its state would differ from that of the others. Each new command or stored field
//! therefore belongs to a [`Feature`], and is not written before the cluster has reached the feature's level. The
//! leader raises the level to the highest one that every server has reported. All features of a release share one level.

mod uses;

use self::uses::{
    copies, has_ports, names_kind, recovers, registers_any, seals, uses_grants, uses_interchangeable, uses_last_resort,
    uses_namespaces, uses_networks, uses_observing, uses_route_policies, uses_traffic_fields, writes_backends,
    writes_entry, writes_untyped,
};
use crate::Command;
use crate::acl::{AclOp, Template};
use crate::config_entry::{ConfigEntry, Kind, ServiceIntentions};
use crate::datacenter::FederationOp;
use crate::intention::Permission;
use crate::peering::PeeringOp;
use crate::replication::Row;
use crate::txn::{ConfigOp, TxnOp};

/// A data format that older servers cannot read.
#[derive(Clone, Copy, Debug)]
pub struct Feature {
    /// The lowest feature level of the cluster at which the feature may be written.
    pub level: u32,
    /// The feature's name in error messages.
    pub name: &'static str,
    /// Whether a command uses the feature: a new kind of command, or a new field.
    pub is_written_by: fn(&Command) -> bool,
}

/// The feature level from which the state may contain the default intention policy.
pub const DEFAULT_POLICY: u32 = 2;

/// The feature level from which config entries may contain fields that early 0.1.0 does not know.
pub const ENTRY_ADDITIONS: u32 = 3;

/// The feature level from which services may have several ports, and connections may arrive at proxies by TPROXY.
pub const SEVERAL_PORTS: u32 = 4;

/// The feature level from which the state contains the other datacenters.
pub const DATACENTERS: u32 = 5;

/// The feature level from which the state contains the history of policy, invariants, trials and cuts of connections,
/// and transactions may write config entries.
pub const REVISIONS: u32 = 6;

/// The feature level of version 0.2.0. No release has the levels 7 to 10.
pub(crate) const VERSION_0_2: u32 = 11;

/// The feature level from which a transaction may depend on unchanged policy, the age of a gateway route is part of its
/// history, and the deletion of the last invariant needs a proof.
pub const CONDITIONS: u32 = VERSION_0_2;

/// The feature level from which a write of routes needs a proof of the invariants.
pub const ROUTE_PROOFS: u32 = VERSION_0_2;

/// The feature level from which the private keys of `inline-certificate` entries and the tokens of prepared queries are
/// sealed.
pub const SEALED_ENTRIES: u32 = VERSION_0_2;

/// The feature level from which the state keeps the names of mesh gateways whose agents have left.
pub const DEPARTED_GATEWAYS: u32 = VERSION_0_2;

/// The feature level from which config entries may have further forms of Consul, such as negative timeouts, an
/// intention keeps its create index when its source changes, and `SkipNodeUpdate` creates a node without an address.
pub const CONSUL_FORMS: u32 = VERSION_0_2;

/// The feature level from which the state records the writes that may deny a caller.
pub const REVOCATIONS: u32 = VERSION_0_2;

/// The feature level from which ACL tokens may have their sealed secret.
pub const SEALED_TOKENS: u32 = VERSION_0_2;

/// The feature level from which ACL tokens may expire after more than a day.
pub const LONG_TOKENS: u32 = VERSION_0_2;

/// The feature level from which the provider of the CA may be Vault.
pub const VAULT_CA: u32 = VERSION_0_2;

/// The feature level from which an empty cluster takes the place of the one whose snapshot it restores, and the state
/// records deletions.
pub const RECOVERY: u32 = VERSION_0_2;

/// The feature level from which services may be in other namespaces than `default`.
pub const NAMESPACES: u32 = VERSION_0_2;

/// The feature level from which resolvers may have backends and ports.
pub const BACKENDS: u32 = VERSION_0_2;

/// The feature level from which routes may have CORS policies and headers in redirects, and API gateways server names,
/// client certificates, weights for TCP, and backends with TLS.
pub const GATEWAY_FIELDS: u32 = VERSION_0_2;

/// The feature level from which client agents may join with a token.
pub const MACHINES: u32 = VERSION_0_2;

/// The feature level from which the history records each new root of the CA.
pub const ROOT_REVISIONS: u32 = VERSION_0_2;

/// The feature level from which routed, linked and imported services have virtual IPs.
pub const MORE_VIRTUAL_IPS: u32 = VERSION_0_2;

/// The feature level from which peerings contain the routes of exported services.
pub const PEER_ROUTES: u32 = VERSION_0_2;

/// The feature level from which a trial may be about the default intention policy.
pub const DEFAULT_POLICY_TRIALS: u32 = VERSION_0_2;

/// The feature level from which the state may contain grants, ACL rules for them, and invariants that except them.
pub const GRANTS: u32 = VERSION_0_2;

/// The feature level from which the state may contain canaries, and servers keep figures by subset.
pub const CANARIES: u32 = VERSION_0_2;

/// The feature level of version 0.3.0.
pub(crate) const VERSION_0_3: u32 = 12;

/// The feature level from which config entries and upstreams record which defaults their writer has left out.
pub const SPELLINGS: u32 = VERSION_0_3;

/// The feature level from which the `mesh` entry may choose the default timeout.
pub const LONG_RESPONSES: u32 = VERSION_0_3;

/// The feature level from which the servers can choose the interval of reports.
pub const CHOSEN_REPORT_INTERVAL: u32 = VERSION_0_3;

/// The feature level from which sidecars can connect to their applications from another address than 127.0.0.1.
pub const ORIGINAL_ADDRESSES: u32 = VERSION_0_3;

/// The feature level from which destinations may be direct or have several ports, and hosts outside the mesh may be denied.
pub const OUTSIDE: u32 = VERSION_0_3;

/// The feature level from which a new canary writes no splitter and no router: chains derive them from its entry.
pub const DERIVED_CANARIES: u32 = VERSION_0_3;

/// The feature level from which a restore pauses canaries, and lists what it has changed back.
pub const CAREFUL_RESTORES: u32 = VERSION_0_3;

/// The feature level from which namespaces have invariants and trials of their own.
pub const TEAMS: u32 = VERSION_0_3;

/// The feature level from which certificates can be revoked.
pub const REVOCABLE_LEAVES: u32 = VERSION_0_3;

/// The feature level of version 0.4.0.
pub(crate) const VERSION_0_4: u32 = 13;

/// The feature level from which intentions and invariants may name source networks.
pub const SOURCE_NETWORKS: u32 = VERSION_0_4;

/// The feature level from which splitters may divide connections, and gateways may have address lists, gRPC-Web and faults.
pub(crate) const TRAFFIC_FIELDS: u32 = VERSION_0_4;

/// The feature level from which each revoked holder of certificates has a row of its own.
pub const REVOCATION_ROWS: u32 = VERSION_0_4;

/// The feature level from which the state may contain `cluster-defaults`, and apply accepts all spellings of a setting.
pub const SETTINGS: u32 = VERSION_0_4;

/// The feature level from which the state drops what is left of deleted objects.
pub const PRUNING: u32 = VERSION_0_4;

/// The feature level from which the state remembers who has called whom.
pub const REMEMBERED_EDGES: u32 = VERSION_0_4;

/// The feature level from which tokens name their person, and auth methods may be of the type `oidc`.
pub const SINGLE_SIGN_ON: u32 = VERSION_0_4;

/// The feature level from which groups of machines share a join token, and a joined machine can get further services.
pub const MACHINE_GROUPS: u32 = VERSION_0_4;

/// The feature level from which a registration can require that its instance has not changed.
pub const REGISTRATION_CAS: u32 = VERSION_0_4;

/// The feature level from which the state records backups.
pub const BACKUPS: u32 = VERSION_0_4;

/// The feature level of version 0.5.0.
pub(crate) const VERSION_0_5: u32 = 14;

/// The feature level that a server needs to join a cluster which a recovery has given a new incarnation.
pub const INCARNATIONS: u32 = VERSION_0_5;

/// The feature level from which a service may choose whether instances with a silent agent are its last resort,
/// and the revocation of an agent's token names its machine.
pub const LAST_RESORT: u32 = VERSION_0_5;

/// The feature level from which a service can say that its instances are interchangeable.
pub const INTERCHANGEABLE: u32 = VERSION_0_5;

/// The feature level from which all servers configure mesh gateways so that callers can choose an instance.
pub const GATEWAY_PATHS: u32 = VERSION_0_5;

/// The feature level from which a secondary can leave its federation with a trust domain of its own.
pub const DETACHMENT: u32 = VERSION_0_5;

/// From this level, any command can have conditions, and the request ID of a client with the digest of its request.
pub const GUARDS: u32 = VERSION_0_5;

/// From this level, all servers pass on the observations of their agents.
pub const OBSERVATIONS: u32 = VERSION_0_5;

/// The feature level from which `weft k8s link` can link two Kubernetes clusters.
pub const LINKED_CLUSTERS: u32 = VERSION_0_5;

/// The feature level from which a renamed intention keeps its audit mode, and the other fields of an entry whose only
/// source it is.
pub const RENAMED_SOURCES: u32 = VERSION_0_5;

/// The feature level from which a write also overrides a promotion that has led back to the written version.
pub const RETURNING_CANARIES: u32 = VERSION_0_5;

/// The feature level from which a `service-intentions` entry with a JWT requirement outlasts its last source.
pub const JWT_WITHOUT_SOURCES: u32 = VERSION_0_5;

/// The feature level from which an `oidc` auth method can do without the provider's UserInfo endpoint.
pub const OPTIONAL_USER_INFO: u32 = VERSION_0_5;

/// The feature level from which a service identity can cover a whole namespace.
pub const NAMESPACE_IDENTITIES: u32 = VERSION_0_5;

/// The feature level from which an intention can name the machine of the called instance as its source.
pub const MACHINE_SOURCES: u32 = VERSION_0_5;

/// The feature level from which new services can be observing: open to all callers, which are recorded.
pub const OBSERVING: u32 = VERSION_0_5;

/// The feature level from which a gateway's rule can have an authorization service and a rate limit for each client.
pub(crate) const ROUTE_POLICIES: u32 = VERSION_0_5;

/// All features, by level. A new kind of command, table of the state or stored field needs a new row.
pub const FEATURES: &[Feature] = &[
    // `Command::Level`, which raises the feature level, is itself a feature. The leader proposes it when all servers
    // support it, whatever the current level.
    Feature { level: 1, name: "feature levels", is_written_by: |_| false },
    Feature {
        level: DEFAULT_POLICY,
        name: "the default intention policy of the cluster",
        is_written_by: |command| matches!(command, Command::DefaultPolicySet { .. }),
    },
    Feature {
        level: ENTRY_ADDITIONS,
        name: "fields of config entries that early 0.1.0 does not know",
        is_written_by: |command| {
            matches!(command, Command::ConfigUpsert { entry, .. } if entry.level() >= ENTRY_ADDITIONS)
                || matches!(command, Command::IntentionUpsert(write) if write.permissions.iter().any(Permission::has_additions))
                || matches!(command, Command::JwtKeysSet { .. })
        },
    },
    Feature {
        level: SEVERAL_PORTS,
        name: "several ports and TPROXY",
        is_written_by: |command| {
            let writes = |op: &TxnOp| matches!(op, TxnOp::Service { service, .. } if has_ports(service));
            matches!(command, Command::ConfigUpsert { entry, .. } if entry.level() >= SEVERAL_PORTS)
                || registers_any(command, has_ports)
                || matches!(command, Command::Txn(ops) if ops.iter().any(writes))
        },
    },
    Feature {
        level: DATACENTERS,
        name: "other datacenters",
        is_written_by: |command| {
            matches!(command, Command::Federation(_))
                || matches!(command, Command::ConfigUpsert { entry, .. } if entry.level() >= DATACENTERS)
        },
    },
    Feature {
        level: REVISIONS,
        name: "revisions of policy, invariants and trials",
        is_written_by: |command| {
            matches!(command, Command::Txn(ops) if ops.iter().any(TxnOp::is_config))
                || matches!(command, Command::CaUpdate { ca, .. } if ca.request_key.is_some())
                || names_kind(command, Kind::Invariant)
                || matches!(command, Command::TrialStart(_) | Command::TrialEnd(_) | Command::ConnectionsCut(_))
        },
    },
    Feature {
        level: CONDITIONS,
        name: "conditions of transactions, and the rollback of a route's age",
        is_written_by: |command| {
            let is_new =
                |op: &TxnOp| matches!(op, TxnOp::Config(ConfigOp::Restore { .. } | ConfigOp::Unchanged { .. }));
            matches!(command, Command::Txn(ops) if ops.iter().any(is_new))
        },
    },
    // Apply refuses more commands from this level on, so all servers have to know the rule.
    Feature { level: ROUTE_PROOFS, name: "proofs for writes of routes", is_written_by: |_| false },
    // Apply fills this table by itself, once the cluster has the level.
    Feature { level: DEPARTED_GATEWAYS, name: "the names of departed mesh gateways", is_written_by: |_| false },
    Feature { level: SEALED_ENTRIES, name: "sealed keys of certificates and tokens of queries", is_written_by: seals },
    Feature {
        level: VERSION_0_2,
        name: "negative timeouts, CORS, and further fields of config entries that 0.1.0 does not know",
        is_written_by: |command| {
            writes_entry(command, |entry| entry.level() >= VERSION_0_2)
                || copies(command, |row| matches!(row, Row::Entry(entry) if entry.value.level() >= VERSION_0_2))
        },
    },
    Feature {
        level: SEALED_TOKENS,
        name: "readable secrets of ACL tokens",
        is_written_by: |command| {
            matches!(command, Command::Acl(op) if op.has_sealed_token())
                || copies(command, |row| matches!(row, Row::Token(token) if !token.value.sealed_secret.is_empty()))
        },
    },
    // Apply fills this table by itself, once the cluster has the level.
    Feature { level: REVOCATIONS, name: "the indexes of revocations", is_written_by: |_| false },
    // Apply refuses fewer commands from this level on.
    Feature { level: LONG_TOKENS, name: "tokens that expire after more than a day", is_written_by: |_| false },
    Feature {
        level: VAULT_CA,
        name: "Vault as the CA provider",
        is_written_by: |command| matches!(command, Command::CaUpdate { ca, .. } if ca.config.is_vault()),
    },
    Feature { level: NAMESPACES, name: "namespaces", is_written_by: uses_namespaces },
    Feature { level: RECOVERY, name: "rebuilt datacenters and revived objects", is_written_by: recovers },
    Feature { level: BACKENDS, name: "backends and ports of resolvers", is_written_by: writes_backends },
    Feature {
        level: MACHINES,
        name: "join tokens of machines",
        is_written_by: |command| matches!(command, Command::Acl(op) if matches!(**op, AclOp::Machine(_))),
    },
    Feature { level: VERSION_0_2, name: "the release that created the cluster", is_written_by: |_| false },
    // Apply assigns these addresses by itself, once the cluster has the level.
    Feature {
        level: MORE_VIRTUAL_IPS,
        name: "virtual IPs of routed, linked and imported services",
        is_written_by: |_| false,
    },
    Feature {
        level: PEER_ROUTES,
        name: "the routes of exported services",
        is_written_by: |command| {
            let publishes = |op: &FederationOp| matches!(op, FederationOp::Peering(PeeringOp::Publish { .. }));
            matches!(command, Command::Federation(op) if publishes(op))
        },
    },
    Feature {
        level: DEFAULT_POLICY_TRIALS,
        name: "trials of the default intention policy",
        is_written_by: |command| matches!(command, Command::TrialStart(trial) if trial.default_policy.is_some()),
    },
    Feature { level: GRANTS, name: "grants", is_written_by: uses_grants },
    Feature { level: CANARIES, name: "canaries", is_written_by: |command| names_kind(command, Kind::Canary) },
    Feature { level: SPELLINGS, name: "the spelling of references and upstreams", is_written_by: writes_untyped },
    Feature {
        level: LONG_RESPONSES,
        name: "long responses, rules for hosts outside the mesh, and canaries without a splitter",
        is_written_by: |command| {
            writes_entry(command, |entry| entry.level() >= LONG_RESPONSES)
                || copies(command, |row| matches!(row, Row::Entry(entry) if entry.value.level() >= LONG_RESPONSES))
        },
    },
    Feature {
        level: REVOCABLE_LEAVES,
        name: "revoked certificates",
        is_written_by: |command| {
            matches!(command, Command::CaIssue { holder: Some(_), .. } | Command::CaIssue { until: Some(_), .. })
                || copies(command, |row| matches!(row, Row::Roots(ca) if !ca.revoked.is_empty()))
                || matches!(command, Command::CaUpdate { ca, .. } if !ca.revoked.is_empty())
        },
    },
    Feature {
        level: VERSION_0_3,
        name: "trials of strict mode and of rules for hosts outside the mesh",
        is_written_by: |command| matches!(command, Command::TrialStart(trial) if trial.strict_services().count() + trial.outside.len() > 0),
    },
    Feature {
        level: VERSION_0_3,
        name: "the templated policy weft/tap",
        is_written_by: |command| matches!(command, Command::Acl(op) if op.has_template(Template::Tap)),
    },
    Feature {
        level: TRAFFIC_FIELDS,
        name: "TCP splits, and address lists, gRPC-Web and faults at gateways",
        is_written_by: uses_traffic_fields,
    },
    Feature { level: SOURCE_NETWORKS, name: "intentions for source networks", is_written_by: uses_networks },
    Feature {
        level: SOURCE_NETWORKS,
        name: "trials with source networks",
        is_written_by: |command| {
            let Command::TrialStart(trial) = command else { return false };
            trial.services.values().any(|service| service.networks.is_some())
        },
    },
    Feature {
        level: REMEMBERED_EDGES,
        name: "remembered edges",
        is_written_by: |command| {
            matches!(command, Command::Edges(_))
                || matches!(command, Command::TrialStart(trial) if trial.remembered.is_some())
        },
    },
    Feature {
        level: REVOCATION_ROWS,
        name: "revocations without a limit",
        is_written_by: |command| {
            matches!(command, Command::Acl(op) if matches!(**op, AclOp::Revocation(_)))
                || copies(command, |row| {
                    matches!(row, Row::Revocation(..) | Row::RevokedThrough(_) | Row::HistoryFloor(_))
                })
        },
    },
    Feature {
        level: REGISTRATION_CAS,
        name: "atomic patches of service instances",
        is_written_by: |command| {
            let Command::Register(registration) = command else { return false };
            registration.services.iter().any(|instance| instance.cas.is_some())
        },
    },
    Feature {
        level: MACHINE_GROUPS,
        name: "groups of machines, and further services for a joined machine",
        is_written_by: |command| {
            let Command::Acl(op) = command else { return false };
            matches!(&**op, AclOp::Machine(op) if op.level() >= MACHINE_GROUPS)
        },
    },
    // The copy of a token needs no level: apply drops its person, as older servers do.
    Feature {
        level: SINGLE_SIGN_ON,
        name: "single sign-on",
        is_written_by: |command| matches!(command, Command::Acl(op) if op.has_single_sign_on()),
    },
    Feature {
        level: BACKUPS,
        name: "records of backups",
        is_written_by: |command| matches!(command, Command::Backup(_)),
    },
    Feature {
        level: SETTINGS,
        name: "the cluster-defaults entry",
        is_written_by: |command| names_kind(command, Kind::ClusterDefaults),
    },
    Feature {
        level: PRUNING,
        name: "pruning of deleted names",
        is_written_by: |command| matches!(command, Command::Prune),
    },
    // Each server stores the incarnation beside its log.
    Feature { level: INCARNATIONS, name: "incarnations of a recovered cluster", is_written_by: |_| false },
    Feature { level: LAST_RESORT, name: "LastResort in service-defaults", is_written_by: uses_last_resort },
    Feature {
        level: INTERCHANGEABLE,
        name: "Interchangeable in service-defaults",
        is_written_by: uses_interchangeable,
    },
    // An older server would refuse each later edit of the entry. It stores a copy unchanged, so that needs no level.
    Feature {
        level: VERSION_0_5,
        name: "the settings of 0.5.0 in cluster-defaults",
        is_written_by: |command| {
            writes_entry(command, |entry| entry.kind() == Kind::ClusterDefaults && entry.level() >= VERSION_0_5)
        },
    },
    // An older server stores a copy unchanged, and the revocation in it must not wait for an upgrade.
    Feature {
        level: JWT_WITHOUT_SOURCES,
        name: "service-intentions without sources",
        is_written_by: |command| {
            writes_entry(command, |entry| entry.document().is_some_and(ServiceIntentions::has_only_jwt))
        },
    },
    Feature {
        level: GUARDS,
        name: "conditions on this write",
        is_written_by: |command| matches!(command, Command::Guarded { .. }),
    },
    Feature {
        level: DETACHMENT,
        name: "detached datacenters",
        is_written_by: |command| matches!(command, Command::Federation(op) if matches!(**op, FederationOp::Detach(_))),
    },
    // An older server would refuse each login, because it does not know the key.
    Feature {
        level: OPTIONAL_USER_INFO,
        name: "OIDCDisableUserInfo in auth methods",
        is_written_by: |command| matches!(command, Command::Acl(op) if op.has_user_info_switch()),
    },
    Feature {
        level: LINKED_CLUSTERS,
        name: "standby backends",
        is_written_by: |command| {
            fn has_standbys(entry: &ConfigEntry) -> bool {
                entry.kind() == Kind::ServiceResolver && entry.level() >= LINKED_CLUSTERS
            }

            writes_entry(command, has_standbys)
                || copies(command, |row| matches!(row, Row::Entry(entry) if has_standbys(&entry.value)))
        },
    },
    Feature {
        level: LINKED_CLUSTERS,
        name: "the templated policy weft/kubernetes-viewer",
        is_written_by: |command| matches!(command, Command::Acl(op) if op.has_template(Template::KubernetesViewer)),
    },
    Feature {
        level: NAMESPACE_IDENTITIES,
        name: "grants of a whole namespace",
        is_written_by: |command| matches!(command, Command::Acl(op) if op.has_namespace_identity()),
    },
    // An older server stores a copy unchanged, and admits nobody for this source.
    Feature {
        level: MACHINE_SOURCES,
        name: "the source this-machine",
        is_written_by: |command| {
            writes_entry(command, |entry| entry.kind() == Kind::NetworkIntentions && entry.level() >= MACHINE_SOURCES)
        },
    },
    Feature { level: OBSERVING, name: "Observing in service-intentions", is_written_by: uses_observing },
    Feature {
        level: ROUTE_POLICIES,
        name: "ExtAuthz and RateLimit in http-route, InsecureSkipVerify and ClientVerifyDepth in api-gateway, and RegexRewrite in redirects",
        is_written_by: uses_route_policies,
    },
];

/// The highest feature level that this version of weft supports.
pub const LEVEL: u32 = FEATURES[FEATURES.len() - 1].level;

/// The feature that a command needs and a cluster of this level does not support yet. `None` if the command can be
/// proposed.
#[must_use]
pub fn missing(command: &Command, level: u32) -> Option<&'static Feature> {
    missing_of(FEATURES, command, level)
}

fn missing_of<'a>(features: &'a [Feature], command: &Command, level: u32) -> Option<&'a Feature> {
    let is_needed = |feature: &Feature| (feature.is_written_by)(command.inner()) || (feature.is_written_by)(command);
    features.iter().rev().find(|feature| feature.level > level && is_needed(feature))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_command_waits_for_the_level_of_its_feature() {
        let marks = Feature { level: 3, name: "marks", is_written_by: |command| *command == Command::Mark };
        let features = [FEATURES[0], marks];
        let once = Command::Once { id: Uuid::nil(), command: Box::new(Command::Mark) };
        for command in [Command::Mark, once] {
            assert_eq!(missing_of(&features, &command, 2).unwrap().name, "marks");
            assert!(missing_of(&features, &command, 3).is_none());
        }
        assert!(missing_of(&features, &Command::KvReap { upto: 1 }, 0).is_none());
    }

    #[test]
    fn levels_only_grow() {
        assert!(FEATURES.is_sorted_by(|before, after| before.level <= after.level));
    }

    /// The Raft commands of the released commit 8182390, in its order, followed by those that a feature has added
    /// since.
    const KNOWN: &str = "`Register`, `Deregister`, `UpdateCheck`, `ConfigUpsert`, `ConfigDelete`, `IntentionUpsert`, \
        `IntentionDelete`, `CaUpdate`, `CaIssue`, `Kv`, `SessionCreate`, `SessionDestroy`, `SessionExpire`, \
        `LockDelayOver`, `Timekeeper`, `Txn`, `KvReap`, `AutopilotSet`, `QueryCreate`, `QueryUpdate`, `QueryDelete`, \
        `CoordinatesUpdate`, `VirtualIpsAssign`, `EventFire`, `Acl`, `Retire`, `RestoreChunk`, `RestoreCommit`, \
        `Once`, `Mark`, `Verify`, `Level`, `DefaultPolicySet`, `JwtKeysSet`, `Federation`, `TrialStart`, `TrialEnd`, \
        `ConnectionsCut`, `QueryReseal`, `Prune`, `Edges`, `Backup`, `Guarded`";

    #[test]
    fn every_command_is_known_to_all_servers_or_belongs_to_a_feature() {
        let error = serde_json::from_str::<Command>("\"Unknown\"").unwrap_err().to_string();
        assert!(
            error.contains(&format!("expected one of {KNOWN} at")),
            "a new command needs a row in FEATURES and its name in KNOWN: {error}"
        );
    }
}
