//! One run of a simulated server, from its start to its crash.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use weft_raft::peer::PeerIdentity;
use weft_raft::{Config, Raft, Server as Member, StartError};
use weft_state::{State, Store};

use crate::disk::{DiskState, SimDisk};
use crate::net::SimNet;
use crate::plan::Plan;

pub(crate) struct Server {
    pub(crate) id: u64,
    /// The number of this run of the server, which tells it from earlier runs.
    pub(crate) boot: u64,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Store>,
    /// Cancelled when the simulated server crashes.
    pub(crate) gone: CancellationToken,
}

impl Server {
    pub(crate) async fn start(
        id: u64,
        plan: &Plan,
        net: &Arc<SimNet>,
        disk_state: &Arc<Mutex<DiskState>>,
    ) -> Result<Arc<Self>, StartError> {
        let config = config(id, plan);
        let gone = CancellationToken::new();
        let transport = net.transport(id, Arc::new(PeerIdentity::new(id, "dc1")), gone.clone());
        let (store, proposals) = Store::new(State::default());
        let disk = SimDisk::boot(disk_state);
        let boot = disk.number();
        let raft = Raft::start_on(disk, config, Arc::clone(&store), proposals, transport).await?;
        net.attach(id, raft.inbound());
        Ok(Arc::new(Self { id, boot, raft, store, gone }))
    }
}

pub(crate) fn config(id: u64, plan: &Plan) -> Config {
    Config {
        node_id: id,
        address: member(id).address,
        snapshot_after: plan.snapshot_after,
        log_kept: plan.log_kept,
        verify_every: Duration::from_secs(1),
        leader_timeout: Duration::from_secs(2),
        propose_timeout: Duration::from_secs(6),
        ..Config::default()
    }
}

pub(crate) fn member(id: u64) -> Member {
    let name = format!("server-{id}");
    let address = format!("10.0.0.{id}:8300");
    Member { name, address, server_id: format!("id-{id}"), read_replica: false }
}
