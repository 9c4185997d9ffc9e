//! The writes of one day. Every object has a new name, and the live state has the same size each evening.

use std::fmt;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::join_all;
use serde_json::json;

use super::mesh::{Datacenter, Mesh, Token, allow, send, send_as};

/// A machine has five new names: those of its node, service, instance, check and key.
const NAMES_PER_MACHINE: usize = 5;
/// A machine takes five of the 128 operations of a transaction.
const MACHINES_PER_TRANSACTION: usize = 25;

/// With this many entries in a run, the Raft log has reached its limit of 50,000 before the middle.
const LOG_ENTRIES: usize = 140_000;

/// The number of objects that each datacenter gets in a day. Only the primary gets intentions.
pub(super) struct Churn {
    days: usize,
    machines: usize,
    sessions: usize,
    tokens: usize,
    sidecars: usize,
    intentions: usize,
    /// Writes to a key that exists.
    updates: usize,
}

impl Churn {
    pub(super) fn new(names: usize, days: usize) -> Self {
        let daily = names.div_ceil(2 * days);
        let sessions = daily.div_ceil(50);
        let tokens = daily.div_ceil(150);
        let sidecars = daily.div_ceil(300);
        let intentions = daily.div_ceil(50);
        let machines = daily.saturating_sub(sessions + tokens + sidecars + intentions / 2).div_ceil(NAMES_PER_MACHINE);
        Self { days, machines, sessions, tokens, sidecars, intentions, updates: daily.min(LOG_ENTRIES / days) }
    }

    /// Writes the intentions of earlier days, so that the history of policy is full before the middle of a shorter run too.
    pub(super) async fn fill_history(&self, mesh: &Mesh) {
        // Each intention makes two revisions, and the run itself writes the rest within its first third.
        let of_run = self.intentions * self.days;
        let missing = (weft_state::history::REVISIONS_MAX / 2).saturating_sub(of_run / 3);
        for number in 0..missing.min(2 * of_run) {
            let service = name("old", 0, number);
            create_intention(mesh, &service, number).await;
            until_copied(mesh, &service, 200).await;
            delete_intention(mesh, &service, number).await;
            until_copied(mesh, &service, 404).await;
        }
    }

    pub(super) async fn run_day(&self, mesh: &Mesh, day: usize) {
        let intentions = each(self.intentions, |number| async move {
            create_intention(mesh, &name("new", day, number), number).await;
            delete_intention(mesh, &name("new", day - 1, number), number).await;
        });
        tokio::join!(intentions, join_all(mesh.datacenters.iter().map(|datacenter| self.run_in(datacenter, day))));
    }

    async fn run_in(&self, datacenter: &Datacenter, day: usize) {
        let updates = each(self.updates, |turn| async move {
            send(datacenter.server(turn), "PUT", "/v1/kv/counter", turn).await;
        });
        tokio::join!(
            updates,
            self.replace_machines(datacenter, day),
            datacenter.register_web(day),
            each(self.sessions, |number| take_lock(datacenter, day, number)),
            each(self.tokens, |number| revoke_leaf(datacenter, day, number)),
            each(self.sidecars, |number| register_sidecar(datacenter, day, number)),
        );
    }

    /// The operations are text, because an unoptimized test would spend more time on JSON values than the servers on them.
    async fn replace_machines(&self, datacenter: &Datacenter, day: usize) {
        let address = datacenter.cluster.address(200);
        let operations = |number| {
            let old = name(datacenter.name, day - 1, number);
            let new = name(datacenter.name, day, number);
            format!(
                r#"{{"Node": {{"Verb": "delete", "Node": {{"Node": "node-{old}"}}}}}},
                {{"Node": {{"Verb": "set", "Node": {{"Node": "node-{new}", "Address": "{address}"}}}}}},
                {{"Service": {{"Verb": "set", "Node": "node-{new}",
                    "Service": {{"ID": "instance-{new}", "Service": "service-{new}", "Port": 80}}}}}},
                {{"Check": {{"Verb": "set", "Check": {{"Node": "node-{new}", "CheckID": "check-{new}",
                    "Name": "alive", "ServiceID": "instance-{new}", "Status": "passing"}}}}}},
                {{"KV": {{"Verb": "set", "Key": "day-{day}/{new}", "Value": "MQ=="}}}}"#
            )
        };

        let machines: Vec<String> = (0..self.machines).map(operations).collect();
        for (turn, batch) in machines.chunks(MACHINES_PER_TRANSACTION).enumerate() {
            send(datacenter.server(turn), "PUT", "/v1/txn", format!("[{}]", batch.join(","))).await;
        }
        send(&datacenter.agent, "DELETE", &format!("/v1/kv/day-{}/?recurse", day - 1), "").await;
    }
}

impl fmt::Display for Churn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [machines, sessions, tokens, sidecars] =
            [self.machines, self.sessions, self.tokens, self.sidecars].map(|daily| 2 * daily * self.days);
        let intentions = self.intentions * self.days;
        let names = machines * NAMES_PER_MACHINE + sessions + tokens + sidecars + intentions;
        write!(
            f,
            "{names} new names ({machines} each of nodes, services, instances, checks and keys, {sessions} sessions, \
             {intentions} intentions, {tokens} revoked tokens, {sidecars} sidecars)"
        )
    }
}

/// All names have the same length, so that later ones take no more room.
fn name(prefix: &str, day: usize, number: usize) -> String {
    format!("{prefix}-{day:03}-{number:04}")
}

/// Runs numbered tasks concurrently, so that their writes share the syncs of the Raft log.
async fn each<F: Future<Output = ()>>(count: usize, task: impl FnMut(usize) -> F) {
    futures::stream::iter(0..count).for_each_concurrent(32, task).await;
}

async fn create_intention(mesh: &Mesh, service: &str, turn: usize) {
    allow(mesh.primary().server(turn), &[&format!("caller-{service}")], service).await;
}

async fn delete_intention(mesh: &Mesh, service: &str, turn: usize) {
    send(mesh.primary().server(turn), "DELETE", &format!("/v1/config/service-intentions/{service}"), "").await;
}

/// Waits until the secondary answers for the intentions of a service with this status. It would not record an entry that
/// is deleted before it is copied.
async fn until_copied(mesh: &Mesh, service: &str, status: u16) {
    let secondary = mesh.datacenters[1].server(0);
    let path = format!("/v1/config/service-intentions/{service}?stale&token={}", super::mesh::MANAGEMENT);
    let deadline = Instant::now() + Duration::from_secs(60);

    while secondary.try_send("GET", &path, "").await.unwrap().status != status {
        assert!(Instant::now() < deadline, "the secondary has not copied the intentions of {service}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn take_lock(datacenter: &Datacenter, day: usize, number: usize) {
    let server = datacenter.server(number);
    let session = json!({"TTL": "60s", "Behavior": "delete", "LockDelay": "1s"});
    let session = send(server, "PUT", "/v1/session/create", session).await.json();
    let id = session["ID"].as_str().unwrap();

    let acquired = send(server, "PUT", &format!("/v1/kv/{}?acquire={id}", name("lock", day, number)), "").await;
    assert_eq!(acquired.json(), true);
    send(server, "PUT", &format!("/v1/session/destroy/{id}"), "").await;
}

/// Deletes a token that holds a leaf. Every other one is of `web`, so that its revocation reaches the running proxies.
async fn revoke_leaf(datacenter: &Datacenter, day: usize, number: usize) {
    let server = datacenter.server(number);
    let service = if number.is_multiple_of(2) { "web".to_owned() } else { name("holder", day, number) };
    let fields = json!({"Local": datacenter.name != "dc1", "ServiceIdentities": [{"ServiceName": service}]});
    let token = Token::create_with(server, fields).await;

    send_as(&token.secret, server, "GET", &format!("/v1/agent/connect/ca/leaf/{service}"), "").await;
    send(server, "DELETE", &token.path, "").await;
}

/// Registers and deregisters a sidecar with its own token, and with an upstream whose instances `dc1` has to copy.
async fn register_sidecar(datacenter: &Datacenter, day: usize, number: usize) {
    let service = name("sidecar", day, number);
    let token = Token::create(&datacenter.agent, &service).await;
    // No proxy runs, so nothing listens on these ports.
    let port = 2000 + 2 * u16::try_from(number).unwrap();
    let upstream =
        json!({"DestinationName": name("upstream", day, number), "Datacenter": "dc2", "LocalBindPort": port + 1});

    datacenter.register(&service, port, vec![upstream], &token.secret).await;
    datacenter.deregister(&service).await;
    send(&datacenter.agent, "DELETE", &token.path, "").await;
}
