//! The last hop: what a sidecar reports about its calls to its application.

use weft_model::discovery_chain::Target;
use weft_model::health::CheckStatus;
use weft_state::Instance;

use super::evidence::{Series, Symptom, find};
use super::fix::{Document, quoted};
use super::{Case, filters, instances, limits, protocols, routes};
use crate::diagnosis::report::{Outcome, Step};
use crate::observed::CallCounts;
use crate::patch::Patch;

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
        self.series.iter().filter_map(|one| one.cluster.latest(self.changed)).any(|sample| symptom(&sample.counts) > 0)
    }

    /// Whether calls have failed on this hop, and not at a filter before it.
    pub(super) fn has_errors(&self) -> bool {
        self.has(|it| (it.bytes_received | it.connect_failures | it.resets | it.timeouts).min(it.errors()))
    }

    fn application(&self, sidecar: &Instance) -> Option<Instance> {
        self.case.view.instance(&sidecar.node.value.name, &sidecar.service.value.proxy.as_ref()?.destination_service_id)
    }

    /// `the application of api at 127.0.0.1:8080 on n1`.
    fn name(&self, sidecar: &Instance) -> String {
        let Target { service, port, .. } = self.target;
        let own = sidecar.service.value.proxy.clone().unwrap_or_default();
        let named =
            self.application(sidecar).filter(|_| !port.is_empty()).and_then(|one| one.service.value.port_named(port));
        let address = match named {
            None if !own.local_service_socket_path.is_empty() => own.local_service_socket_path,
            _ => instances::address(&own.local_service_address, named.unwrap_or(own.local_service_port)),
        };
        format!("application of {service} at {address} on {}", sidecar.node.value.name)
    }

    /// An application to which its sidecar cannot connect. That fails the calls of all callers.
    pub(super) fn unreachable(&self) -> Option<Step> {
        let (Series { proxy: sidecar, cluster }, share) = self.find(|counts| counts.connect_failures)?;
        let message = format!("The sidecar cannot connect to the {} ({share})", self.name(sidecar));
        let own = sidecar.service.value.proxy.as_ref()?;
        let application = self.application(sidecar);
        let checked = application.as_ref().and_then(checked_port);
        let registered = application.as_ref().map(|one| one.service.value.port);
        // The port of a check may be one for administrators.
        let is_misled = checked != Some(own.local_service_port) && registered != Some(own.local_service_port);
        let ports = [
            (cluster.reached.map(|(_, port)| port), "Its last answers came from"),
            (registered.filter(|_| is_misled), "It is registered with"),
            (checked, "Its check passes on"),
        ];
        let has_port = self.target.port.is_empty() && own.local_service_socket_path.is_empty();
        let known = ports.into_iter().find_map(|(port, why)| Some((port.filter(|port| *port != 0 && has_port)?, why)));
        if let Some((port, why)) = known.filter(|(port, _)| *port != own.local_service_port) {
            let step = Step::failed(
                "wrong-port",
                message,
                format!("{why} the port {port}. If that is its port for callers, send the calls there."),
            );
            let step =
                self.case.with_fix(step, Document::Registration(sidecar), &Patch::set("/Proxy/LocalServicePort", port));
            let is_wrong =
                |one: &Instance| one.service.value.port == own.local_service_port && one.service.value.ports.is_empty();
            return Some(match application.filter(is_wrong) {
                Some(one) => Step {
                    advice: step.advice.clone(),
                    ..self.case.with_fix(step, Document::Registration(&one), &Patch::set("/Port", port))
                },
                None => step,
            });
        }
        let advice = "Start the application, and let it listen there. If it listens elsewhere, register that port or Proxy.LocalServiceAddress.";
        Some(Step::failed("application-down", message, advice))
    }

    pub(super) fn overflow(&self) -> Option<Step> {
        // Envoy lets requests wait for a connection.
        let (one, share) = self.find(|counts| counts.overflows.min(counts.errors()))?;
        Some(limits::inbound_connections(self.case, self.target, &one.proxy, &share))
    }

    /// An application that gives its sidecar no response.
    pub(super) fn silent(&self) -> Option<Step> {
        if let Some((one, share)) = self.find(|counts| counts.timeouts) {
            let message =
                format!("The {} has not answered within the timeout of its sidecar ({share})", self.name(&one.proxy));
            return Some(limits::local_timeout(self.case, self.target, &one.proxy, message));
        }
        let (one, share) = self.find(|counts| counts.resets.min(counts.server_errors))?;
        let name = self.name(&one.proxy);
        let protocol = protocols::of_sidecar(self.case, self.target, Some(&one.proxy));
        // The first answers after a change can still have had the former settings.
        let is_settled = one.cluster.samples.get(1).is_none_or(|former| former.since >= self.changed);
        let has_answers = is_settled && self.has(|counts| counts.requests.saturating_sub(counts.server_errors));
        if has_answers || one.cluster.reached.is_some_and(|(since, _)| since >= self.changed) {
            let message = format!("The {name} closes connections without a response ({share})");
            return Some(Step::failed(
                "application-resets",
                message,
                "It has answered with these settings. Its log may show a crash.",
            ));
        }
        let message = format!("The {name} does not answer in the declared protocol {} ({share})", protocol.as_str());
        Some(protocols::corrected(self.case, Step::failed("wrong-protocol", message, ""), self.target, &one.proxy))
    }

    /// An application that has got calls, and has not answered before any timeout.
    pub(super) fn hanging(&self) -> Option<Step> {
        let lacks_answer =
            |one: &&Series<'_>| one.cluster.latest(self.changed).is_some_and(|it| it.counts.lacks_answer());
        let Series { proxy, cluster } = self.series.iter().find(lacks_answer)?;
        let message = format!("Calls have reached the {}, but no answer is reported", self.name(proxy));
        let is_http = protocols::of_sidecar(self.case, self.target, Some(proxy)).is_http();
        let (outcome, advice) = match (is_http, cluster.open > 0) {
            (true, false) => (Outcome::Failed, "The callers have given up. Find out why the application is slow."),
            (true, true) => (Outcome::Unknown, "The application is slow, or hangs. Read its log."),
            (false, false) => (Outcome::Unknown, "Unless its protocol has no answers, read its log."),
            (false, true) => (
                Outcome::Unknown,
                "It hangs, or the connections are still in use: the built-in proxy reports answers when a connection ends.",
            ),
        };
        Some(Step { outcome, ..Step::failed("no-answer", message, advice) })
    }

    /// An application that answers with the errors that its callers get.
    pub(super) fn erring(&self, got: &CallCounts) -> Option<Step> {
        let kinds: [(&str, Symptom); 6] = [
            ("a status of 5xx", |it| it.server_errors),
            ("a gRPC error", |it| it.grpc_errors),
            ("401", |it| it.unauthorized),
            ("403", |it| it.forbidden),
            ("429", |it| it.rate_limited),
            ("a status of 4xx", |it| {
                it.client_errors
                    .saturating_sub(it.unauthorized)
                    .saturating_sub(it.forbidden)
                    .saturating_sub(it.rate_limited)
            }),
        ];
        // The sidecar counts its own replies to these, too.
        if self.has(|it| (it.connect_failures | it.resets | it.timeouts | it.overflows).min(it.errors())) {
            return None;
        }
        // It also counts those of its authorization service and of a shared rate limit.
        let limits = self.case.view.service_defaults(self.target.service.as_str()).and_then(|own| own.rate_limits);
        if !self.has(|it| it.bytes_received) || (got.rate_limited > 0 && limits.is_some_and(|it| it.shared.is_some())) {
            return None;
        }
        let who =
            if filters::authorizer(self.case, self.target).is_some() { "or its ExtAuthz service" } else { "itself" };
        let mut received = kinds.into_iter().filter(|(_, symptom)| got.is_many(symptom(got)));
        let (kind, (one, share)) = received.find_map(|(kind, symptom)| Some((kind, self.find(symptom)?)))?;
        let tap = format!(
            "\"weft tap {}\" shows them as they arrive, after any rewrite",
            quoted(self.target.service.as_str())
        );
        let message = format!("The {} {who} answers with {kind} ({share})", self.name(&one.proxy));
        let step = Step::failed(
            "application-errors",
            message,
            format!("The mesh delivers the requests: {tap}. Read the log of the application."),
        );
        let Some(rewrite) = routes::rewrite(self.case, self.target).filter(|_| kind.ends_with("4xx")) else {
            return Some(step);
        };
        let step = step.advising(&format!("If it does not expect the rewrite, undo {rewrite}."));
        Some(self.case.changed(step, &rewrite, self.case.former(&rewrite).unwrap_or_default()))
    }
}

/// The port of a passing check. Checks often have a port of their own, so one on the registered port comes first.
fn checked_port(application: &Instance) -> Option<u16> {
    let own = application.checks.iter().map(|check| &check.value).filter(|check| !check.service_id.is_empty());
    let addresses = own
        .filter(|check| check.status == CheckStatus::Passing)
        .flat_map(|it| [&it.definition.tcp, &it.definition.http]);
    let ports = addresses.filter_map(|address| address.parse::<http::Uri>().ok()?.port_u16());
    ports.min_by_key(|port| *port != application.service.value.port)
}
