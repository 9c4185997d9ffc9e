//! Judges the calls that the proxies have reported, once the configuration shows no fault.

use std::time::Duration;

use weft_model::Topic;
use weft_model::config_entry::Kind;
use weft_model::discovery_chain::Target;

use super::application::Delivery;
use super::evidence::{self, Series, Symptom, find};
use super::fix::quoted;
use super::{Case, caller, filters, has, instances, intentions, limits, placed, protocols, routes};
use crate::diagnosis::report::{Outcome, Step};
use crate::explain::Question;
use crate::observed::{CallCounts, Sample};

/// How long calls that have worked are evidence.
const SUCCESS_MAX: Duration = Duration::from_secs(60);

/// How much earlier than its report a refusal may seem to be.
const CLOCK_SLACK: Duration = Duration::from_millis(250);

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

pub(super) fn check(case: &Case<'_>) -> Vec<Step> {
    let Question { from, to, .. } = case.question;
    let targets = case.targets();
    let mut steps = Vec::new();
    let mut idle = Vec::new();
    for target in &targets {
        let found = Traffic::to(case, target).judge();
        let works = found.as_ref().is_some_and(|step| step.outcome == Outcome::Passed);
        idle.extend(found.is_none().then(|| Step::note(format!("No recent call has gone to {}", case.name(target)))));
        let is_open = found.as_ref().is_none_or(|step| {
            matches!(
                step.code.as_str(),
                "" | "application-resets" | "wrong-protocol" | "no-answer" | "failed-calls" | "application-errors"
            )
        });
        steps.extend(protocols::detected(case, target));
        let mismatch = is_open.then(|| protocols::mismatch(case, target)).flatten();
        match mismatch {
            Some(step) if found.is_none() => steps.push(Step { outcome: Outcome::Unknown, ..step }),
            Some(step) if !works => steps.push(step),
            other => steps.extend(other.map(|step| Step::note(step.message)).into_iter().chain(found)),
        }
    }
    steps.extend(targets.iter().find_map(|target| at_other_port(case, target)));
    if case.end.is_some() || has(&steps, Outcome::Failed) {
        return steps;
    }
    if idle.len() < targets.len() {
        steps.extend(idle);
    } else {
        let message = format!("No call from {from} to {to} is reported for the last minute and the current settings");
        steps.push(Step::unknown(message, call_again(case)));
    }
    let proxies = targets.iter().flat_map(|target| case.sidecars(target)).chain(case.callers());
    let is_late = |one: &weft_state::Instance| {
        evidence::reports(case, one).is_none_or(|last| last.age > case.seen.waited.max(last.interval * 2))
    };
    steps.extend(proxies.filter(|one| case.sees(one) && !case.is_away(one)).find(is_late).map(|one| {
        let advice = "It has just started, needs a longer --timeout, or is a program that sends no reports.";
        Step::unknown(format!("{} has not reported its calls", placed(&one)), advice)
    }));
    steps
}

/// The cause of failed calls to another port of a target, unless the question names a port.
fn at_other_port(case: &Case<'_>, target: &Target) -> Option<Step> {
    let sidecar = case.sidecars(target).into_iter().next().filter(|_| case.question.port.is_none())?;
    sidecar.service.value.ports.iter().filter(|port| port.name != target.port).find_map(|port| {
        let other = Target { port: port.name.clone(), ..target.clone() };
        let traffic = Traffic::to(case, &other);
        let step = traffic.judge().filter(|step| step.outcome == Outcome::Failed && !traffic.sent.is_empty())?;
        Some(Step { message: format!("At the port {}: {}", port.name, step.message), ..step })
    })
}

fn call_again(case: &Case<'_>) -> String {
    let address =
        caller::address(case).map(|address| format!(" The application has to call {address}.")).unwrap_or_default();
    format!("Make the call now, and ask again.{address}")
}

impl<'a> Traffic<'a> {
    fn to(case: &'a Case<'a>, target: &'a Target) -> Self {
        let Question { from, to, .. } = case.question;
        let delivery = Delivery::to(case, target);
        let routed = case.entries_changed(to, &ROUTING).max(case.entries_changed(&target.service, &ROUTING));
        let changed = delivery.changed.max(case.settings_changed(from, &case.callers()));
        let is_shaped = limits::request_timeout(case, target).or_else(|| routes::rewrite(case, target)).is_some();
        let changed = if is_shaped { changed.max(routed) } else { changed };
        let authorizer = filters::authorizer(case, target).and_then(|field| Some(field.value.as_str()?.into()));
        let rules = [target.service.clone(), "*".into()]
            .into_iter()
            .chain(authorizer)
            .map(Topic::Intentions)
            .chain([Topic::DefaultPolicy]);
        let checks = case.sidecars(target).into_iter().flat_map(|one| one.checks).map(|check| check.modify_index);
        let ruled = rules.map(|topic| case.view.state().touched_at(&topic)).max().unwrap_or_default();
        let fixed = checks.fold(changed.max(routed).max(ruled), u64::max);
        let depends = routes::legs(case.explanation).any(|leg| leg.call.target == *target && leg.decision.is_none());
        let changed = if depends { changed.max(ruled) } else { changed };
        Self { case, target, sent: case.sent(target), delivery, changed, fixed }
    }

    /// `None` if no call says anything about the present.
    fn judge(&self) -> Option<Step> {
        let cause = self.delivery.unreachable().or_else(|| self.delivery.overflow()).or_else(|| self.refusal());
        if self.case.callers().is_empty() {
            let own = self.delivery.series.iter().filter_map(|one| one.cluster.latest(self.changed));
            let worst = own.map(|sample| sample.counts).find(|counts| counts.is_many(counts.errors()));
            return cause
                .or_else(|| worst.and_then(|counts| self.delivery.silent().or_else(|| self.delivery.erring(&counts))));
        }
        let mut latest = self.sent.iter().filter_map(|one| Some((one, one.cluster.latest(self.changed)?)));
        cause.or_else(|| match latest.find(|(one, sample)| sample.counts.is_many(self.failed(one, sample))) {
            Some((one, sample)) => Some(self.cause(one, sample).unwrap_or_else(|| self.unclear(one, sample))),
            None => self.success().or_else(|| {
                let mut all = self.sent.iter().filter_map(|one| one.cluster.latest(self.changed));
                all.find(|sample| sample.counts.lacks_answer()).and_then(|_| self.delivery.hanging())
            }),
        })
    }

    /// The failed calls in a report, without those that the current configuration is known not to fail.
    fn failed(&self, one: &Series<'_>, sample @ Sample { since, counts, .. }: &Sample) -> u32 {
        if let Some(count) = self.limited(sample) {
            return count;
        }
        if self.is_unanswered(one, counts) {
            return counts.calls();
        }
        let is_refusal = self.case.seen.refusals.iter().any(|one| one.pair.to == self.target.service)
            && filters::authorizer(self.case, self.target).is_none()
            && !self.delivery.has(|counts| counts.forbidden);
        let is_past = *since < self.fixed;
        let is_other = is_refusal && (is_past || self.case.question.request.is_some());
        let failed = counts.failures().saturating_sub(if is_other { counts.forbidden } else { 0 });
        failed.saturating_sub(if is_past { counts.without_endpoint } else { 0 })
    }

    /// The TCP connections that a rate limit has closed. The caller's proxy sees no error, but most do not reach the application.
    fn limited(&self, Sample { age, counts, .. }: &Sample) -> Option<u32> {
        let has_limit = self.case.view.service_defaults(self.target.service.as_str())?.rate_limits.is_some();
        let interval = evidence::reports(self.case, &self.delivery.series.first()?.proxy)?.interval;
        let samples =
            self.delivery.series.iter().flat_map(|one| &one.cluster.samples).filter(|it| it.age <= *age + interval);
        let arrived = samples.map(|it| it.counts.calls()).fold(0, u32::saturating_add);
        let opened = counts.connections.saturating_sub(counts.connect_failures);
        (has_limit && !protocols::of_target(self.case, self.target).is_http() && opened / 2 > arrived)
            .then(|| opened - arrived)
    }

    /// Whether TCP connections have ended without a byte in return.
    fn is_unanswered(&self, one: &Series<'_>, counts: &CallCounts) -> bool {
        let has_arrived =
            self.delivery.series.iter().any(|own| own.cluster.open > 0) || self.delivery.series.is_empty();
        counts.requests == 0
            && counts.connections > 0
            && counts.bytes_received == 0
            && (one.cluster.open == 0 || !has_arrived)
    }

    /// A refusal among the last calls whose request the intentions still refuse.
    fn refusal(&self) -> Option<Step> {
        let Self { case, target, .. } = self;
        let begun =
            |one: &Series<'_>| Some((*one.cluster.samples.first()?, evidence::reports(case, &one.proxy)?.interval));
        // A status such as 404 from the application is no sign of a refusal.
        let is_of_application = self.delivery.has(|counts| counts.client_errors);
        let refusing = self
            .sent
            .iter()
            .filter_map(begun)
            .filter(|(last, _)| !is_of_application || (last.counts.forbidden | last.counts.grpc_errors) > 0)
            .filter(|(Sample { counts, .. }, _)| {
                // Nor are the 401 of a JWT and the 429 of a rate limit.
                let others = counts.unauthorized.saturating_add(counts.rate_limited);
                counts.client_errors.saturating_sub(others).max(counts.grpc_errors) > counts.server_errors
            });
        let age = if case.callers().is_empty() {
            Duration::from_secs(10)
        } else {
            refusing.map(|(last, interval)| last.age + interval + CLOCK_SLACK).max()?
        };
        let recent = case
            .seen
            .refusals
            .iter()
            .filter(|one| one.pair.to == target.service && case.seen.now.since(one.time) <= age);
        let is_wanted = case.question.request.is_none() && case.question.peer.is_empty() && case.is_local(target);
        recent.take(if is_wanted { 16 } else { 0 }).find_map(|refusal| intentions::of_refusal(case, target, refusal))
    }

    fn cause(&self, one: &Series<'_>, sample: &Sample) -> Option<Step> {
        let Self { case, target, delivery, .. } = self;
        let share = |symptom: Symptom| find(std::slice::from_ref(one), self.changed, symptom).map(|(_, share)| share);
        let is_current = sample.until >= self.fixed;
        let of_caller =
            share(|it| it.timeouts).filter(|_| is_current).map(|share| limits::timeout(case, target, &share));
        of_caller
            .or_else(|| {
                share(|it| it.overflows.min(it.errors())).map(|share| limits::circuit_breaker(case, &one.proxy, &share))
            })
            .or_else(|| delivery.hanging().filter(|_| sample.counts.lacks_answer() && is_current))
            .or_else(|| delivery.silent().filter(|_| sample.counts.errors() > 0 || sample.counts.requests == 0))
            .or_else(|| {
                one.cluster.showing(self.fixed, CallCounts::failures).and_then(|_| delivery.erring(&sample.counts))
            })
            .or_else(|| {
                let of_connections = || self.limited(sample).map(|count| sample.share(count));
                limits::rate(case, target, one.cluster.calls(), &share(|it| it.rate_limited).or_else(of_connections)?)
            })
            .or_else(|| {
                one.cluster.showing(self.fixed, CallCounts::failures)?;
                protocols::detected_errors(case, target, sample)
            })
            .or_else(|| self.denied(sample, &share).filter(|_| is_current))
            .or_else(|| self.lost(one, sample).filter(|_| sample.since >= self.fixed && !delivery.has_errors()))
    }

    /// Requests that a filter of the called sidecar has answered.
    fn denied(&self, sample: &Sample, share: &dyn Fn(Symptom) -> Option<String>) -> Option<Step> {
        let Self { case, target, .. } = self;
        let name = self.case.name(self.target);
        if !target.peer.is_empty() {
            let share = share(|it| it.client_errors)?;
            let from = case.question.from;
            let advice = format!(
                "Its intentions refuse with 403. Its operators can run \"weft troubleshoot PEER/{from} {}\", with their name for this cluster.",
                target.service
            );
            return Some(Step::failed(
                "peer-refuses",
                format!("{name} answers with a status of 4xx ({share})"),
                advice,
            ));
        }
        // The status of a gRPC call is not reported.
        let of_grpc =
            || share(|it| it.grpc_errors.saturating_sub(it.server_errors)).filter(|_| sample.since >= self.fixed);
        let of_jwt = |share: String| {
            Some(Step::failed(
                "jwt",
                format!("The sidecar of {name} rejects the JWT of requests ({share})"),
                filters::jwt_advice(case, target)?,
            ))
        };
        let of_authorizer = |share: String| {
            let message = format!(
                "The ExtAuthz service {} of {name} denies requests ({share})",
                filters::authorizer(case, target)?.value
            );
            Some(Step::failed("ext-authz", message, "Send the credentials that it needs. Its log has the reason."))
        };
        share(|it| it.unauthorized)
            .and_then(of_jwt)
            .or_else(|| share(|it| it.client_errors).or_else(of_grpc).and_then(of_authorizer))
            .or_else(|| {
                limits::rate(
                    case,
                    target,
                    sample.counts.calls(),
                    &of_grpc().filter(|_| sample.counts.grpc_errors < sample.counts.requests)?,
                )
            })
            .or_else(|| of_grpc().and_then(of_jwt))
    }

    /// Calls that fail without a trace at the application.
    fn lost(&self, one: &Series<'_>, sample: &Sample) -> Option<Step> {
        let Self { case, target, .. } = self;
        let counts = &sample.counts;
        let name = case.name(target);
        let own = placed(&one.proxy);
        let share = sample.share(self.failed(one, sample));
        // Proxies apply a change a moment after its log entry.
        let is_settled = one.cluster.samples.get(1).is_none_or(|former| former.since >= self.fixed);
        if !is_settled && self.failed(one, sample) < counts.calls() {
            return None;
        }
        if counts.failures() > 0 {
            one.cluster.showing(self.fixed, CallCounts::failures)?;
        }
        let sidecars = case.sidecars(target);
        let is_full = |it: &&Series<'_>| {
            limits::connection_limit(case, target, &it.proxy)
                .is_some_and(|most| most.value.as_u64() <= Some(it.cluster.open))
        };
        if let Some(full) = self.delivery.series.iter().find(is_full) {
            return Some(limits::inbound_connections(case, target, &full.proxy, &share));
        }
        let of_connections =
            || limits::rate(case, target, one.cluster.calls(), &share).filter(|_| counts.requests == 0);
        Some(if counts.without_endpoint > 0 {
            let advice = "Its PassiveHealthCheck has ejected them after errors, or they fail its ActiveHealthCheck.";
            let step =
                Step::failed("ejected", format!("{own} regards no instance of {name} as healthy ({share})"), advice);
            step.advising(
                &case
                    .upstream_setting(&one.proxy, "ActiveHealthCheck")
                    .map(|field| format!("Check {field}."))
                    .unwrap_or_default(),
            )
        } else if let Some(step) = of_connections() {
            step
        } else if counts.connect_failures > 0 {
            let address = |weft_state::Instance { node, service, .. }: &weft_state::Instance| {
                let host = if service.value.address.is_empty() { &node.value.address } else { &service.value.address };
                format!(" at {}", instances::address(host, service.value.port_named(&target.port).unwrap_or_default()))
            };
            let message = format!(
                "{own} cannot connect to {name}{} ({share})",
                sidecars.iter().take(3).map(address).collect::<Vec<_>>().join(" or")
            );
            let advice = "Check the registered addresses of its sidecars and of gateways on the way, firewalls, the ConnectTimeout and the clocks.";
            Step::failed("connect", message, advice)
        } else if let Some(field) = filters::authorizer(case, target) {
            let [service, other] = [target.service.as_str(), field.value.as_str()?].map(quoted);
            let advice = format!(
                "Check that its application runs, speaks its declared protocol and answers within ExtAuthz.Timeout of {service}."
            );
            Step::failed(
                "ext-authz",
                format!("{name} gets no decision from its ExtAuthz service {other} ({share})"),
                advice,
            )
        } else if counts.requests == 0 {
            let advice = "Unless the protocol has no answers, the application or a gateway closes them: read its log.";
            Step {
                code: "no-answer".to_owned(),
                ..Step::unknown(format!("Connections to {name} have ended without an answer ({share})"), advice)
            }
        } else {
            let advice = format!(
                "\"weft tap {}\" in its datacenter shows the requests that arrive, with the reason for each status.",
                quoted(target.service.as_str())
            );
            Step::failed(
                "failed-calls",
                format!("Calls to {name} fail, and no sidecar reports an error of its application ({share})"),
                advice,
            )
        })
    }

    fn unclear(&self, one: &Series<'_>, sample: &Sample) -> Step {
        let name = self.case.name(self.target);
        let share = sample.share(self.failed(one, sample));
        Step::unknown(
            format!("Calls to {name} have failed ({share}), but perhaps only before a change or a recovery"),
            call_again(self.case),
        )
    }

    fn success(&self) -> Option<Step> {
        let name = self.case.name(self.target);
        let all = || self.sent.iter().chain(&self.delivery.series);
        // A sidecar closes a TCP connection that its application refuses, and its caller sees no error in that.
        // Only an answer ends that: a later attempt can be reported before its failure.
        let is_refusing = |one: &Series<'_>| {
            let mut current = one.cluster.samples.iter().filter(|it| it.until >= self.delivery.changed);
            current
                .find(|it| it.counts.connect_failures > 0 || it.counts.bytes_received > 0)
                .is_some_and(|it| it.counts.connect_failures > 0)
        };
        if self.delivery.series.iter().any(is_refusing) {
            return Some(Step::unknown(
                format!("The application of {name} has refused connections until a moment ago"),
                call_again(self.case),
            ));
        }
        // The calls that a circuit breaker admits end later than those that it refuses.
        let is_tail = |one: &Series<'_>| {
            let ([last, former], Some(reports)) =
                (one.cluster.samples.as_slice(), evidence::reports(self.case, &one.proxy))
            else {
                return false;
            };
            former.until >= self.changed
                && former.counts.overflows.min(former.counts.errors()) > 0
                && former.age < last.age + reports.interval * 2
        };
        if all().any(is_tail) {
            return Some(Step::unknown(
                format!("A limit has refused calls to {name} until a moment ago"),
                call_again(self.case),
            ));
        }
        // Calls that work after others have failed are newer than the change in between.
        let has_failed =
            all().filter_map(|one| one.cluster.samples.get(1)).any(|it| it.counts.is_many(it.counts.failures()));
        let latest = self.sent.iter().filter_map(|one| one.cluster.latest(self.changed));
        // HTTP/2 exchanges bytes without any response.
        let bytes_are_answers = self.delivery.series.is_empty()
            || self.delivery.has(|counts| counts.requests)
            || !protocols::of_target(self.case, self.target).is_http();
        let worked = |it: &Sample| {
            if it.counts.requests == 0 && (it.counts.bytes_received == 0 || !bytes_are_answers) {
                0
            } else {
                it.counts.calls().saturating_sub(it.counts.failures())
            }
        };
        // One answer stands for all TCP connections of a report, so the called sidecar has to have seen answers too.
        let is_confirmed = |it: &Sample| it.counts.requests > 0 || self.delivery.has(|counts| counts.bytes_received);
        let valid = latest.filter(|it| {
            it.age <= SUCCESS_MAX && (it.since >= self.changed || (has_failed && is_confirmed(it))) && worked(it) > 0
        });
        let sample = valid.min_by_key(|sample| sample.age)?;
        let others = Some(sample.counts.client_errors)
            .filter(|count| *count > 0)
            .map(|count| format!("; {count} had a status of 4xx"));
        let others = others.or_else(|| has_failed.then(|| "; earlier ones have failed".to_owned()));
        Some(Step::passed(format!(
            "{name} has answered the last calls ({}{})",
            sample.share(worked(sample)),
            others.unwrap_or_default()
        )))
    }
}
