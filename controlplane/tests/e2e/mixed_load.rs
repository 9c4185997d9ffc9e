//! Load test with all protocols and continuous changes at the same time, for `MIXED_MINUTES` minutes (default: 3).
//! The sidecars are the built-in proxy, and call each other over links with a delay.

mod applications;
mod clients;

use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use rcgen::KeyPair;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::time::sleep;
use weft_testkit::{Agent, Line, Link, Protocol, Scratch, Sidecar, callee, caller, free_port, http2_at_once, until};

use self::applications::Applications;
use self::clients::{Clients, exchange};

/// The allowed memory growth of both sidecars in KiB.
const GROWTH_MAX: u64 = 8 << 10;
/// How long the memory has to stay the same before it is compared.
const REST: Duration = Duration::from_secs(15);
/// By how many KiB the memory of idle proxies varies, because their allocator takes and returns pages.
const NOISE: u64 = 512;

/// The delay between two sidecars in each direction.
const DELAY: Duration = Duration::from_millis(5);
/// The number of TCP connections that stay open for the whole test.
const OPEN_CONNECTIONS: usize = 1000;
/// The number of calls that an instance gets before it is deregistered.
const CALLS_PER_INSTANCE: u64 = 50;
/// The time limit for each change to the mesh.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest time of a round of changes. Each round uses up ports.
const ROUND: Duration = Duration::from_secs(10);
/// The proxies keep each old root for two hours or more, so many more rotations would look like a leak.
const ROUNDS_PER_ROOT: usize = 6;

struct Mesh {
    /// The services with HTTP, gRPC and TCP.
    services: [Service; 3],
    applications: Applications,
    agent: Agent,
    scratch: Scratch,
}

/// A service that has the name of its protocol, with its first instance and a caller.
struct Service {
    name: &'static str,
    /// The port of the application, which all instances share.
    application: u16,
    first: Instance,
    caller: Sidecar,
    /// The local port on which the service is called.
    upstream: u16,
}

struct Instance {
    sidecar: Sidecar,
    _link: Link,
}

impl Instance {
    /// Starts a sidecar that is registered with the port of a link to it.
    async fn start(scratch: &Scratch, agent: &Agent, service: &str, id: &str, application: u16) -> Self {
        let port = free_port();
        let link = Link::to(port, DELAY).await;
        let mut registration = callee(service, id, application, link.port);
        let sidecar = &mut registration["Connect"]["SidecarService"];
        sidecar["Proxy"] = json!({ "Config": { "bind_address": "127.0.0.1", "bind_port": port } });
        // The link would pass a TCP check before the sidecar listens.
        sidecar["Check"] = json!({ "CheckID": id, "TTL": "24h", "Status": "critical" });
        agent.register(&registration).await;
        let sidecar = Sidecar::built_in_sidecar_for(scratch, agent, id).await;
        agent.put(&format!("/v1/agent/check/pass/{id}"), &Value::Null).await;
        Self { sidecar, _link: link }
    }
}

impl Service {
    async fn start(scratch: &Scratch, agent: &Agent, protocol: Protocol, application: u16) -> Self {
        let name = protocol.name();
        let upstream = free_port();
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": name })).await;
        let first = Instance::start(scratch, agent, name, &format!("{name}-1"), application).await;
        let web = format!("web-{name}");
        let upstreams = json!([{ "DestinationName": name, "LocalBindPort": upstream }]);
        agent.register(&caller(&web, free_port(), &upstreams)).await;
        let caller = Sidecar::built_in_sidecar_for(scratch, agent, &web).await;
        let service = Self { name, application, first, caller, upstream };
        service.until_one_endpoint().await;
        service
    }

    async fn until_one_endpoint(&self) {
        let filter = format!("^cluster\\.{}\\..*membership_(total|healthy)$", self.name);
        until("the caller's sidecar has one endpoint", TIMEOUT, async || {
            let found = self.caller.stats(&filter).await;
            !found.is_empty() && found.values().all(|endpoints| *endpoints == 1)
        })
        .await;
    }
}

impl Mesh {
    async fn start() -> Self {
        let scratch = Scratch::new();
        let applications = Applications::start().await;
        let agent = Agent::dev(&scratch).await;
        let services = [
            Service::start(&scratch, &agent, Protocol::Http, applications.http).await,
            Service::start(&scratch, &agent, Protocol::Grpc, applications.http).await,
            Service::start(&scratch, &agent, Protocol::Tcp, applications.tcp).await,
        ];
        Self { services, applications, agent, scratch }
    }

    fn upstreams(&self) -> [u16; 3] {
        self.services.each_ref().map(|service| service.upstream)
    }

    fn memory(&self) -> [u64; 3] {
        self.services.each_ref().map(|service| service.caller.memory() + service.first.sidecar.memory())
    }

    /// The memory of both sidecars in KiB for each protocol, once it has stayed the same for a while after the load: the
    /// allocator returns freed memory late.
    async fn memory_at_rest(&self) -> [u64; 3] {
        let mut last = self.memory();
        let mut since = Instant::now();
        until("the memory stays the same", TIMEOUT * 2, async || {
            let now = self.memory();
            if now.iter().zip(last).any(|(now, last)| now.abs_diff(last) > NOISE) {
                (last, since) = (now, Instant::now());
            }
            since.elapsed() >= REST
        })
        .await;
        self.memory()
    }

    /// Calls the services with all protocols while the mesh changes, for this number of rounds or longer, and for this time.
    async fn load(&self, open: &mut [Line], rounds: usize, time: Duration) {
        let clients = Clients::default();
        let upstreams = self.upstreams();
        // A WebSocket to the second instance would end with that instance.
        let websocket = crate::built_in_proxy::upgraded(upstreams[0]).await.unwrap();
        let changes = async {
            let begin = Instant::now();
            let mut round = 0;
            while round < rounds || begin.elapsed() < time {
                tokio::join!(self.change(round, time, &clients), sleep(ROUND));
                round += 1;
                println!("round {round} after {:.0?}: {:?} KiB", begin.elapsed(), self.memory());
            }
            clients.stop();
        };
        tokio::join!(changes, clients.run(upstreams, websocket, open));
        clients.print();
        until("each cancellation has reached the application", TIMEOUT, async || self.applications.waiting() == 0)
            .await;
        use_all(open).await;
    }

    /// Makes changes during the calls: writes an intention for another service, rotates the CA root, and adds and removes
    /// instances. `time` is that of the whole load.
    async fn change(&self, round: usize, time: Duration, clients: &Clients) {
        if round.is_multiple_of(ROUNDS_PER_ROOT) {
            // An old root is removed after twice this time, and its open connections are closed then.
            let lifetime = format!("{}s", time.as_secs().max(3600));
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
            let config = json!({ "Provider": "consul", "Config": { "PrivateKey": key, "LeafCertTTL": lifetime } });
            self.agent.put("/v1/connect/ca/configuration", &config).await;
        }
        join_all(self.services.iter().map(async |service| {
            self.agent.intend("nobody", service.name, if round.is_multiple_of(2) { "deny" } else { "allow" }).await;
            self.add_and_remove_instance(service, clients).await;
        }))
        .await;
        for reply in http2_at_once(self.upstreams()[1], 100, vec![b'x'; 100_000]).await.unwrap() {
            assert_eq!(reply.status, 200);
        }
    }

    async fn add_and_remove_instance(&self, service: &Service, clients: &Clients) {
        // With the ID of an earlier instance, a sidecar would start with the saved configuration and port of that one.
        let id = format!("{}-{}", service.name, rand::random::<u64>());
        let second = Instance::start(&self.scratch, &self.agent, service.name, &id, service.application).await;
        until("the new instance gets enough calls", TIMEOUT, async || {
            sleep(ROUND / 20).await;
            second.sidecar.sum_of_stats("^server.worker_.*calls_total$").await > CALLS_PER_INSTANCE
        })
        .await;
        self.agent.deregister(&id).await;
        service.until_one_endpoint().await;
        // The statistics of the removed sidecar do not show the calls that are still on the link.
        clients.until_current_calls_end().await;
    }
}

async fn use_all(open: &mut [Line]) {
    for some in open.chunks_mut(50) {
        try_join_all(some.iter_mut().map(exchange)).await.expect("the open TCP connections work");
    }
}

mod alone {
    use super::*;

    #[tokio::test]
    #[ignore = "takes minutes: make nightly"]
    async fn mixed_load_causes_no_failed_call_and_no_memory_growth() {
        let minutes = std::env::var("MIXED_MINUTES").map_or(3, |minutes| minutes.parse().unwrap());
        // This process has both ends of the open connections.
        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
        let mesh = Mesh::start().await;
        let mut open = Vec::new();
        for _ in 0..OPEN_CONNECTIONS {
            open.push(Line::open(mesh.upstreams()[2]).await.unwrap());
        }
        use_all(&mut open).await;
        // After two rounds, all code paths have run once.
        mesh.load(&mut open, 2, Duration::ZERO).await;
        let before = mesh.memory_at_rest().await;
        mesh.load(&mut open, 0, Duration::from_secs(minutes * 60)).await;
        let after = mesh.memory_at_rest().await;
        println!("memory of both sidecars in KiB, for HTTP, gRPC and TCP: {before:?} before, {after:?} after");
        let grows = before.iter().zip(after).any(|(before, after)| after > before + GROWTH_MAX);
        assert!(!grows, "expected a memory growth of at most {GROWTH_MAX} KiB");
    }
}
