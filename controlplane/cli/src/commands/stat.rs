//! `weft stat`: requests, errors and latency of each service.

use serde_json::{Value, json};

use crate::client::{Client, HttpFlags};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::figures::{self, CallFlags, rows};
use crate::output::{self, plain};
use crate::view::{View, ViewFlags};

/// Show requests, errors and latency of each service
///
/// The figures are those of the calls to the service, as the sidecars of its callers see them. A service is failing if
/// none of its instances passes its checks or at least 5 % of the calls fail, and degraded if some instances do not
/// pass or 1 % of the calls fail. Exit code 0 means that no listed service is failing, 2 that one is, 1 an error.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft stat
  weft stat api db --window 1h
  weft stat --from web --watch")]
pub(crate) struct Stat {
    /// Names of the services [default: all services of the mesh]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    calls: CallFlags,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    http: HttpFlags,
}

const FAILING: &str = "failing";

const TCP_HINT: &str =
    "Requests and latency need the protocol http, http2 or grpc in the service's service-defaults.\n";

/// From this share of errors on, a service is degraded, as in the web UI.
const DEGRADED: f64 = 0.01;

impl Stat {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        self.view.show(async || self.read(&client).await).await
    }

    async fn read(&self, client: &Client) -> Result<View, Failure> {
        let edges = self.calls.request(client, "/v1/weft/edges").fetch().await.context("Error reading the calls")?;
        let topology = client.get("/v1/weft/topology").fetch().await.context("Error listing services")?;
        let services = self.services(&edges, &topology)?;
        let has_fault = services.iter().any(|service| service["State"] == FAILING);
        let hint = if services.iter().any(figures::is_tcp) { TCP_HINT } else { "" };
        let text = listing(&services) + hint + &figures::incomplete(&edges);
        let json = json!({
            "Window": edges["Window"],
            "Since": edges["Since"],
            "Servers": edges["Servers"],
            "Omitted": edges["Omitted"],
            "Services": services,
        });
        Ok(View { json, text, has_fault })
    }

    /// The figures of the selected services, each with its state and instances.
    fn services(&self, edges: &Value, topology: &Value) -> Result<Vec<Value>, Failure> {
        let (observed, registered) = (rows(&edges["Services"]), rows(&topology["Services"]));
        let find = |list: &[Value], name: &str| list.iter().find(|service| service["Name"] == name).cloned();
        let mut names = self.services.clone();
        if names.is_empty() {
            let is_filtered = self.calls.from.is_some() || self.calls.to.is_some();
            let in_mesh = registered.iter().filter(|service| service["Mesh"] == true && !is_filtered);
            names = observed.iter().chain(in_mesh).map(|service| plain(&service["Name"])).collect();
            names.sort();
            names.dedup();
        }
        let row = |name: &String| {
            let (figures, service) = (find(observed, name), find(registered, name));
            if figures.is_none() && service.is_none() {
                return Err(Failure::new(format!("Unknown service {name:?}: \"weft catalog services\" lists all")));
            }
            let (mut row, service) = (figures.unwrap_or_else(|| json!({ "Name": name })), service.unwrap_or_default());
            row["State"] = state(&row, &service).into();
            for key in ["Instances", "Passing"] {
                row[key] = service[key].as_u64().unwrap_or(0).into();
            }
            Ok(row)
        };
        names.iter().map(row).collect()
    }
}

fn state(figures: &Value, service: &Value) -> &'static str {
    match service["Status"].as_str() {
        _ if figures::is_failing(figures) => FAILING,
        Some("critical") => FAILING,
        _ if figures["ErrorRate"].as_f64() >= Some(DEGRADED) => "degraded",
        Some("passing") => "healthy",
        Some(_) => "degraded",
        None => "unknown",
    }
}

fn listing(services: &[Value]) -> String {
    if services.is_empty() {
        return "No service of the mesh matches. Sidecars report their calls every five seconds.\n".to_owned();
    }
    let heading = ["Service", "State", "Instances", "Requests/s", "Errors", "p50", "p95", "p99", "Conns"];
    let rows = services.iter().map(|service| {
        let [name, state] = ["Name", "State"].map(|key| plain(&service[key]));
        let [p50, p95, p99] = ["P50", "P95", "P99"].map(|key| figures::latency(&service[key]));
        let instances = format!("{}/{}", service["Passing"], service["Instances"]);
        let (rate, errors) = (figures::rate(service), figures::errors(service));
        [name, state, instances, rate, errors, p50, p95, p99, figures::count(&service["Connections"])]
    });
    output::table(&std::iter::once(heading.map(str::to_owned)).chain(rows).collect::<Vec<_>>())
}
