//! A real Envoy that receives its resources over ADS from the test process.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;
use tonic::transport::server::TcpIncoming;
use weft_xds::StaticSource;
use weft_xds::ads::{Ads, Config};
use weft_xds::ledger::Ledger;
use weft_xds::set::ResourceSet;

use super::until::until_some;

/// A running Envoy. Dropping this value ends the process.
pub(crate) struct Envoy {
    process: Child,
    source: StaticSource,
    ledger: Ledger,
    folder: tempfile::TempDir,
}

impl Envoy {
    /// Starts an Envoy that has no resources yet.
    pub(crate) fn start() -> Self {
        let (source, ledger) = (StaticSource::default(), Ledger::default());
        let ads = Ads::new(source.clone(), ledger.clone(), Config::default());
        let port = free_port();
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], port).into()).unwrap().with_nodelay(Some(true));
        tokio::spawn(tonic::transport::Server::builder().add_service(ads).serve_with_incoming(incoming));
        let folder = tempfile::tempdir().unwrap();
        let bootstrap = folder.path().join("bootstrap.json");
        std::fs::write(&bootstrap, bootstrap_for(port).to_string()).unwrap();
        let log = std::fs::File::create(folder.path().join("log")).unwrap();
        let mut command = Command::new(binary());
        command.args(["--concurrency", "1", "--disable-hot-restart", "--log-level", "warning", "-c"]).arg(&bootstrap);
        let process = command.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        Self { process, source, ledger, folder }
    }

    /// Sends a resource set to Envoy, and waits until Envoy has acknowledged all resources.
    ///
    /// # Errors
    /// Envoy has rejected a resource, or did not acknowledge all resources in time.
    pub(crate) async fn take(&self, set: ResourceSet) -> Result<(), String> {
        let refusals = self.ledger.totals().nacks;
        let index = self.source.set(set);
        let records = || serde_json::to_string_pretty(&self.ledger.list()).unwrap();
        let result = until_some(async || match self.ledger.totals().nacks > refusals {
            true => Some(Err(records())),
            false => (self.ledger.change_status(index).enforcing > 0).then_some(Ok(())),
        });
        let late = || format!("Envoy did not acknowledge all resources in time: {}\n{}", records(), self.log());
        result.await.unwrap_or_else(|| Err(late()))
    }

    /// The log of Envoy.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.folder.path().join("log")).unwrap()).into_owned()
    }
}

impl Drop for Envoy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The path of the Envoy binary.
fn binary() -> PathBuf {
    if let Some(named) = std::env::var_os("WEFT_ENVOY") {
        return named.into();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join("envoy")).find(|file| file.is_file());
    found.expect("no Envoy found: run `make test`, which installs Envoy, or set WEFT_ENVOY to its path")
}

/// Returns a free port that no other test of this process uses. It is below the range of ports for outgoing
/// connections.
pub(crate) fn free_port() -> u16 {
    static GIVEN: AtomicU16 = AtomicU16::new(0);
    let first = 12_000 + u16::try_from(std::process::id() % 18).unwrap() * 1000;
    let mut ports = std::iter::repeat_with(|| first + GIVEN.fetch_add(1, Ordering::Relaxed)).take(1000);
    let free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    ports.find(free).expect("a free port")
}

fn bootstrap_for(ads_port: u16) -> serde_json::Value {
    let ads = json!({ "ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3" });
    let address = json!({ "socket_address": { "address": "127.0.0.1", "port_value": ads_port } });
    let http2 = json!({
        "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
        "explicit_http_config": { "http2_protocol_options": {} },
    });
    json!({
        "node": { "id": "proxy", "cluster": "api" },
        "layered_runtime": { "layers": [
            { "name": "base", "static_layer": { "re2.max_program_size.error_level": 1_048_576 } },
        ] },
        "dynamic_resources": {
            "lds_config": ads,
            "cds_config": ads,
            "ads_config": {
                "api_type": "DELTA_GRPC",
                "transport_api_version": "V3",
                "grpc_services": [{ "envoy_grpc": { "cluster_name": "control" } }],
            },
        },
        "static_resources": { "clusters": [{
            "name": "control",
            "type": "STATIC",
            "typed_extension_protocol_options": { "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": http2 },
            "load_assignment": { "cluster_name": "control", "endpoints": [
                { "lb_endpoints": [{ "endpoint": { "address": address } }] },
            ] },
        }] },
    })
}
