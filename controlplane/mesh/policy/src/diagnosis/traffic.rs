//! Judges the calls that the proxies have reported, once the configuration shows no fault.

use std::time::Duration;

use weft_model::Topic;
use weft_model::config_entry::Kind;
use weft_model::discovery_chain::Target;
use weft_state::Instance;

use super::application::Delivery;
use super::evidence::{self, Series, Symptom, find};
use super::fix::quoted;
use super::{Case, caller, filters, has, instances, intentions, limits, placed, protocols, routes, symptoms};
use crate::diagnosis::report::{Cause, Step, StepStatus};
use crate::explain::Question;
use crate::observed::{CallCounts, Sample};

/// How long calls that have worked are evidence.
const SUCCESS_MAX: Duration = Duration::from_secs(60);

/// How long a refused connection outweighs later requests that have worked.
const CONNECT_FAILURE_MAX: Duration = Duration::from_secs(8);

/// How much earlier than its report a refusal may seem to be.
const CLOCK_SLACK: Duration = Duration::from_millis(250);

/// How long a refusal counts as recent if the caller has no proxy here whose reports could date it.
const UNDATED_REFUSAL_MAX: Duration = Duration::from_secs(10);

/// The number of recent refusals that are checked against the intentions.
const REFUSALS_MAX: usize = 16;

/// The causes whose symptoms can also come from sidecars with different protocols.
const LIKE_PROTOCOL_MISMATCH: [Cause; 5] =
    [Cause::ApplicationResets, Cause::WrongProtocol, Cause::NoAnswer, Cause::FailedCalls, Cause::ApplicationErrors];

const ROUTING: [Kind; 4] = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver, Kind::Canary];

/// The calls to one target.
struct Traffic<'a> {
    case: &'a Case<'a>,
    target: &'a Target,
    sent: Vec<Series<'a>>,
    delivery: Delivery<'a>,
    /// The index of the last change that can break calls without a sign in the configuration.
    changed: u64,
    /// The index of the last change that can have fixed them.
    fixed: u64,
}

/// Judges the reported calls to each target. If none has failed, it also says which evidence is missing.
pub(super) fn check(case: &Case<'_>) -> Vec<Step> {
    let Question { from, to, .. } = case.question;
    let targets = case.targets();
    let mut steps = Vec::new();
    let mut idle = Vec::new();

    for target in &targets {
        let mut traffic = Traffic::to(case, target);
        if let Some(failover) = traffic.failover() {
            let receiver = case.name(failover.target);
            steps.push(Step::note(format!("Calls fail over from {} to {receiver}", case.name(target))));
            traffic = failover;
        }

        let target = traffic.target;
        let judged = traffic.judge();
        if judged.is_none() {
            idle.push(Step::note(format!("No recent call has gone to {}", case.name(target))));
        }
        steps.extend(protocols::detected(case, target));
        steps.extend(with_protocol_mismatch(case, target, judged));
    }
    steps.extend(targets.iter().find_map(|target| at_other_port(case, target)));
    // `end` is set if the caller is in another datacenter, so its reports are not expected here.
    if case.end.is_some() || has(&steps, StepStatus::Failed) {
        return steps;
    }

    if idle.len() < targets.len() {
        steps.extend(idle);
    } else {
        let message = format!("No call from {from} to {to} is reported for the last minute and the current settings");
        steps.push(Step::unknown(message, call_again(case)));
    }
    steps.extend(late_proxy(case, &targets));
    steps
}

/// Combines the judgement of a target's calls with any difference between the protocols of the two sidecars.
fn with_protocol_mismatch(case: &Case<'_>, target: &Target, judged: Option<Step>) -> Vec<Step> {
    let may_be_protocol = judged
        .as_ref()
        .is_none_or(|step| step.code.is_empty() || LIKE_PROTOCOL_MISMATCH.iter().any(|cause| step.has_cause(*cause)));
    let mismatch = if may_be_protocol { protocols::mismatch(case, target) } else { None };
    let Some(mismatch) = mismatch else { return Vec::from_iter(judged) };

    match judged {
        None => vec![Step { outcome: StepStatus::Unknown, ..mismatch }],
        Some(step) if step.outcome == StepStatus::Passed => vec![Step::note(mismatch.message), step],
        Some(_) => vec![mismatch],
    }
}

/// Reports the first connected proxy on either side whose report is missing or overdue.
fn late_proxy(case: &Case<'_>, targets: &[&Target]) -> Option<Step> {
    let proxies = targets.iter().flat_map(|target| case.sidecars(target)).chain(case.callers());
    let is_late = |proxy: &Instance| {
        evidence::reports(case, proxy).is_none_or(|last| last.age > case.seen.waited.max(last.interval * 2))
    };
    let late = proxies.filter(|proxy| case.sees(proxy) && !case.is_away(proxy)).find(is_late)?;

    let advice = "It has just started, needs a longer --timeout, or is a program that sends no reports.";
    Some(Step::unknown(format!("{} has not reported its calls", placed(&late)), advice))
}

/// The cause of failed calls to another port of a target, unless the question names a port.
fn at_other_port(case: &Case<'_>, target: &Target) -> Option<Step> {
    let sidecar = case.sidecars(target).into_iter().next()?;
    if case.question.port.is_some() {
        return None;
    }

    sidecar.service.value.ports.iter().filter(|port| port.name != target.port).find_map(|port| {
        let other = Target { port: port.name.clone(), ..target.clone() };
        let traffic = Traffic::to(case, &other);
        let step = traffic.judge().filter(|step| step.outcome == StepStatus::Failed && !traffic.sent.is_empty())?;
        Some(Step { message: format!("At the port {}: {}", port.name, step.message), ..step })
    })
}

fn call_again(case: &Case<'_>) -> String {
    let address =
        caller::address(case).map(|address| format!(" The application has to call {address}.")).unwrap_or_default();
    format!("Make the call now, and ask again.{address}")
}

/// The index of the last change of the default policy, or of the intentions of a target or its authorization service.
fn rules_changed(case: &Case<'_>, target: &Target) -> u64 {
    let mut topics =
        vec![Topic::Intentions(target.service.clone()), Topic::Intentions("*".into()), Topic::DefaultPolicy];
    // The `mesh` entry decides which path the intentions see.
    topics.push(Topic::ConfigEntry(Kind::Mesh, "mesh".to_owned()));
    if let Some(field) = filters::authorizer(case, target)
        && let Some(authorizer) = field.value.as_str()
    {
        topics.push(Topic::Intentions(authorizer.into()));
    }
    topics.iter().map(|topic| case.view.state().touched_at(topic)).max().unwrap_or_default()
}

impl<'a> Traffic<'a> {
    /// Collects the reports about a target, and the Raft indexes of the changes that make older reports obsolete.
    fn to(case: &'a Case<'a>, target: &'a Target) -> Self {
        let Question { from, to, .. } = case.question;
        let delivery = Delivery::to(case, target);
        let routes_changed = case.entries_changed(to, &ROUTING).max(case.entries_changed(&target.service, &ROUTING));
        let rules_changed = rules_changed(case, target);

        // Proxy settings can always break calls unnoticed. Routes can only with a timeout or a rewrite, and intentions
        // only if their decision depends on the request.
        let mut changed = delivery.changed.max(case.settings_changed(from, &case.callers()));
        if limits::request_timeout(case, target).is_some() || routes::rewrite(case, target).is_some() {
            changed = changed.max(routes_changed);
        }
        if routes::legs(case.explanation).any(|leg| leg.call.target == *target && leg.decision.is_none()) {
            changed = changed.max(rules_changed);
        }

        // Any of these changes can fix calls, and so can a check that recovers.
        let checks_changed =
            case.sidecars(target).into_iter().flat_map(|sidecar| sidecar.checks).map(|check| check.modify_index);
        let fixed = checks_changed.fold(changed.max(routes_changed).max(rules_changed), u64::max);

        Self { case, target, sent: case.sent(target), delivery, changed, fixed }
    }

    /// The calls to the failover target that the caller's proxies have chosen although this target passes its checks.
    fn failover(&self) -> Option<Self> {
        let case = self.case;
        let legs = routes::legs(case.explanation).filter(|leg| leg.call.target == *self.target);
        let targets = legs.flat_map(|leg| &leg.targets).map(|(target, _)| target);
        let others = targets.filter(|target| *target != self.target && case.shows(target));

        let receivers = others.map(|target| Self::to(case, target)).filter(|other| self.has_moved_to(other));
        receivers.min_by_key(|receiver| receiver.sent.iter().map(Series::age).min())
    }

    /// Whether some proxies now call another target instead, including all whose calls have failed here.
    fn has_moved_to(&self, other: &Self) -> bool {
        let mut has_any_moved = false;
        for series in &self.sent {
            let Some(here) = series.cluster.samples.first() else { continue };
            let of_proxy = other.sent.iter().filter(|sent| super::id(&sent.proxy) == super::id(&series.proxy));
            let mut samples = of_proxy.filter_map(|sent| sent.cluster.samples.first());

            if samples.any(|there| there.supersedes(here)) && symptoms::avoids(self.case, &series.proxy, self.target) {
                has_any_moved = true;
            } else if here.counts.is_many(self.failed(series, here)) {
                return false;
            }
        }
        has_any_moved
    }

    /// Says whether the calls work, or why they fail. `None` if no reported call says anything about the present.
    ///
    /// `sent` holds the reports of the caller's proxies, and `delivery` those of the called sidecars about their
    /// applications. Reports that ended before the Raft index `changed` are obsolete.
    fn judge(&self) -> Option<Step> {
        let unreachable = if self.are_connect_failures_over() { None } else { self.delivery.unreachable() };
        let cause = unreachable.or_else(|| self.delivery.overflow()).or_else(|| self.refusal());
        if cause.is_some() {
            return cause;
        }

        // If the caller has no proxies here, only the called sidecars can show a failure.
        if self.case.callers().is_empty() {
            let delivered = self.delivery.series.iter().filter_map(|series| series.cluster.latest(self.changed));
            let failing = delivered.map(|sample| sample.counts).find(|counts| counts.is_many(counts.errors()))?;
            return self.delivery.silent().or_else(|| self.delivery.erring(&failing));
        }

        for series in &self.sent {
            if let Some(sample) = series.cluster.latest(self.changed)
                && sample.counts.is_many(self.failed(series, sample))
            {
                return Some(self.cause(series, sample).unwrap_or_else(|| self.unclear(series, sample)));
            }
        }
        if let Some(step) = self.success() {
            return Some(step);
        }

        // The calls have neither failed nor succeeded, so they may still wait for an answer.
        let mut latest = self.sent.iter().filter_map(|series| series.cluster.latest(self.changed));
        if latest.any(|sample| sample.counts.lacks_answer()) { self.delivery.hanging() } else { None }
    }

    /// Whether requests have worked long after the applications' last refused connection. A called sidecar has nothing
    /// newer to report while one TCP connection carries all requests.
    fn are_connect_failures_over(&self) -> bool {
        let delivered = self.delivery.series.iter().flat_map(|series| &series.cluster.samples);
        let failures = delivered.filter(|sample| sample.counts.connect_failures > 0);
        let Some(last_failure) = failures.map(|sample| sample.age).min() else { return false };

        let mut sent = self.sent.iter().filter_map(|series| series.cluster.latest(self.changed));
        sent.any(|Sample { age, counts, .. }| {
            counts.requests > 0 && !counts.is_many(counts.failures()) && *age + CONNECT_FAILURE_MAX < last_failure
        })
    }

    /// The failed calls in a report, without those that the current configuration is known not to fail.
    fn failed(&self, series: &Series<'_>, sample @ Sample { since, counts, .. }: &Sample) -> u32 {
        if let Some(count) = self.limited(sample) {
            return count;
        }
        if self.is_unanswered(series, counts) {
            return counts.calls();
        }

        // A 403 from the intentions does not count if the rules have changed since, or if it may be for another request.
        let is_refusal = self.case.seen.refusals.iter().any(|refusal| refusal.pair.to == self.target.service)
            && filters::authorizer(self.case, self.target).is_none()
            && !self.delivery.has(|counts| counts.forbidden);
        let is_past = *since < self.fixed;
        let mut failed = counts.failures();
        if is_refusal && (is_past || self.case.question.request.is_some()) {
            failed = failed.saturating_sub(counts.forbidden);
        }
        if is_past {
            failed = failed.saturating_sub(counts.without_endpoint);
        }
        failed
    }

    /// The TCP connections that a rate limit has closed. The caller's proxy sees no error, but most do not reach the application.
    fn limited(&self, Sample { age, counts, .. }: &Sample) -> Option<u32> {
        let has_limit = self.case.view.service_defaults(self.target.service.as_str())?.rate_limits.is_some();
        let interval = evidence::reports(self.case, &self.delivery.series.first()?.proxy)?.interval;

        let samples = self
            .delivery
            .series
            .iter()
            .flat_map(|series| &series.cluster.samples)
            .filter(|sample| sample.age <= *age + interval);
        let arrived = samples.map(|sample| sample.counts.calls()).fold(0, u32::saturating_add);
        let opened = counts.connections.saturating_sub(counts.connect_failures);

        let has_tcp_limit = has_limit && !protocols::of_target(self.case, self.target).is_http();
        let most_are_lost = opened / 2 > arrived;
        if has_tcp_limit && most_are_lost { Some(opened - arrived) } else { None }
    }

    /// Whether TCP connections have ended without a byte in return.
    fn is_unanswered(&self, series: &Series<'_>, counts: &CallCounts) -> bool {
        let has_arrived =
            self.delivery.series.iter().any(|delivered| delivered.cluster.open > 0) || self.delivery.series.is_empty();
        counts.requests == 0
            && counts.connections > 0
            && counts.bytes_received == 0
            && (series.cluster.open == 0 || !has_arrived)
    }

    /// A refusal among the last calls whose request the intentions still refuse.
    fn refusal(&self) -> Option<Step> {
        let Self { case, target, .. } = self;
        let age_max = if case.callers().is_empty() { UNDATED_REFUSAL_MAX } else { self.refusing_period()? };
        if case.question.request.is_some() || !case.question.peer.is_empty() || !case.is_local(target) {
            return None;
        }

        let refusals = case.seen.refusals.iter().filter(|refusal| refusal.pair.to == target.service);
        let recent = refusals.filter(|refusal| case.seen.now.since(refusal.time) <= age_max);
        recent.take(REFUSALS_MAX).find_map(|refusal| intentions::of_refusal(case, target, refusal))
    }

    /// How far back the caller's last reports that look like refusals reach; `None` if there are no such reports.
    fn refusing_period(&self) -> Option<Duration> {
        let application_sends_4xx = self.delivery.has(|counts| counts.client_errors);
        let mut period = None;

        for series in &self.sent {
            let Some(Sample { age, counts, .. }) = series.cluster.samples.first() else { continue };
            let Some(reports) = evidence::reports(self.case, &series.proxy) else { continue };

            // A status such as 404 from the application is no sign of a refusal.
            if application_sends_4xx && counts.forbidden == 0 && counts.grpc_errors == 0 {
                continue;
            }
            // Nor are the 401 of a JWT and the 429 of a rate limit.
            let others = counts.unauthorized.saturating_add(counts.rate_limited);
            if counts.client_errors.saturating_sub(others).max(counts.grpc_errors) > counts.server_errors {
                period = period.max(Some(*age + reports.interval + CLOCK_SLACK));
            }
        }
        period
    }

    /// The share of a proxy's calls that currently show a symptom, as text; `None` if none does.
    fn share(&self, series: &Series<'_>, symptom: Symptom) -> Option<String> {
        find(std::slice::from_ref(series), self.changed, symptom).map(|(_, share)| share)
    }

    /// The most specific cause of the failures in `sample`, the latest report of one of the caller's proxies.
    ///
    /// The first match wins; `None` if the reports allow no conclusion. `self.share` formats the share of the calls
    /// that have a symptom, and is `None` if none has it.
    fn cause(&self, series: &Series<'_>, sample: &Sample) -> Option<Step> {
        let Self { case, target, delivery, .. } = self;
        let counts = &sample.counts;
        // `fixed` is the Raft index of the last change that may have fixed the calls. A report covers the calls between
        // the indexes `since` and `until`.
        let is_current = sample.until >= self.fixed;
        let still_fails = series.cluster.showing(self.fixed, CallCounts::failures).is_some();

        // The limits of the caller's own proxy.
        if is_current && let Some(share) = self.share(series, |counts| counts.timeouts) {
            return Some(limits::timeout(case, target, &share));
        }
        if let Some(share) = self.share(series, |counts| counts.overflows.min(counts.errors())) {
            return Some(limits::circuit_breaker(case, &series.proxy, &share));
        }

        if is_current && let Some(step) = self.abandoned(series, counts) {
            return Some(step);
        }

        // The application, as its sidecar sees it.
        if counts.errors() > 0
            && let Some(step) = symptoms::overload(case, target)
        {
            return Some(step);
        }
        if let Some(step) = delivery.hanging()
            && counts.lacks_answer()
            && is_current
        {
            return Some(step);
        }
        if let Some(step) = delivery.silent()
            && (counts.errors() > 0 || counts.requests == 0)
        {
            return Some(step);
        }
        if still_fails && let Some(step) = delivery.erring(counts) {
            return Some(step);
        }

        // What only the caller sees: rate limits, HTTP errors on a TCP port, and the answers of filters.
        let limited_requests = self.share(series, |counts| counts.rate_limited);
        if let Some(share) =
            limited_requests.or_else(|| self.limited(sample).map(|connections| sample.share(connections)))
            && let Some(step) = limits::rate(case, target, series.cluster.calls(), &share)
        {
            return Some(step);
        }
        if still_fails && let Some(step) = protocols::detected_errors(case, target, sample) {
            return Some(step);
        }
        if let Some(step) = self.denied(series, sample)
            && is_current
        {
            return Some(step);
        }

        // Otherwise the calls are lost on the way, unless the report predates a fix or the application has errors.
        let step = self.lost(series, sample)?;
        (sample.since >= self.fixed && !delivery.has_errors()).then_some(step)
    }

    /// Reports that clients give up their requests, if most failed calls end that way.
    fn abandoned(&self, series: &Series<'_>, counts: &CallCounts) -> Option<Step> {
        if counts.abandoned <= counts.failures() / 2 {
            return None;
        }

        let share = self.share(series, |counts| counts.abandoned)?;
        let message = format!("{} has not answered in time ({share})", self.case.name(self.target));
        Some(Step::failed(Cause::NoAnswer, message, "The callers have given up. Find out why the application is slow."))
    }

    /// Blames a filter of the called sidecar for refused requests: JWT validation, ExtAuthz or a rate limit.
    fn denied(&self, series: &Series<'_>, sample: &Sample) -> Option<Step> {
        let Self { case, target, .. } = self;
        let client_errors = self.share(series, |counts| counts.client_errors);
        if !target.peer.is_empty() {
            return Some(self.denied_by_peer(&client_errors?));
        }
        if let Some(share) = self.share(series, |counts| counts.unauthorized)
            && let Some(step) = self.rejected_jwt(&share)
        {
            return Some(step);
        }

        // Proxies do not report the status of a gRPC call, so its failure may come from any of the filters.
        // Such failures count only if the report began after the last change that may have fixed the calls.
        let grpc_errors = if sample.since >= self.fixed {
            self.share(series, |counts| counts.grpc_errors.saturating_sub(counts.server_errors))
        } else {
            None
        };
        if let Some(share) = client_errors.as_ref().or(grpc_errors.as_ref())
            && let Some(authorizer) = filters::authorizer(case, target)
        {
            let name = case.name(target);
            let message = format!("The ExtAuthz service {} of {name} denies requests ({share})", authorizer.value);
            let advice = "Send the credentials that it needs. Its log has the reason.";
            return Some(Step::failed(Cause::ExtAuthz, message, advice));
        }

        // Only gRPC errors are left. A rate limit lets some calls pass, so suspect it only if not all have failed.
        let share = grpc_errors?;
        if sample.counts.grpc_errors < sample.counts.requests
            && let Some(step) = limits::rate(case, target, sample.counts.calls(), &share)
        {
            return Some(step);
        }
        self.rejected_jwt(&share)
    }

    fn denied_by_peer(&self, share: &str) -> Step {
        let Self { case, target, .. } = self;
        let name = self.case.name(self.target);
        let from = case.question.from;
        let advice = format!(
            "Its intentions refuse with 403. Its operators can run \"weft troubleshoot PEER/{from} {}\", with their \
             name for this cluster.",
            target.service
        );
        Step::failed(Cause::PeerRefuses, format!("{name} answers with a status of 4xx ({share})"), advice)
    }

    /// Blames the JWT of the requests; `None` if the target's intentions require none.
    fn rejected_jwt(&self, share: &str) -> Option<Step> {
        let name = self.case.name(self.target);
        let advice = filters::jwt_advice(self.case, self.target)?;
        Some(Step::failed(Cause::Jwt, format!("The sidecar of {name} rejects the JWT of requests ({share})"), advice))
    }

    /// Explains calls that fail without a trace at the application. `None` if the failures may be over.
    fn lost(&self, series: &Series<'_>, sample: &Sample) -> Option<Step> {
        let Self { case, target, .. } = self;
        let counts = &sample.counts;
        let failed = self.failed(series, sample);
        let share = sample.share(failed);

        // Proxies apply a change a moment after its log entry, so the first report after a fix can have some failures.
        let is_settled = series.cluster.samples.get(1).is_none_or(|former| former.since >= self.fixed);
        if !is_settled && failed < counts.calls() {
            return None;
        }
        if counts.failures() > 0 && series.cluster.showing(self.fixed, CallCounts::failures).is_none() {
            return None;
        }

        // Look for a called sidecar whose open connections have reached its inbound limit.
        for Series { proxy: sidecar, cluster } in &self.delivery.series {
            if let Some(limit) = limits::connection_limit(case, target, sidecar)
                && limit.value.as_u64() <= Some(cluster.open)
            {
                return Some(limits::inbound_connections(case, target, sidecar, &share));
            }
        }

        if counts.without_endpoint > 0 {
            return Some(self.ejected(&series.proxy, &share));
        }
        // For TCP, where no requests are counted, a rate limit just closes connections. Blame it if one is configured.
        if let Some(step) = limits::rate(case, target, series.cluster.calls(), &share)
            && counts.requests == 0
        {
            return Some(step);
        }
        if counts.connect_failures > 0 {
            return Some(self.cannot_connect(&series.proxy, &share));
        }
        if let Some(authorizer) = filters::authorizer(case, target) {
            return Some(self.silent_authorizer(authorizer.value.as_str()?, &share));
        }
        Some(self.unexplained(counts, &share))
    }

    /// Reports that a proxy's own health checks have excluded all instances of the target.
    fn ejected(&self, caller: &Instance, share: &str) -> Step {
        let name = self.case.name(self.target);
        let message = format!("{} regards no instance of {name} as healthy ({share})", placed(caller));
        let advice = "Its PassiveHealthCheck has ejected them after errors, or they fail its ActiveHealthCheck.";
        let step = Step::failed(Cause::Ejected, message, advice);

        match self.case.upstream_setting(caller, "ActiveHealthCheck") {
            Some(field) => step.advising(&format!("Check {field}.")),
            None => step,
        }
    }

    fn cannot_connect(&self, caller: &Instance, share: &str) -> Step {
        let mut addresses = Vec::new();
        for Instance { node, service, .. } in self.case.sidecars(self.target).iter().take(3) {
            let host = if service.value.address.is_empty() { &node.value.address } else { &service.value.address };
            let port = service.value.port_named(&self.target.port).unwrap_or_default();
            addresses.push(format!(" at {}", instances::address(host, port)));
        }

        let name = self.case.name(self.target);
        let message = format!("{} cannot connect to {name}{} ({share})", placed(caller), addresses.join(" or"));
        let advice = "Check the registered addresses of its sidecars and of gateways on the way, firewalls, the ConnectTimeout and the clocks.";
        Step::failed(Cause::Connect, message, advice)
    }

    fn silent_authorizer(&self, authorizer: &str, share: &str) -> Step {
        let name = self.case.name(self.target);
        let service = quoted(self.target.service.as_str());
        let message = format!("{name} gets no decision from its ExtAuthz service {} ({share})", quoted(authorizer));
        let advice = format!(
            "Check that its application runs, speaks its declared protocol and answers within ExtAuthz.Timeout of {service}."
        );
        Step::failed(Cause::ExtAuthz, message, advice)
    }

    /// Reports failures for which no cause was found.
    fn unexplained(&self, counts: &CallCounts, share: &str) -> Step {
        let name = self.case.name(self.target);
        if counts.requests == 0 {
            let message = format!("Connections to {name} have ended without an answer ({share})");
            let advice = "Unless the protocol has no answers, the application or a gateway closes them: read its log.";
            return Step { code: Cause::NoAnswer.code().to_owned(), ..Step::unknown(message, advice) };
        }

        let message = format!("Calls to {name} fail, and no sidecar reports an error of its application ({share})");
        let advice = format!(
            "\"weft tap {}\" in its datacenter shows the requests that arrive, with the reason for each status.",
            quoted(self.target.service.as_str())
        );
        Step::failed(Cause::FailedCalls, message, advice)
    }

    fn unclear(&self, series: &Series<'_>, sample: &Sample) -> Step {
        let name = self.case.name(self.target);
        let share = sample.share(self.failed(series, sample));
        Step::unknown(
            format!("Calls to {name} have failed ({share}), but perhaps only before a change or a recovery"),
            call_again(self.case),
        )
    }

    /// Reports that recent calls have worked, or that it is too soon after a failure to tell. `None` without evidence.
    fn success(&self) -> Option<Step> {
        let name = self.case.name(self.target);
        let both_sides = || self.sent.iter().chain(&self.delivery.series);

        let has_refused = self.delivery.series.iter().any(|series| self.was_refusing_connections(series));
        if has_refused && !self.are_connect_failures_over() {
            let message = format!("The application of {name} has refused connections until a moment ago");
            return Some(Step::unknown(message, call_again(self.case)));
        }
        if both_sides().any(|series| self.has_just_overflowed(series)) {
            let message = format!("A limit has refused calls to {name} until a moment ago");
            return Some(Step::unknown(message, call_again(self.case)));
        }

        // Each series keeps its last two reports with calls, newest first.
        let mut previous_samples = both_sides().filter_map(|series| series.cluster.samples.get(1));
        let has_failed = previous_samples.any(|sample| sample.counts.is_many(sample.counts.failures()));
        let (sample, worked) = self.newest_success(has_failed)?;

        let remark = if sample.counts.client_errors > 0 {
            format!("; {} had a status of 4xx", sample.counts.client_errors)
        } else if has_failed {
            "; earlier ones have failed".to_owned()
        } else {
            String::new()
        };
        Some(Step::passed(format!("{name} has answered the last calls ({}{remark})", sample.share(worked))))
    }

    /// Whether the application has refused a connection of its sidecar, and has not answered since.
    ///
    /// The sidecar then closes the caller's TCP connection, which is no error to the caller. Only an answer shows a
    /// recovery, because a later attempt can be reported before its failure.
    fn was_refusing_connections(&self, series: &Series<'_>) -> bool {
        let mut current = series.cluster.samples.iter().filter(|sample| sample.until >= self.delivery.changed);
        let last_result = current.find(|sample| sample.counts.connect_failures > 0 || sample.counts.bytes_received > 0);
        last_result.is_some_and(|sample| sample.counts.connect_failures > 0)
    }

    /// Whether a circuit breaker has refused calls in the report just before the last one. The calls that it admits end
    /// later than those that it refuses, so the last report can look healthy.
    fn has_just_overflowed(&self, series: &Series<'_>) -> bool {
        let [last, former] = series.cluster.samples.as_slice() else { return false };
        let Some(reports) = evidence::reports(self.case, &series.proxy) else { return false };

        former.until >= self.changed
            && former.counts.overflows.min(former.counts.errors()) > 0
            && former.age < last.age + reports.interval * 2
    }

    /// The caller's newest report with calls that have worked under the current settings, and their number.
    /// `has_failed` tells whether the reports before the last ones had many failures.
    fn newest_success(&self, has_failed: bool) -> Option<(&Sample, u32)> {
        // HTTP/2 exchanges bytes without any response.
        let bytes_are_answers = self.delivery.series.is_empty()
            || self.delivery.has(|counts| counts.requests)
            || !protocols::of_target(self.case, self.target).is_http();

        let mut successes = Vec::new();
        for sample in self.sent.iter().filter_map(|series| series.cluster.latest(self.changed)) {
            let counts = &sample.counts;
            let has_answers = counts.requests > 0 || (counts.bytes_received > 0 && bytes_are_answers);
            let worked = counts.calls().saturating_sub(counts.failures());

            // One answer stands for all TCP connections of a report, so the called sidecar has to have seen answers too.
            let is_confirmed = counts.requests > 0 || self.delivery.has(|delivered| delivered.bytes_received);
            // Calls that work after others have failed are newer than the change in between.
            let is_after_change = sample.since >= self.changed || (has_failed && is_confirmed);

            if has_answers && worked > 0 && is_after_change && sample.age <= SUCCESS_MAX {
                successes.push((sample, worked));
            }
        }
        successes.into_iter().min_by_key(|(sample, _)| sample.age)
    }
}
