//! Workload W11: federation. Clients of both datacenters create, delete and list config entries and intentions, which
//! the primary owns, and add elements to sets (W2) in the KV store of their own datacenter.
//!
//! Each row has a number of its own and is created once. It is deleted only after its creation was acknowledged, so a
//! deleted row must never appear again.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::completion::{Completion, consul, json as body_json};
use super::session::Session;
use super::set::SetWorkload;
use super::spec::{Concurrency, Step, Workload};
use super::store::Store;
use crate::client::Reply;

/// The number of workers that write rows. As many again only read rows and write local keys, and so never wait for the
/// other datacenter.
const WRITERS: usize = 6;
/// The number of rows at which a deletion is as likely as a creation.
const ROWS: usize = 30;
/// The number of destinations of the intentions. Intentions with the same destination share a config entry, so their
/// writes update rows of the replication stream.
const DESTINATIONS: u64 = 4;
/// The time limit for the secondary to join the primary, and to have the primary's rows after the load.
const CATCH_UP: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);

/// The workload `federation`.
pub struct FederationWorkload {
    local: SetWorkload,
    next: AtomicU64,
    /// The rows whose creation was acknowledged and whose deletion was not.
    deletable: Mutex<Vec<(Table, u64)>>,
    /// When the final reads stop waiting for equal tables.
    deadline: OnceLock<Instant>,
}

/// A kind of rows that the primary owns.
#[derive(Clone, Copy, Debug)]
enum Table {
    Entries,
    Intentions,
}

const TABLES: [Table; 2] = [Table::Entries, Table::Intentions];

impl Workload for FederationWorkload {
    fn name(&self) -> &'static str {
        "federation"
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { workers: 2 * WRITERS, pause: Duration::from_millis(200) }
    }

    /// Waits until the secondary has the primary's CA root, which shows that replication has begun.
    fn prepare<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let deadline = Instant::now() + CATCH_UP;
            loop {
                let roots = get(session, "/v1/connect/ca/roots?dc=dc2").await;
                if roots.ok().and_then(|roots| roots["ActiveRootID"].as_str()).is_some_and(|id| !id.is_empty()) {
                    return Ok(());
                }
                ensure!(Instant::now() < deadline, "dc2 has not joined dc1 within {CATCH_UP:?}: {roots:?}");
                tokio::time::sleep(POLL).await;
            }
        })
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            let table = TABLES[session.rng.random_range(0..TABLES.len())];
            if session.worker >= WRITERS {
                table.list(session).await;
                return self.local.step(session).await;
            }
            match self.take_deletable(session) {
                Some((table, row)) => self.delete(session, table, row).await,
                None => self.create(session, table).await,
            }
            Ok(Step::Next)
        })
    }

    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let deadline = *self.deadline.get_or_init(|| Instant::now() + CATCH_UP);
            for table in TABLES {
                // If the tables still differ at the deadline, the checker reports it.
                while !table.equals_primary(session).await && Instant::now() < deadline {
                    tokio::time::sleep(POLL).await;
                }
                table.list(session).await;
                if !table.dump(session).await {
                    table.dump(session).await;
                }
            }
            self.local.finish(session).await
        })
    }
}

impl FederationWorkload {
    /// Creates the workload `federation`, whose local keys are in `store`.
    #[must_use]
    pub fn new(store: Box<dyn Store>) -> Self {
        let local = SetWorkload::new(store);
        Self { local, next: AtomicU64::new(1), deletable: Mutex::default(), deadline: OnceLock::new() }
    }

    /// Chooses a row to delete; `None`: the worker creates one instead.
    fn take_deletable(&self, session: &mut Session) -> Option<(Table, u64)> {
        let mut rows = self.deletable.lock();
        let drawn = session.rng.random_range(0..rows.len() + ROWS);
        (drawn < rows.len()).then(|| rows.swap_remove(drawn))
    }

    async fn create(&self, session: &mut Session, table: Table) {
        let row = self.next.fetch_add(1, Ordering::Relaxed);
        let (path, body) = match table {
            Table::Entries => ("/v1/config".to_owned(), json!({"Kind": "service-defaults", "Name": format!("r{row}")})),
            Table::Intentions => (table.row_path(row), json!({"Action": "allow"})),
        };
        let pending = session.invoke("federation.create", table.name(), json!(row));
        let completion = consul(session.ask(Method::PUT, &path, body.to_string()).await, &[], replicated);
        if completion.end(session, pending, Value::clone).is_some() {
            table.list(session).await;
            self.deletable.lock().push((table, row));
        }
    }

    async fn delete(&self, session: &mut Session, table: Table, row: u64) {
        let pending = session.invoke("federation.delete", table.name(), json!(row));
        let completion = consul(session.ask(Method::DELETE, &table.row_path(row), "").await, &[], replicated);
        match completion.end(session, pending, Value::clone) {
            Some(_) => table.list(session).await,
            None => self.deletable.lock().push((table, row)),
        }
    }
}

impl Table {
    /// The table's name in the history.
    fn name(self) -> &'static str {
        match self {
            Self::Entries => "entries",
            Self::Intentions => "intentions",
        }
    }

    fn path(self) -> &'static str {
        match self {
            Self::Entries => "/v1/config/service-defaults",
            Self::Intentions => "/v1/connect/intentions",
        }
    }

    fn row_path(self, row: u64) -> String {
        match self {
            Self::Entries => format!("{}/r{row}", self.path()),
            Self::Intentions => format!("{}/exact?source=r{row}&destination=d{}", self.path(), row % DESTINATIONS),
        }
    }

    /// Reads the numbers of all rows in the worker's datacenter.
    async fn list(self, session: &mut Session) {
        let field = match self {
            Self::Entries => "Name",
            Self::Intentions => "SourceName",
        };
        let number = |row: &Value| row[field].as_str()?.strip_prefix('r')?.parse::<u64>().ok();
        let numbers = |rows: &Value| rows.as_array()?.iter().map(number).collect::<Option<Value>>();
        let pending = session.invoke("federation.list", self.name(), Value::Null);
        let rows = get(session, self.path()).await;
        let rows = rows.and_then(|rows| numbers(&rows).ok_or_else(|| format!("expected numbered rows, found {rows}")));
        rows.end(session, pending, Value::clone);
    }

    /// Reads the complete rows in the worker's datacenter. Returns whether there was a response.
    async fn dump(self, session: &mut Session) -> bool {
        let pending = session.invoke("federation.dump", self.name(), Value::Null);
        get(session, self.path()).await.end(session, pending, Value::clone).is_some()
    }

    async fn equals_primary(self, session: &mut Session) -> bool {
        let primary = get(session, &format!("{}?dc=dc1", self.path())).await;
        primary.ok().is_some() && get(session, self.path()).await.ok() == primary.ok()
    }
}

async fn get(session: &mut Session, path: &str) -> Completion<Value> {
    consul(session.ask(Method::GET, path, "").await, &[], body_json).for_read()
}

/// The result of a write in the history: whether the secondary that answered says that its copy has the write.
fn replicated(reply: &Reply) -> Result<Value, String> {
    if body_json(reply)? == false {
        return Err("an unconditional write was refused".to_owned());
    }
    Ok(json!({"replicated": reply.headers.get("x-weft-replicated").is_some_and(|value| value == "true")}))
}
