//! `weft troubleshoot proxy`: collects the answers that the checks judge.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use weft_api::wire::proxies::{ProxyResources, ProxyRow, UpstreamRow};
use weft_model::Timestamp;

use super::checks::{self, Check, Outcome};
use super::{Sidecar, SidecarFlags};
use crate::client::{Client, HttpFlags, non_empty};
use crate::commands::proxy::resources;
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::labels;
use crate::view::{View, ViewFlags};

/// Check a sidecar, and each step of its calls to one upstream
///
/// The checks cover the sidecar's connection, rejected configuration and certificates; and the upstream's listener,
/// routes, clusters, endpoints, instances, intentions and last refusal. Each failed check says what to do. Exit code 0
/// means that no check has failed, 2 that one has, 1 an error.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft troubleshoot proxy --upstream-envoy-id api --envoy-admin-endpoint 127.0.0.1:19001
  weft troubleshoot proxy --upstream-ip 240.0.0.3
  weft troubleshoot proxy --proxy-id web --upstream api")]
pub(crate) struct Proxy {
    /// ID of the upstream, as "weft troubleshoot upstreams" lists it [env: UPSTREAM_ENVOY_ID]
    #[arg(long, visible_alias = "upstream", value_name = "ID")]
    upstream_envoy_id: Option<String>,
    /// Address that the application of a transparent proxy calls [env: UPSTREAM_IP]
    #[arg(long, value_name = "IP", conflicts_with = "upstream_envoy_id")]
    upstream_ip: Option<String>,
    #[command(flatten)]
    sidecar: SidecarFlags,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// The upstream to check.
enum Wanted {
    Id(String),
    Ip(IpAddr),
}

impl Proxy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let (client, wanted) = (self.http.client(env)?, self.wanted(env)?);
        let read = async || {
            let sidecar = self.sidecar.find(&client, env).await?;
            let answer = resources(&client, &sidecar.row, false).await?.typed;
            let mut checks = of_proxy(&sidecar, &answer).await;
            if let Some(wanted) = &wanted {
                checks.extend(of_upstream(&client, &sidecar.row, &answer, wanted).await);
            }
            let text = checks.iter().map(Check::lines).collect::<String>() + &labels::unreported(&answer.servers);
            let has_fault = checks.iter().any(|check| check.outcome == Outcome::Failed);
            Ok(View { json: json!(checks), text, has_fault })
        };
        self.view.show(read).await
    }

    fn wanted(&self, env: &Env) -> Result<Option<Wanted>, Failure> {
        let given = match (non_empty(&self.upstream_envoy_id), non_empty(&self.upstream_ip)) {
            (None, None) => (env.plain("UPSTREAM_ENVOY_ID"), env.plain("UPSTREAM_IP")),
            flags => flags,
        };
        Ok(match given {
            (Some(id), _) => Some(Wanted::Id(id.to_owned())),
            (None, Some(ip)) => Some(Wanted::Ip(ip.parse().context(format!("--upstream-ip {ip:?}"))?)),
            (None, None) => None,
        })
    }
}

async fn of_proxy(sidecar: &Sidecar, answer: &ProxyResources) -> Vec<Check> {
    let mut checks = checks::connection(&sidecar.row);
    if !answer.connected {
        return checks;
    }
    // weft's own proxy does not get its certificate over xDS, so only its admin API shows it.
    let served = match &sidecar.admin {
        Some(admin) => admin.get("/certs").fetch().await.unwrap_or_default(),
        None => Value::Null,
    };
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let now = weft_api::rfc3339(Timestamp(i64::try_from(seconds).unwrap_or_default() * 1_000_000_000));
    checks.push(checks::certificates(&answer.resources, &served, &now));
    checks
}

async fn of_upstream(client: &Client, proxy: &ProxyRow, answer: &ProxyResources, wanted: &Wanted) -> Vec<Check> {
    let mut upstreams = answer.upstreams.iter();
    let (upstream, id) = match wanted {
        Wanted::Id(id) => {
            // The name alone stands for the only upstream with it, such as `api?dc=dc2`.
            let named: Vec<_> = upstreams.clone().filter(|one| one.id.split('?').next() == Some(id)).collect();
            let only = named.first().copied().filter(|_| named.len() == 1);
            let upstream = upstreams.find(|upstream| upstream.id == *id).or(only);
            (upstream, upstream.map_or_else(|| id.clone(), |upstream| upstream.id.clone()))
        }
        Wanted::Ip(ip) => match upstreams.find(|upstream| upstream.ips.contains(ip)) {
            Some(upstream) => (Some(upstream), upstream.id.clone()),
            None => return vec![checks::no_upstream(&ip.to_string())],
        },
    };
    let mut checks = match upstream {
        Some(upstream) if answer.connected => checks::resources(upstream, &answer.resources),
        Some(_) => Vec::new(),
        None => vec![checks::no_upstream(&id)],
    };
    // A peer has its own catalog and intentions, and a prepared query can lead to any service.
    if id.contains("peer=") || id.starts_with("prepared_query:") {
        return checks;
    }
    let (from, to) = (proxy.service.to_string(), id.split('?').next().unwrap_or_default());
    let port_of = |id: &str| id.split(['?', '&']).find_map(|part| part.strip_prefix("port=")).map(str::to_owned);
    let port = port_of(&id);
    let has_same_name = |other: &UpstreamRow| other.id.split('?').next() == Some(to) && port_of(&other.id) == port;
    if id != to && answer.upstreams.iter().filter(|other| has_same_name(other)).count() > 1 {
        checks.push(Check::note(format!("Instances and intentions are not checked: several upstreams call {to}")));
        return checks;
    }

    let explain = client.get("/v1/weft/explain").param("from", &from).param("to", to);
    match explain.param_if("port", port.as_deref()).read().await {
        Ok(explanation) => checks.extend(checks::call(&from, to, &explanation)),
        Err(error) => checks.push(Check::note(format!("Instances and intentions are not checked: {error}"))),
    }
    let edges = client.get("/v1/weft/edges").param("from", &from).param("to", to).param("window", "1m").read().await;
    checks.extend(edges.ok().and_then(|edges| checks::last_calls(to, &edges)));
    let refusals = client.get("/v1/weft/refusals").param("from", &from).param("to", to).read().await;
    checks.extend(refusals.ok().and_then(|refusals| checks::last_refusal(&refusals)));
    checks
}
