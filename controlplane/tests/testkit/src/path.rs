//! Several pairs of sidecars on one agent, each in front of an application that the test has written itself.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use super::{Agent, Protocol, Scratch, Sidecar, Xds, binary, callee, caller, free_port};

/// The proxy of a sidecar.
#[derive(Clone, Debug)]
pub enum Program {
    Envoy,
    /// The built-in proxy with this number of worker threads.
    Own(usize),
    /// The built-in proxy of another weft binary.
    Released(PathBuf),
}

pub struct Paths {
    pub agent: Agent,
    scratch: Scratch,
    next: AtomicUsize,
}

/// A service with one instance, and a caller of it.
pub struct SidecarPath {
    pub service: String,
    /// The local port on which the service is called.
    pub port: u16,
    pub caller: Sidecar,
    pub callee: Sidecar,
}

/// Serves each connection to a new port in a task of its own, and returns the port.
pub async fn serve<F: Future<Output: Send> + Send + 'static>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // The client may be gone already.
            let _ = stream.set_nodelay(true);
            tokio::spawn(serve(stream));
        }
    });
    port
}

impl Paths {
    pub async fn start() -> Self {
        let scratch = Scratch::new();
        Self { agent: Agent::dev(&scratch).await, scratch, next: AtomicUsize::new(0) }
    }

    /// Registers a new service whose application is on `port`, and starts the sidecars of a caller and of the service.
    pub async fn to(&self, port: u16, protocol: Protocol, programs: &[Program; 2]) -> SidecarPath {
        self.between(self.service(protocol).await, port, programs).await
    }

    /// The same for a service that declares no protocol.
    pub async fn to_undeclared(&self, port: u16, programs: &[Program; 2]) -> SidecarPath {
        self.between(self.name("api"), port, programs).await
    }

    async fn between(&self, service: String, port: u16, [from, to]: &[Program; 2]) -> SidecarPath {
        let callee = self.instance(&service, port, to).await;
        let (caller, port) = self.caller(&service, from).await;
        SidecarPath { service, port, caller, callee }
    }

    /// Defines a new service, and returns its name.
    pub async fn service(&self, protocol: Protocol) -> String {
        let name = self.name("api");
        self.agent
            .write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol.name() }))
            .await;
        name
    }

    /// Registers an instance of a service, and starts its sidecar.
    pub async fn instance(&self, service: &str, port: u16, program: &Program) -> Sidecar {
        let id = self.name("instance");
        let mut registration = callee(service, &id, port, free_port());
        // The connections of a TCP check would count among those of the test.
        registration["Connect"]["SidecarService"]["Check"] = registration["Check"].clone();
        self.agent.register(&registration).await;
        self.sidecar(&id, program).await
    }

    /// Starts the sidecar of a new caller, and returns it with its port for the service.
    pub async fn caller(&self, service: &str, program: &Program) -> (Sidecar, u16) {
        let name = self.name("web");
        let port = free_port();
        let upstreams = json!([{ "DestinationName": service, "LocalBindPort": port }]);
        self.agent.register(&caller(&name, free_port(), &upstreams)).await;
        (self.sidecar(&name, program).await, port)
    }

    async fn sidecar(&self, id: &str, program: &Program) -> Sidecar {
        let Self { agent, scratch, .. } = self;
        match program {
            Program::Envoy => Sidecar::sidecar_for(scratch, agent, id, Xds::Delta).await,
            Program::Own(threads) => Sidecar::built_in_with(&binary(), scratch, agent, id, *threads).await,
            Program::Released(weft) => Sidecar::built_in_with(weft, scratch, agent, id, 1).await,
        }
    }

    fn name(&self, kind: &str) -> String {
        format!("{kind}-{}", self.next.fetch_add(1, Ordering::Relaxed))
    }
}
