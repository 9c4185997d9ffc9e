//! The number of rows and the size in bytes of each table in the replicated state.

use crate::state::State;

/// The number of rows and the size of one table in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub name: &'static str,
    pub count: usize,
    /// The encoded size of the table in bytes.
    pub size: usize,
}

/// The number of rows and the size in bytes of each table that is not empty.
#[must_use]
pub fn summary(state: &State) -> Vec<Table> {
    let tables = [
        table("Nodes", state.nodes.len(), &state.nodes),
        table("Services", state.services.len(), &state.services),
        table("Checks", state.checks.len(), &state.checks),
        table("ConfigEntries", state.config.len(), &state.config),
        table("Revisions", state.revisions().count(), &state.history),
        table("ConnectCA", usize::from(state.ca.is_some()), &state.ca),
        table("Revocations", state.revocation_count(), &state.revoked_holders),
        table("KVs", state.kv.entries.len(), &state.kv.entries),
        table("Tombstones", state.kv.graves.len(), &state.kv.graves),
        table("Sessions", state.sessions.len(), &state.sessions),
        table("LockDelays", state.delays.len(), &state.delays),
        table("PreparedQueries", state.queries.len(), &state.queries),
        table("Coordinates", state.coordinates.len(), &state.coordinates),
        table("Events", state.events.len(), &state.events),
        table("RememberedEdges", state.edge_memory.edges().count(), &state.edge_memory),
        table("Autopilot", usize::from(state.autopilot.is_some()), &state.autopilot),
        table("ACLTokens", state.acl.tokens.len(), &state.acl.tokens),
        table("ACLPolicies", state.acl.policies.len(), &state.acl.policies),
        table("ACLRoles", state.acl.roles.len(), &state.acl.roles),
        table("ACLAuthMethods", state.acl.methods.len(), &state.acl.methods),
        table("ACLBindingRules", state.acl.rules.len(), &state.acl.rules),
        table("Datacenters", state.federation.datacenters.len(), &state.federation.datacenters),
        table("Peerings", state.federation.peerings.len(), &state.federation.peerings),
        table("ImportedInstances", state.federation.imported.len(), &state.federation.imported),
        table("RetiredServers", state.retired.len(), &state.retired),
        table("Indexes", state.touched.len(), &state.touched),
        table("Requests", state.requests.len(), &state.requests),
    ];

    tables.into_iter().filter(|table| table.count > 0).collect()
}

/// The approximate number of rows in the replicated state. Only tables that grow with the registered and stored data
/// count.
#[must_use]
pub fn rows(state: &State) -> usize {
    let catalog = state.nodes.len() + state.services.len() + state.checks.len() + state.federation.imported.len();
    catalog + state.kv.entries.len() + state.touched.len()
}

fn table(name: &'static str, count: usize, rows: &impl serde::Serialize) -> Table {
    let mut counter = Counter(0);
    // Serializing plain data into a byte counter cannot fail.
    weft_codec::msgpack::write(&mut counter, rows).expect("a table is plain data");
    Table { name, count, size: counter.0 }
}

struct Counter(usize);

impl std::io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
