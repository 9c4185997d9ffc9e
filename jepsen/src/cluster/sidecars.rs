//! The services of the workload W6: a client agent with which they are registered, and for each service a sidecar and a
//! small TCP application.
//!
//! ```text
//! caller -> upstream port of the source's sidecar -> mTLS -> the destination's sidecar -> application
//! ```
//!
//! The first sidecar gets its configuration from the client agent, the others from any server.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use http::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use weft_testkit::try_until;

use super::programs::{HOST, Program, Proxy, START, application, register};
use super::servers::Cluster;
use super::system::ask;

/// A service with a sidecar. Each service has all others as upstreams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Web,
    Api,
    /// The service whose sidecar is Envoy, if the test run has one.
    Db,
}

/// All services with sidecars.
pub const SERVICES: [Service; 3] = [Service::Web, Service::Api, Service::Db];

impl Service {
    /// The service's name in the catalog, with which its application answers.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Api => "api",
            Self::Db => "db",
        }
    }

    /// The address at which this service's sidecar accepts calls to `destination`.
    #[must_use]
    pub fn upstream(self, destination: Self) -> SocketAddr {
        self.address(10 + destination as u16)
    }

    fn application(self) -> SocketAddr {
        self.address(0)
    }

    /// The address at which this service's sidecar accepts mutual TLS.
    #[must_use]
    pub fn public_listener(self) -> SocketAddr {
        self.address(1)
    }

    fn admin(self) -> SocketAddr {
        self.address(2)
    }

    fn address(self, offset: u16) -> SocketAddr {
        (HOST, 21_000 + 100 * self as u16 + offset).into()
    }

    fn proxy_id(self) -> String {
        format!("{}-proxy", self.name())
    }

    /// The sidecar's registration.
    fn registration(self) -> Value {
        let upstream = |to: Self| {
            let port = self.upstream(to).port();
            json!({"DestinationName": to.name(), "LocalBindAddress": HOST, "LocalBindPort": port})
        };
        json!({
            "Kind": "connect-proxy",
            "Name": self.proxy_id(),
            "Address": HOST,
            "Port": self.public_listener().port(),
            "Proxy": {
                "DestinationServiceName": self.name(),
                "LocalServiceAddress": HOST,
                "LocalServicePort": self.application().port(),
                "Upstreams": SERVICES.into_iter().filter(|to| *to != self).map(upstream).collect::<Value>(),
            },
        })
    }
}

/// The running client agent, sidecars and applications. Dropping the value ends them.
pub struct Sidecars {
    /// The client agent, then the sidecars in the order of [`SERVICES`].
    programs: Vec<Program>,
    applications: JoinSet<()>,
}

impl Sidecars {
    /// Starts the client agent, registers the services, and starts their applications and sidecars.
    ///
    /// # Errors
    /// When a process cannot be started, a port is in use, or a registration does not reach the catalog.
    pub async fn start(cluster: &Cluster, envoy: Option<&Path>) -> Result<Self> {
        let (program, agent) = Program::client_agent(cluster, "apps", 1)?;
        let mut all = Self { programs: vec![program], applications: JoinSet::new() };
        let servers = cluster.members().iter().map(|name| cluster.address(name)).collect::<Result<Vec<_>>>()?;
        for service in SERVICES {
            register(agent, &service.registration()).await?;
            all.applications.spawn(application(service.application(), service.name().to_owned()).await?);
        }
        for service in SERVICES {
            let control_plane = if service == Service::Web { &[agent][..] } else { &servers };
            let envoy = if service == Service::Db { envoy } else { None };
            let proxy = Proxy { id: &service.proxy_id(), admin: service.admin(), agent, control_plane, envoy };
            all.programs.push(Program::proxy(cluster, &proxy)?);
        }
        Ok(all)
    }

    /// Suspends or resumes the client agent. Its sidecar goes on with its calls, but gets no updates.
    pub fn pause_agent(&self, is_paused: bool) {
        self.programs[0].signal(if is_paused { Signal::STOP } else { Signal::CONT });
    }

    /// Kills a service's sidecar, starts it again after a pause, and waits until it is ready.
    ///
    /// # Errors
    /// When the sidecar cannot be started, or does not become ready.
    pub async fn restart(&self, service: Service, pause: Duration) -> Result<()> {
        let program = &self.programs[1 + service as usize];
        program.signal(Signal::KILL);
        tokio::time::sleep(pause).await;
        program.start_again()?;

        try_until(START, async move || {
            let is_ready = ask(service.admin(), Method::GET, "/ready", "").await.is_ok_and(|reply| reply.status == 200);
            ensure!(is_ready, "the sidecar of {} is not ready after {START:?}", service.name());
            Ok(())
        })
        .await
    }
}
