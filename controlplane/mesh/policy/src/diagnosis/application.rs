//! The last hop: what a sidecar reports about its calls to its application.

use weft_model::discovery_chain::Target;
use weft_model::health::CheckStatus;
use weft_state::Instance;

use super::evidence::{Series, Symptom, find};
use super::fix::{Document, quoted};
use super::{Case, filters, instances, limits, protocols, routes};
use crate::diagnosis::report::{Cause, Step, StepStatus};
use crate::observed::CallCounts;
use crate::patch::Patch;

/// The kinds of error responses, each with its description.
const ERROR_KINDS: [(&str, Symptom); 6] = [
    ("a status of 5xx", |counts| counts.server_errors),
    ("a gRPC error", |counts| counts.grpc_errors),
    ("401", |counts| counts.unauthorized),
    ("403", |counts| counts.forbidden),
    ("429", |counts| counts.rate_limited),
    ("a status of 4xx", |counts| {
        counts
            .client_errors
            .saturating_sub(counts.unauthorized)
            .saturating_sub(counts.forbidden)
            .saturating_sub(counts.rate_limited)
    }),
];

/// The calls of a target's sidecars to their applications.
pub(super) struct Delivery<'a> {
    case: &'a Case<'a>,
    target: &'a Target,
    pub(super) series: Vec<Series<'a>>,
    /// The index of the last change of the sidecars' settings.
    pub(super) changed: u64,
}

impl<'a> Delivery<'a> {
    pub(super) fn to(case: &'a Case<'a>, target: &'a Target) -> Self {
        Self {
            case,
            target,
            series: case.delivered(target),
            changed: case.settings_changed(&target.service, &case.sidecars(target)),
        }
    }

    fn find(&self, symptom: Symptom) -> Option<(&Series<'_>, String)> {
        find(&self.series, self.changed, symptom)
    }

    /// Whether a last report has a symptom, even if that may have ended.
    pub(super) fn has(&self, symptom: Symptom) -> bool {
        self.series
            .iter()
            .filter_map(|series| series.cluster.latest(self.changed))
            .any(|sample| symptom(&sample.counts) > 0)
    }

    /// Whether calls have failed on this hop, and not at a filter before it.
    pub(super) fn has_errors(&self) -> bool {
        self.has(|counts| {
            (counts.bytes_received | counts.connect_failures | counts.resets | counts.timeouts).min(counts.errors())
        })
    }

    fn application(&self, sidecar: &Instance) -> Option<Instance> {
        self.case.view.instance(&sidecar.node.value.name, &sidecar.service.value.proxy.as_ref()?.destination_service_id)
    }

    /// `the application of api at 127.0.0.1:8080 on n1`.
    fn name(&self, sidecar: &Instance) -> String {
        let Target { service, port, .. } = self.target;
        let proxy = sidecar.service.value.proxy.clone().unwrap_or_default();
        let named = match self.application(sidecar) {
            Some(application) if !port.is_empty() => application.service.value.port_named(port),
            _ => None,
        };
        let address = match named {
            None if !proxy.local_service_socket_path.is_empty() => proxy.local_service_socket_path,
            _ => instances::address(&proxy.local_service_address, named.unwrap_or(proxy.local_service_port)),
        };
        format!("application of {service} at {address} on {}", sidecar.node.value.name)
    }

    /// Reports an application to which its sidecar cannot connect, which fails the calls of all callers. If another
    /// port is more likely to be right, it proposes that port; otherwise it reports the application as down.
    pub(super) fn unreachable(&self) -> Option<Step> {
        let (Series { proxy: sidecar, cluster }, share) = self.find(|counts| counts.connect_failures)?;
        let message = format!("The sidecar cannot connect to the {} ({share})", self.name(sidecar));
        let proxy = sidecar.service.value.proxy.as_ref()?;
        let called_port = proxy.local_service_port;
        let application = self.application(sidecar);

        // `LocalServicePort` does not apply to named ports or Unix sockets.
        let uses_local_port = self.target.port.is_empty() && proxy.local_service_socket_path.is_empty();
        let last_answering_port = cluster.reached.map(|(_, port)| port);
        if uses_local_port
            && let Some((port, why)) = likely_port(application.as_ref(), called_port, last_answering_port)
            && port != called_port
        {
            let advice = format!("{why} the port {port}. If that is its port for callers, send the calls there.");
            let step = Step::failed(Cause::WrongPort, message, advice);
            let step =
                self.case.with_fix(step, Document::Registration(sidecar), &Patch::set("/Proxy/LocalServicePort", port));

            // Correct the application's registration too if it has the same wrong port, without repeating the advice.
            if let Some(application) = &application
                && application.service.value.port == called_port
                && application.service.value.ports.is_empty()
            {
                let advice = step.advice.clone();
                let step = self.case.with_fix(step, Document::Registration(application), &Patch::set("/Port", port));
                return Some(Step { advice, ..step });
            }
            return Some(step);
        }

        let advice = "Start the application, and let it listen there. If it listens elsewhere, register that port or Proxy.LocalServiceAddress.";
        Some(Step::failed(Cause::ApplicationDown, message, advice))
    }

    /// A sidecar that has reached its limit of connections to the application.
    pub(super) fn overflow(&self) -> Option<Step> {
        // Envoy lets requests wait for a connection.
        let (series, share) = self.find(|counts| counts.overflows.min(counts.errors()))?;
        Some(limits::inbound_connections(self.case, self.target, &series.proxy, &share))
    }

    /// An application that gives its sidecar no response: it times out, closes connections, or speaks another protocol.
    pub(super) fn silent(&self) -> Option<Step> {
        if let Some((series, share)) = self.find(|counts| counts.timeouts) {
            let message = format!(
                "The {} has not answered within the timeout of its sidecar ({share})",
                self.name(&series.proxy)
            );
            return Some(limits::local_timeout(self.case, self.target, &series.proxy, message));
        }

        let (series, share) = self.find(|counts| counts.resets.min(counts.server_errors))?;
        let name = self.name(&series.proxy);
        let protocol = protocols::of_sidecar(self.case, self.target, Some(&series.proxy));

        // If the application has answered with the current settings, the protocol is right. The first answers after a
        // change do not count, because they may still have used the previous settings.
        // `samples[1]` is the previous report, `changed` the Raft index of the last change of the settings, and
        // `reached` tells when the last report began in which all calls reached the application.
        let is_settled = series.cluster.samples.get(1).is_none_or(|former| former.since >= self.changed);
        let has_answers = is_settled && self.has(|counts| counts.requests.saturating_sub(counts.server_errors));
        if has_answers || series.cluster.reached.is_some_and(|(since, _)| since >= self.changed) {
            let message = format!("The {name} closes connections without a response ({share})");
            return Some(Step::failed(
                Cause::ApplicationResets,
                message,
                "It has answered with these settings. Its log may show a crash.",
            ));
        }

        let message = format!("The {name} does not answer in the declared protocol {} ({share})", protocol.as_str());
        Some(protocols::corrected(
            self.case,
            Step::failed(Cause::WrongProtocol, message, ""),
            self.target,
            &series.proxy,
        ))
    }

    /// An application that has got calls, and has not answered before any timeout.
    pub(super) fn hanging(&self) -> Option<Step> {
        let lacks_answer = |series: &&Series<'_>| {
            series.cluster.latest(self.changed).is_some_and(|sample| sample.counts.lacks_answer())
        };
        let Series { proxy, cluster } = self.series.iter().find(lacks_answer)?;
        let message = format!("Calls have reached the {}, but no answer is reported", self.name(proxy));

        let is_http = protocols::of_sidecar(self.case, self.target, Some(proxy)).is_http();
        let (outcome, advice) = match (is_http, cluster.open > 0) {
            (true, false) => (StepStatus::Failed, "The callers have given up. Find out why the application is slow."),
            (true, true) => (StepStatus::Unknown, "The application is slow, or hangs. Read its log."),
            (false, false) => (StepStatus::Unknown, "Unless its protocol has no answers, read its log."),
            (false, true) => (
                StepStatus::Unknown,
                "It hangs, or the connections are still in use: the built-in proxy reports answers when a connection ends.",
            ),
        };
        Some(Step { outcome, ..Step::failed(Cause::NoAnswer, message, advice) })
    }

    /// Blames the application for the errors that a caller has counted in `got`, if its sidecar has seen the same kind
    /// of error from it. `None` if the sidecar may have generated the errors itself.
    pub(super) fn erring(&self, got: &CallCounts) -> Option<Step> {
        // The sidecar counts its own error replies like those of the application. So the application is not blamed if
        // the sidecar has seen transport errors.
        let transport_errors: Symptom = |counts| {
            (counts.connect_failures | counts.resets | counts.timeouts | counts.overflows).min(counts.errors())
        };
        if self.has(transport_errors) {
            return None;
        }

        // The same goes for the replies of its authorization service and of a shared rate limit.
        let limits =
            self.case.view.service_defaults(self.target.service.as_str()).and_then(|defaults| defaults.rate_limits);
        let may_be_shared_limit = got.rate_limited > 0 && limits.is_some_and(|limits| limits.shared.is_some());
        if !self.has(|counts| counts.bytes_received) || may_be_shared_limit {
            return None;
        }

        let who =
            if filters::authorizer(self.case, self.target).is_some() { "or its ExtAuthz service" } else { "itself" };

        // Find a kind of error that the caller gets often, and that a sidecar has also seen from the application.
        let mut received = ERROR_KINDS.into_iter().filter(|(_, symptom)| got.is_many(symptom(got)));
        let (kind, (series, share)) = received.find_map(|(kind, symptom)| Some((kind, self.find(symptom)?)))?;
        let tap = format!(
            "\"weft tap {}\" shows them as they arrive, after any rewrite",
            quoted(self.target.service.as_str())
        );
        let message = format!("The {} {who} answers with {kind} ({share})", self.name(&series.proxy));
        let step = Step::failed(
            Cause::ApplicationErrors,
            message,
            format!("The mesh delivers the requests: {tap}. Read the log of the application."),
        );

        // A route that rewrites the path or host is a likely cause of statuses such as 404.
        if let Some(rewrite) = routes::rewrite(self.case, self.target)
            && kind.ends_with("4xx")
        {
            let step = step.advising(&format!("If it does not expect the rewrite, undo {rewrite}."));
            // Propose a command that restores the field's previous value, or else removes the field.
            return Some(self.case.changed(step, &rewrite, self.case.former(&rewrite).unwrap_or_default()));
        }
        Some(step)
    }
}

/// The port on which an application most likely listens, and the start of a sentence that gives the evidence.
fn likely_port(
    application: Option<&Instance>,
    called_port: u16,
    last_answering_port: Option<u16>,
) -> Option<(u16, &'static str)> {
    if let Some(port @ 1..) = last_answering_port {
        return Some((port, "Its last answers came from"));
    }

    // A check may use an admin port, so the registered port is better evidence.
    let application = application?;
    let checked = checked_port(application);
    let registered = application.service.value.port;
    if registered != 0 && registered != called_port && checked != Some(called_port) {
        return Some((registered, "It is registered with"));
    }

    let checked = checked.filter(|port| *port != 0)?;
    Some((checked, "Its check passes on"))
}

/// The port of a passing check. Checks often have a port of their own, so one on the registered port comes first.
fn checked_port(application: &Instance) -> Option<u16> {
    let mut ports: Vec<u16> = Vec::new();
    for check in application.checks.iter().map(|check| &check.value) {
        if check.service_id.is_empty() || check.status != CheckStatus::Passing {
            continue;
        }
        for address in [&check.definition.tcp, &check.definition.http] {
            if let Ok(uri) = address.parse::<http::Uri>() {
                ports.extend(uri.port_u16());
            }
        }
    }

    let registered = application.service.value.port;
    if ports.contains(&registered) { Some(registered) } else { ports.first().copied() }
}
