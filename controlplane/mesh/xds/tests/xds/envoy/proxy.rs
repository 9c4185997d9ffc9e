//! A real Envoy that receives its resources over ADS from the test process.

use std::process::Command;

use serde_json::json;
use tonic::transport::server::TcpIncoming;
use weft_testkit::{Process, SECOND, SMALL_ENVOY, Scratch, envoy_binary, free_port, until_ok};
use weft_xds::StaticSource;
use weft_xds::ads::{Ads, Config};
use weft_xds::ledger::Ledger;
use weft_xds::set::ResourceSet;

/// A running Envoy. Dropping this value ends the process.
pub(crate) struct Envoy {
    process: Process,
    source: StaticSource,
    ledger: Ledger,
    _folder: Scratch,
}

impl Envoy {
    /// Starts an Envoy that has no resources yet.
    pub(crate) fn start() -> Self {
        let source = StaticSource::default();
        let ledger = Ledger::default();
        let ads = Ads::new(source.clone(), ledger.clone(), Config::default());
        let port = free_port();
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], port).into()).unwrap().with_nodelay(Some(true));
        tokio::spawn(tonic::transport::Server::builder().add_service(ads).serve_with_incoming(incoming));
        let folder = Scratch::new();
        let bootstrap = folder.path().join("bootstrap.json");
        std::fs::write(&bootstrap, bootstrap_for(port).to_string()).unwrap();
        let mut command = Command::new(envoy_binary());
        let process = Process::start("envoy", command.args(SMALL_ENVOY).arg("-c").arg(&bootstrap), folder.path());
        Self { process, source, ledger, _folder: folder }
    }

    /// Sends a resource set to Envoy, and waits until Envoy has acknowledged all resources.
    ///
    /// # Errors
    /// Envoy has rejected a resource.
    pub(crate) async fn take(&self, set: ResourceSet) -> Result<(), String> {
        let refusals = self.ledger.totals().nacks;
        let index = self.source.set(set);
        let records = || serde_json::to_string_pretty(&self.ledger.list()).unwrap();
        let result = async || match self.ledger.totals().nacks > refusals {
            true => Ok(Err(records())),
            false if self.ledger.change_status(index).enforcing > 0 => Ok(Ok(())),
            false => Err(records()),
        };
        until_ok("Envoy acknowledges all resources", 20 * SECOND, result).await.0
    }

    /// The log of Envoy.
    pub(crate) fn log(&self) -> String {
        self.process.log()
    }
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
