//! `weft explain`: why calls from one service to another are allowed or refused, and where they go.

use serde_json::Value;

use crate::changes::{self, AsOfFlag};
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE};
use crate::output::{self, Format, FormatFlag, plain, printable};

/// The exit code if the call is refused.
const REFUSED: u8 = 2;
const ALLOWED: &str = "allowed";
/// The time limit of HTTP requests without settings, which the output omits.
const USUAL_TIMEOUT: &str = "15s";

/// Explain why a request is allowed or refused, and where it goes
///
/// Without a request (--method, --path, --header, --claim), the output lists all rules and routes. Exit code 0 means allowed, 2
/// refused, failing, only partly allowed or not known, 1 an error. Permissions and routes are counted from 0, in the order of their config
/// entries.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft explain web payments                                      # all rules and routes
  weft explain web payments --method POST --path /admin/refund
  weft explain web payments --path / --header x-beta:yes --header host:pay.example.com
  weft explain web payments --path /admin --claim okta:role=admin")]
pub(crate) struct Explain {
    /// Name of the calling service or gateway; PEER/SERVICE for a service of a peer
    #[arg(value_name = "FROM")]
    from: String,
    /// Name of the called service
    #[arg(value_name = "TO")]
    to: String,
    /// Name of the called port; by default that of the caller's upstream
    #[arg(long, value_name = "NAME")]
    port: Option<String>,
    /// Method of the request; GET if only other parts are given
    #[arg(long, value_name = "METHOD")]
    method: Option<String>,
    /// Path of the request, which can have a query; / if only other parts are given
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// Header of the request; may be given several times
    #[arg(long, value_name = "NAME:VALUE")]
    header: Vec<String>,
    /// Valid JWT of the request: PROVIDER, or PROVIDER:CLAIM=VALUE; may be given several times
    #[arg(long, value_name = "CLAIM")]
    claim: Vec<String>,
    #[command(flatten)]
    as_of: AsOfFlag,
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

/// A line of the output: its first word, and the text behind it.
type Line = (&'static str, String);

impl Explain {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let mut request = client.get("/v1/weft/explain").param("from", &self.from).param("to", &self.to);
        request = request.param_if("method", self.method.as_deref()).param_if("path", self.path.as_deref());
        request = request.param_if("port", self.port.as_deref());
        for header in &self.header {
            request = request.param("header", header);
        }
        for claim in &self.claim {
            request = request.param("claim", claim);
        }
        let request = self.as_of.add_to(request).param("in-force", "");
        let explanation = request.fetch().await.context("Error explaining the call")?;
        let (result, code) = self.result(&explanation);
        match self.format.format {
            Format::Json => output::print_json(&explanation)?,
            Format::Pretty => output::print(&self.listing(result, &explanation))?,
        }
        Ok(code)
    }

    /// Whether the call is allowed, and the exit code.
    fn result(&self, explanation: &Value) -> (Line, u8) {
        for (key, word) in [("Fails", "fails"), ("Unknown", "not known")] {
            if let Some(reason) = explanation[key].as_str() {
                return ((word, printable(reason)), REFUSED);
            }
        }
        match decided(&explanation["Decision"]) {
            Some((ALLOWED, by)) => ((ALLOWED, by), DONE),
            Some(refused) => (refused, REFUSED),
            None if is_answered(explanation) => (("answered", format!("by the proxy of {}", self.from)), DONE),
            None => (("depends", "on the request, its route or a cluster peer".to_owned()), REFUSED),
        }
    }

    fn listing(&self, result: Line, explanation: &Value) -> String {
        let mut lines = vec![result];
        lines.extend(provenance(explanation));
        let rules = items(&explanation["Rules"]);
        lines.extend(rules.map(|rule| ("rule", format!("{}   {}", name(rule), plain(&rule["Text"])))));
        lines.extend(self.upstream(&explanation["Upstream"]));
        let is_decided = explanation["Decision"].is_object();
        lines.extend(items(&explanation["Routes"]).flat_map(|route| self.route(route, is_decided)));
        lines.extend(explanation["Fault"].as_str().map(|fault| ("no route", fault.to_owned())));
        lines.into_iter().map(|(word, text)| format!("{word:<10}{text}\n")).collect()
    }

    /// A line if some or all sidecars of the caller lack the upstream.
    fn upstream(&self, upstream: &Value) -> Option<Line> {
        let (sidecars, configured) = (upstream["Sidecars"].as_u64()?, upstream["Configured"].as_u64()?);
        let text = match (sidecars, configured) {
            (0, _) => format!("{} has no sidecar", self.from),
            (sidecars, configured) if sidecars == configured => return None,
            _ => format!("{} is an upstream of {configured} of {sidecars} sidecars of {}", self.to, self.from),
        };
        Some(("upstream", text))
    }

    fn route(&self, route: &Value, is_decided: bool) -> Vec<Line> {
        let name = route["Name"].as_str().unwrap_or(&self.to);
        if let Some(unmet) = route["Unmet"].as_str() {
            return vec![("skipped", format!("{name}: needs {unmet}"))];
        }
        let percent = route["Percent"].as_f64().filter(|percent| *percent < 100.0);
        let share = percent.map(|percent| format!(" for {percent} % of the requests")).unwrap_or_default();
        let mut conditions = items(&route["Conditions"]).map(plain).collect::<Vec<_>>().join(", ");
        if !conditions.is_empty() {
            conditions = if self.has_request() { String::new() } else { format!(" for {conditions}") };
        }
        let start = format!("{name}{conditions}{share} ->");
        if let Some(status) = route["Status"].as_u64() {
            return vec![("route", format!("{start} status {status} from the proxy of {}", self.from))];
        }
        let legs = items(&route["Legs"]).map(|leg| ("route", format!("{start} {}", self.leg(leg, is_decided))));
        legs.chain(limits(route)).collect()
    }

    /// `subset v2, 100 %, 4 of 4 instances healthy`.
    fn leg(&self, leg: &Value, is_decided: bool) -> String {
        let targets: Vec<_> = items(&leg["Targets"]).collect();
        // The first target with a healthy instance gets the requests. The token may not read targets without a number.
        let is_called = |target: &&Value| target["Healthy"].as_u64() != Some(0) && target["NoMeshGatewayIn"].is_null();
        let taken = targets.iter().position(is_called).unwrap_or(0);
        let mut text = if taken > 0 { "failover to ".to_owned() } else { String::new() };
        text += &targets.get(taken).map(|target| self.target(target)).unwrap_or_default();
        text += &format!(", {} %", leg["Percent"].as_f64().unwrap_or_default());
        if let Some(target) = targets.get(taken).filter(|target| target["Service"].is_string()) {
            text += &format!(", {} of {} instances healthy", target["Healthy"], target["Instances"]);
            text += &gateways(target);
        }
        let sent = self.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
        if let Some(path) = leg["Path"].as_str().filter(|path| *path != sent) {
            text += &format!(", path {path}");
        }
        if let Some((word, by)) = decided(&leg["Decision"]).filter(|_| !is_decided) {
            text += &format!(", {word} {by}");
        }
        text
    }

    fn target(&self, target: &Value) -> String {
        let name = match (target["Service"].as_str(), target["ServiceSubset"].as_str()) {
            (None, _) => "a service that the token may not read".to_owned(),
            (Some(service), None) => service.to_owned(),
            (Some(service), Some(subset)) if service == self.to => format!("subset {subset}"),
            (Some(service), Some(subset)) => format!("subset {subset} of {service}"),
        };
        match target["Datacenter"].as_str() {
            Some(datacenter) => format!("{name} in {datacenter}"),
            None => name,
        }
    }

    fn has_request(&self) -> bool {
        self.method.is_some() || self.path.is_some() || !self.header.is_empty()
    }
}

/// Who wrote the deciding rule, what the decision was before, and how many proxies enforce the intentions.
fn provenance(explanation: &Value) -> impl Iterator<Item = Line> {
    let (revision, in_force) = (&explanation["Revision"], &explanation["InForce"]);
    let written = revision.is_object().then(|| ("written", format!("in {}", changes::revision(revision))));
    let routed = explanation["Routed"]["Service"].as_str().map(|service| {
        ("routed", format!("to {service} in {}", changes::revision(&explanation["Routed"]["Revision"])))
    });
    let before = decided(&explanation["Before"]).map(|(word, by)| ("before", format!("{word} {by}")));
    let enforced = in_force["Total"].as_u64().map(|total| {
        let service = plain(&in_force["Service"]);
        let silent: Vec<_> = items(&in_force["Servers"]["Unreported"]).map(plain).collect();
        let silent = if silent.is_empty() { String::new() } else { format!("; no answer from {}", silent.join(", ")) };
        let text = match total {
            0 if is_elsewhere(explanation) => {
                format!("not known here: {service} runs in another datacenter or at a peer")
            }
            0 => format!("nowhere: {service} has no proxy"),
            total => format!("on {} of {total} proxies of {service}{silent}", in_force["Enforcing"]),
        };
        ("in force", text)
    });
    [written, routed, before, enforced].into_iter().flatten()
}

/// Whether a route leads to a target outside this datacenter.
fn is_elsewhere(explanation: &Value) -> bool {
    let legs = items(&explanation["Routes"]).flat_map(|route| items(&route["Legs"]));
    legs.flat_map(|leg| items(&leg["Targets"])).any(|target| target["MeshGatewayMode"].is_string())
}

/// `, through remote mesh gateways`; empty for a target that is called directly.
fn gateways(target: &Value) -> String {
    match (target["NoMeshGatewayIn"].as_str(), target["MeshGatewayMode"].as_str()) {
        (Some(datacenter), _) => format!(", but {datacenter} has no healthy mesh gateway"),
        (None, None | Some("none")) => String::new(),
        (None, Some(mode)) => format!(", through {mode} mesh gateways"),
    }
}

/// Whether a decision allows the call, and by which rule. `None` without a decision.
pub(super) fn decided(decision: &Value) -> Option<Line> {
    let action = decision["Action"].as_str()?;
    let word = if action == "allow" { ALLOWED } else { "refused" };
    let text = Some(plain(&decision["Text"])).filter(|text| text != action).unwrap_or_default();
    Some((word, format!("by {}   {text}", name(decision)).trim_end().to_owned()))
}

/// `intention web => payments, permission 1`.
pub(crate) fn name(rule: &Value) -> String {
    match rule["By"].as_str() {
        Some("intention") => {
            let permission = rule["Permission"].as_u64().map(|position| format!(", permission {position}"));
            let [source, destination] = ["Source", "Destination"].map(|key| plain(&rule[key]));
            format!("intention {source} => {destination}{}", permission.unwrap_or_default())
        }
        Some("default-policy") => "the default policy".to_owned(),
        Some(_) | None => "an intention that the token may not read".to_owned(),
    }
}

/// The time limits and retries of a route, unless they are the usual ones.
fn limits(route: &Value) -> Option<Line> {
    let shown = [
        ("RequestTimeout", ""),
        ("PerTryTimeout", " per try"),
        ("HedgeAfter", " until a second try"),
        ("IdleTimeout", " without data"),
    ];
    let timeouts = shown.into_iter().filter_map(|(key, what)| Some((key, route[key].as_str()?, what)));
    let timeouts = timeouts.filter(|(key, time, _)| *key != "RequestTimeout" || *time != USUAL_TIMEOUT);
    let timeouts = timeouts.map(|(_, time, what)| match time {
        "0s" => format!("none{what}"),
        time => format!("{time}{what}"),
    });
    let retries = route["NumRetries"].as_u64().map(|count| {
        let reasons: Vec<_> = items(&route["RetryOn"]).map(plain).collect();
        format!("{count} retries on {}", reasons.join(", "))
    });
    let limits: Vec<_> = timeouts.chain(retries).collect();
    (!limits.is_empty()).then(|| ("timeout", limits.join(", ")))
}

/// Whether the caller's proxy answers, so that no service gets the request.
fn is_answered(explanation: &Value) -> bool {
    let routes = &explanation["Routes"];
    routes.is_array() && items(routes).all(|route| items(&route["Legs"]).next().is_none())
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
