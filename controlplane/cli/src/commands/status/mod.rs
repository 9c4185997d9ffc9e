//! `weft status`: reads the answers of several endpoints, which `parts` judges.

mod parts;

use serde::de::DeserializeOwned;
use serde_json::json;
use weft_api::wire::access_logs::RefusalsAnswer;
use weft_api::wire::edges::EdgesAnswer;
use weft_api::wire::topology::Topology;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, Failure};
use weft_client::{ClientError, Request};
use weft_model::{ErrorCode, ServiceName};
use weft_policy::observed::proxies::AllProxies;

use crate::kubeconfig::{Connection, MeshFlags};
use crate::output;
use crate::view::{View, ViewFlags};
use parts::{Part, State};

/// Show whether the mesh is well, and what to run next
///
/// The command judges servers, agents, services, proxies, config entries and other datacenters, as far as the token may read
/// them. Calls count for one minute. Exit code 0 means that nothing is wrong, 2 that something is or is not known, 1 an error.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft status
  weft status --watch")]
pub(crate) struct Status {
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    mesh: MeshFlags,
}

const WINDOW: &str = "1m";

impl Status {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let connection = self.mesh.connect(env, []).await?;
        self.view.show(async || read(&connection).await.map(|all| view(all, &self.mesh))).await
    }
}

async fn read(connection: &Connection) -> Result<Parts, Failure> {
    let client = &connection.client.clone().expecting_filtered();
    let mut all = Parts { found: Vec::new(), is_all: true };
    let trouble = match client.get("/v1/status/leader").read::<String>().await {
        Ok(leader) => leader.is_empty().then(|| "there is no leader".to_owned()),
        Err(ClientError::Status { status, text, .. }) if status.is_server_error() => Some(text),
        Err(error) => return Err(error).context("Error reading the status"),
    };
    if let Some(trouble) = trouble {
        all.found.push(parts::no_leader(&trouble));
        return Ok(all);
    }
    if client.awaits_restore().await {
        all.found.push(parts::no_authority());
        return Ok(all);
    }
    let answer = client.get("/v1/weft/topology").send().await.context("Error listing services")?;
    let mut topology: Topology = answer.read().context("Error listing services")?;
    let is_hidden = answer.is_filtered() && topology.services.is_empty();
    if is_hidden && client.token().is_none() {
        return Err(Failure::new("The state of the mesh is not known without a token."));
    }
    all.is_all = !answer.is_filtered();
    let shows = |name: &ServiceName| connection.shows(name.as_str()) && client.includes(name.as_str());
    topology.services.retain(|service| shows(&service.name));
    let calls = |path| client.get(path).param("window", WINDOW);
    let mut edges = calls("/v1/weft/edges").read::<EdgesAnswer>().await;
    let newest = client.get("/v1/weft/edges").param("window", "10s").read::<EdgesAnswer>().await;
    let mut newest = newest.unwrap_or_default();
    let mut refusals = calls("/v1/weft/refusals").read::<RefusalsAnswer>().await;
    let mut proxies = client.get("/v1/weft/proxies").param("all", "").read::<AllProxies>().await;
    edges.iter_mut().chain([&mut newest]).for_each(|it| it.edges.retain(|edge| shows(&edge.from) || shows(&edge.to)));
    refusals.iter_mut().for_each(|it| it.pairs.retain(|pair| pair.from.iter().chain([&pair.to]).any(shows)));
    proxies.iter_mut().for_each(|it| it.proxies.retain(|proxy| shows(&proxy.service)));

    all.read("Servers", client.get("/v1/operator/autopilot/state"), parts::servers).await;
    all.read("Agents", client.get("/v1/agent/members"), |rows: &Vec<_>| parts::agents(rows)).await;
    all.found.extend(edges.as_ref().ok().and_then(parts::reports));
    all.add("Services", edges, |edges| {
        Some(if is_hidden { parts::hidden() } else { parts::services(&topology, edges, &newest) })
    });
    all.add("Proxies", proxies, parts::proxies);
    all.add("Refused", refusals, parts::refusals);

    let findings = client.get("/v1/weft/lint").read::<Vec<_>>().await;
    let protections = findings.as_deref().ok().and_then(parts::protections);
    all.add("Config", findings, |findings| Some(parts::lint(findings)));
    all.found.extend(protections);

    all.read("Invariants", client.get("/v1/weft/prove"), parts::invariants).await;
    all.read("Canaries", client.get("/v1/weft/canaries"), |rows: &Vec<_>| parts::canaries(rows)).await;
    all.read("Datacenter", client.get("/v1/weft/datacenters"), parts::datacenters).await;
    all.read("Peers", client.get("/v1/peerings"), |rows: &Vec<_>| parts::peers(rows)).await;
    if connection.is_kubernetes() {
        // These commands need an agent.
        let needs_agent =
            |next: &&mut String| !["weft stat", "weft troubleshoot"].iter().any(|it| next.starts_with(it));
        for next in all.found.iter_mut().filter_map(|part| part.next.as_mut()).filter(needs_agent) {
            "weft k8s check".clone_into(next);
        }
    }
    Ok(all)
}

struct Parts {
    found: Vec<Part>,
    /// Whether the token may read the whole mesh.
    is_all: bool,
}

impl Parts {
    async fn read<T: DeserializeOwned + Default>(
        &mut self,
        name: &'static str,
        request: Request<'_>,
        judge: fn(&T) -> Option<Part>,
    ) {
        self.add(name, request.read().await, judge);
    }

    /// `judge` returns `None` for a part that the mesh does not have.
    fn add<T>(&mut self, name: &'static str, answer: Result<T, ClientError>, judge: impl Fn(&T) -> Option<Part>) {
        let part = match answer {
            Ok(answer) => judge(&answer),
            Err(ClientError::Status { code: Some(ErrorCode::Denied), .. }) => {
                self.is_all = false;
                None
            }
            // The server is older than this feature.
            Err(ClientError::Status { code: Some(ErrorCode::UnknownPath), .. }) => None,
            Err(error) => Some(Part::new(State::Unknown, format!("not known: {error}"))),
        };
        self.found.extend(part.map(|part| Part { name, ..part }));
    }
}

fn view(Parts { found: mut parts, is_all }: Parts, mesh: &MeshFlags) -> View {
    parts.iter_mut().filter_map(|part| part.next.as_mut()).for_each(|next| *next = mesh.in_context(next));
    let parts = &parts;
    let has_fault = parts.iter().any(|part| matches!(part.state, State::Failing | State::Unknown));
    let rows = parts.iter().map(|part| [format!("{} {}", part.state.sign(), part.name), part.summary.clone()]);
    let scope = if is_all { "" } else { ", as far as the token may read it" };
    let verdict = match (has_fault, parts.iter().any(|part| part.state == State::Note)) {
        (true, _) => "The mesh needs attention. Next:".to_owned(),
        (false, true) => format!("No part of the mesh fails{scope}. To look into the notes (!):"),
        (false, false) => format!("The mesh is well{scope}. Next:"),
    };
    let of = |state| parts.iter().filter(move |part| part.state == state).filter_map(|part| part.next.as_deref());
    let mut next = Vec::new();
    for command in [State::Failing, State::Unknown, State::Note, State::Well].into_iter().flat_map(of) {
        if !next.contains(&command) {
            next.push(command);
        }
    }
    let next: String = next.iter().map(|command| format!("  {}\n", output::printable(command))).collect();
    let next = if next.is_empty() { format!("  {}\n", mesh.in_context("weft stat")) } else { next };
    let text = format!("{}\n{verdict}\n{next}", output::table(&Vec::from_iter(rows)));
    View { json: json!({"Healthy": !has_fault, "Complete": is_all, "Parts": parts}), text, has_fault }
}
