//! The intentions of a target, and the smallest change that allows a refused call.

use serde_json::{Value, json};
use weft_mesh::authz::space::Policy;
use weft_mesh::authz::{ListedRule, Verdict};
use weft_mesh::call::{Decision, Guard};
use weft_mesh::request::Request;
use weft_model::acl::{AccessLevel, permission};
use weft_model::config_entry::Grant;
use weft_model::config_entry::{Kind, Protocol, ServiceIntentions};
use weft_model::discovery_chain::Target;
use weft_model::intention::{Action, DefaultPolicy, Intention, Permission, Rule};
use weft_model::{ServiceName, rfc3339};
use weft_state::StateView;
use weft_state::history::Subject;

use super::fix::{Document, quoted};
use super::{Case, caller, protocols};
use crate::diagnosis::report::Step;
use crate::explain::{Leg, Question};
use crate::observed::Refusal;
use crate::patch::Patch;

/// The number of former versions of an entry in which a fix is searched.
const VERSIONS_MAX: usize = 8;

/// A longer path of a refusal may have been shortened to the characters that fit in 256 bytes.
const WHOLE_PATH_MAX: usize = 252;

pub(super) fn of_leg(case: &Case<'_>, leg: &Leg) -> Option<Step> {
    let from = case.question.from;
    let target = &leg.call.target;
    let service = &target.service;
    let Some(decision) = &leg.decision else {
        let depends = || Step::note(format!("Whether {from} may call {service} depends on the request"));
        return (leg.obstacle.is_none()).then(depends);
    };
    let verdict = &decision.rule.verdict;
    Some(match verdict.action {
        Action::Allow => Step::passed(format!("{from} may call {service}, by {}", rule(case, service, verdict))),
        Action::Deny => refused(case, target, verdict, leg.call.request.as_ref()),
    })
}

fn rule(case: &Case<'_>, service: &ServiceName, verdict: &Verdict) -> String {
    if !case.reads_entry(Kind::ServiceIntentions, service) {
        return "an intention that the token may not read".to_owned();
    }
    verdict.by.as_ref().map_or_else(|| "the default policy".to_owned(), ToString::to_string)
}

/// The cause, if the intentions still refuse a request that a sidecar has refused.
pub(super) fn of_refusal(case: &Case<'_>, target: &Target, refusal: &Refusal) -> Option<Step> {
    let from = case.question.from;
    let line = refusal.request.clone()?;
    let request = Request { method: line.method, path: line.path, ..Request::default() };
    let verdict = case.guard(&target.service).written(&case.caller(), Protocol::Http).verdict(Some(&request));
    let is_known = request.method != "OTHER" && request.path.len() <= WHOLE_PATH_MAX;
    (verdict.action == Action::Deny).then(|| {
        if shows_path(case, refusal) && is_known {
            let step = refused(case, target, &verdict, Some(&request));
            let other = "If this refusal is intended, ask about another request with --method and --path.";
            Step {
                advice: Some(format!("{other} {}", step.advice.as_deref().unwrap_or_default()).trim().to_owned()),
                ..step
            }
        } else {
            let message = format!(
                "{} has refused a request of {from}, by {}",
                target.service,
                rule(case, &target.service, &verdict)
            );
            Step::failed("intention", message, "Name the request with --method and --path.")
        }
    })
}

/// Paths can contain personal data.
fn shows_path(case: &Case<'_>, Refusal { pair, .. }: &Refusal) -> bool {
    let from = pair.from.iter().filter(|_| pair.peer.is_none());
    from.chain([&pair.to]).any(|name| (case.allows)(&permission::service(name, AccessLevel::Write)))
}

pub(super) fn last_refusal(case: &Case<'_>) -> Option<Step> {
    let targets = case.targets();
    let last = case
        .seen
        .refusals
        .iter()
        .find(|one| targets.iter().any(|to| to.service == one.pair.to && case.is_local(to)))?;
    let line = last.request.as_ref().filter(|_| shows_path(case, last));
    let line = line.map(|line| format!(": {} {}", line.method, line.path)).unwrap_or_default();
    Some(Step::note(format!(
        "The last refused call was at {}, by the rule {}{line}",
        rfc3339(weft_model::Timestamp(last.time.seconds() * 1_000_000_000)),
        last.pair.rule
    )))
}

fn refused(case: &Case<'_>, target: &Target, verdict: &Verdict, request: Option<&Request>) -> Step {
    let Question { from, to, .. } = case.question;
    let service = &target.service;
    let is_http = protocols::of_target(case, target).is_http();
    let request = request.filter(|_| is_http);
    let line = request.map(|one| format!(" with {} {}", one.method, one.bare_path())).unwrap_or_default();
    let route = if service == to { String::new() } else { format!(", which gets its calls for {to}") };
    let message = format!("{from} may not call {service}{line}{route}, by {}", rule(case, service, verdict));
    if !case.reads_entry(Kind::ServiceIntentions, service) {
        return Step::failed("intention", message, "Ask with a token that may read the intentions of the service.");
    }
    let matching = matching(case, case.view, service);
    if let Some(deciding) = matching.first().filter(|one| one.rule != Rule::Action(Action::Deny)) {
        if !is_http {
            let message = format!("{message}: its permissions and JWTs need an HTTP protocol, but {service} has tcp");
            let advice = "If the application speaks HTTP, declare that. If not, the intention needs an action instead.";
            return protocols::to_http(case, Step::failed("permissions-on-tcp", message, advice), target);
        }
        if let Some(needed) = request.and_then(|request| credentials(case, (service, deciding), request)) {
            let advice =
                "Send the token or the headers that the rule needs. --claim and --header describe such a request.";
            return Step::failed("credentials", format!("{message}. The rule is: {needed}"), advice);
        }
    }
    allowed(case, Step::failed("intention", message, origin(case, verdict)), service, &matching, request)
}

/// The stored intentions for the caller, in their order.
fn matching(case: &Case<'_>, view: &StateView<'_>, service: &ServiceName) -> Vec<Intention> {
    let mut all = Guard::stored(view, service);
    all.retain(|one| one.source_peer == case.question.peer && one.source.covers(case.question.from));
    all
}

/// The rule that refuses a request only for its JWT or headers, or that would allow it with others.
fn credentials(case: &Case<'_>, (service, deciding): (&ServiceName, &Intention), request: &Request) -> Option<String> {
    let guard = case.guard(service);
    let caller = case.caller();
    let own = Policy { intentions: std::slice::from_ref(deciding), ..guard.written(&caller, Protocol::Http) };
    let rules = own.rules();
    let now = own.verdict(Some(request));
    let text = |verdict: &Verdict| rules.iter().find(|rule| rule.verdict == *verdict).map(|rule| rule.text.clone());
    let position = now.by.as_ref().map(|rule| rule.permission);
    let (Rule::Permissions(permissions), None | Some(Some(_))) = (&deciding.rule, position) else { return text(&now) };
    let has_headers = |one: &Permission| one.http.as_ref().is_some_and(|http| !http.header.is_empty());
    if position.flatten().and_then(|at| permissions.get(at)).is_some_and(|one| has_headers(one) || one.jwt.is_some()) {
        return text(&now);
    }
    let mut relaxed = permissions.clone();
    for permission in relaxed.iter_mut().filter(|one| one.action == Some(Action::Allow)) {
        permission.jwt = None;
        permission.http.get_or_insert_default().header.clear();
    }
    let relaxed = Intention { rule: Rule::Permissions(relaxed), jwt: None, ..deciding.clone() };
    text(
        &Some(Policy { intentions: &[relaxed], ..own }.verdict(Some(request)))
            .filter(|it| it.action == Action::Allow)?,
    )
}

/// Who has written a denying rule.
fn origin(case: &Case<'_>, verdict: &Verdict) -> String {
    let Some(rule) = verdict.by.as_ref().filter(|rule| case.reads_entry(Kind::ServiceIntentions, &rule.destination))
    else {
        return String::new();
    };
    let rule = Decision {
        service: rule.destination.clone(),
        rule: ListedRule { verdict: verdict.clone(), text: String::new() },
    };
    let Some((_, revision)) = crate::provenance::last_change(case.view.state(), &rule) else {
        return String::new();
    };
    let note = if revision.note.is_empty() { String::new() } else { format!(", with the note {:?}", revision.note) };
    format!("Revision {} has written this rule{note}.", revision.index)
}

/// Adds the command that gives the caller an intention of its own, so that no other caller gains anything.
fn allowed(
    case: &Case<'_>,
    step: Step,
    service: &ServiceName,
    matching: &[Intention],
    request: Option<&Request>,
) -> Step {
    let Question { from, peer, to, .. } = case.question;
    if let Some(ended) = ended_grant(case, service) {
        return granted_again(case, step, &ended, request);
    }
    // A service that gets the calls for another one must not admit more of them.
    let original = (to != service).then(|| self::matching(case, case.view, to).into_iter().next()).flatten();
    let entry = case.view.document::<ServiceIntentions>(service.as_str());
    let is_shut = matching.first().is_none_or(|one| one.rule == Rule::Action(Action::Deny));
    let former = is_shut.then(|| former_intention(case, service)).flatten();
    // Without a request, the fix copies whole permissions with their JWTs.
    let needs_jwt = |one: &Intention| {
        let in_permission = matches!(&one.rule, Rule::Permissions(all) if all.iter().any(|it| it.jwt.is_some()));
        one.jwt.is_some() || (in_permission && request.is_some())
    };
    if matching.iter().chain(&original).chain(&former).any(needs_jwt) && entry.is_none_or(|entry| entry.jwt.is_none()) {
        return step.advising(&format!(
            "Other or former rules for {from} require a JWT. If it should make this call, write a rule for {service} with that JWT."
        ));
    }
    let sources = entry.map(|entry| entry.sources.as_slice()).unwrap_or_default();
    let own = sources.iter().position(|source| source.name == *from && source.peer == peer);
    let document = Document::Entry(Kind::ServiceIntentions, service);
    let is_meant = |name: &ServiceName| case.meant(name.as_str()).is_some_and(|meant| meant == from.as_str());
    let misspelt = sources.iter().take(100).find(|one| {
        own.is_none()
            && one.peer.is_empty()
            && one.action != Some(Action::Deny)
            && case.is_unknown(&one.name)
            && is_meant(&one.name)
    });
    let step = match misspelt {
        Some(source) => step.advising(&format!("The source {} is not registered: did you mean {from}?", source.name)),
        None => step,
    };
    let (permissions, advice) = match (request, misspelt) {
        (Some(request), _) => (with_request(case, matching.first(), request), "allow this method and path"),
        (None, Some(source)) => {
            (source.permissions.iter().map(|one| weft_codec::json::value(&one)).collect(), "give it the same rule")
        }
        (None, None) => match former
            .or_else(|| matching.first().cloned())
            .and_then(permissions_of)
            .or_else(|| original.and_then(permissions_of))
        {
            Some(former) => (
                former.iter().map(|one| weft_codec::json::value(&one)).collect(),
                "give it the permissions that it had",
            ),
            None => (Vec::new(), "allow it"),
        },
    };
    let step = step.advising(&format!("If {from} should make this call, {advice}."));
    let (key, value) = if permissions.is_empty() {
        ("Action", json!("allow"))
    } else {
        ("Permissions", weft_codec::json::value(&permissions))
    };
    let Some(at) = own else {
        let mut source = json!({"Name": caller::reference(case, from), key: value});
        if !peer.is_empty() {
            source["Peer"] = peer.into();
        }
        let mut step = case.with_fix(step, document, &Patch::insert("/Sources/-", source));
        let names = [from, service].map(|name| quoted(&caller::reference(case, name)));
        let is_plain = permissions.is_empty()
            && peer.is_empty()
            && entry.is_none()
            && !names.iter().any(|name| name.starts_with('-'));
        if let Some(command) = step.commands.first_mut().filter(|command| is_plain && command.starts_with("weft ")) {
            *command = format!("weft intention create{} --wait {}", case.in_primary(), names.join(" "));
        }
        return step;
    };
    if request.is_some() && !sources[at].audit && !sources[at].permissions.is_empty() {
        return case.with_fix(step, document, &Patch::insert(format!("/Sources/{at}/Permissions/0"), value[0].clone()));
    }
    // An intention with an ID cannot have permissions.
    let others = ["Action", "Permissions", "Audit", "LegacyID"]
        .into_iter()
        .filter(|name| *name != key && (key, *name) != ("Action", "LegacyID"));
    let remove =
        others.filter_map(|name| Some(case.field(document, &format!("/Sources/{at}/{name}"))?.pointer)).collect();
    case.with_fix(step, document, &Patch { remove, ..Patch::set(format!("/Sources/{at}/{key}"), value) })
}

/// The last grant that has allowed the caller anything, if no intention for the service was written since its start.
fn ended_grant(case: &Case<'_>, service: &ServiceName) -> Option<Grant> {
    let state = case.view.state();
    let now = case.question.now?;
    let concerns = |subject: &&Subject| matches!(subject, Subject::Entry(kind, name) if kind.destination(name).is_some_and(|it| it == *service));
    let changes =
        state.revisions().filter_map(|revision| Some((revision.index, revision.subjects().find(concerns)?.clone())));
    let of_grants = changes.take(VERSIONS_MAX).map_while(|(index, subject)| match subject {
        Subject::Entry(Kind::Grant, name) => Some((index, name)),
        Subject::Entry(..) | Subject::DefaultPolicy | Subject::CaConfig | Subject::CaRoot => None,
    });
    let is_own = |grant: &Grant| grant.from == *case.question.from && case.question.peer.is_empty();
    let is_open = |grant: &Grant| case.view.document::<Grant>(&grant.name).is_some_and(|it| it.end() > now);
    let mut former = of_grants.filter_map(|(index, name)| {
        let at = |index| StateView::new(&state.as_of(index)?).document::<Grant>(&name).cloned();
        at(index).or_else(|| at(index - 1))
    });
    former.find(is_own).filter(|grant| !is_open(grant))
}

/// A caller that had temporary access gets no lasting one, and no wider one.
fn granted_again(case: &Case<'_>, step: Step, ended: &Grant, request: Option<&Request>) -> Step {
    let step = step.advising(&format!("The grant {} has ended.", ended.name));
    if ended
        .permissions
        .iter()
        .any(|one| one.jwt.is_some() || one.http.as_ref().is_some_and(|http| !http.header.is_empty()))
    {
        return step.advising(
            "It required headers or a JWT. If the caller should make this call again, write the same grant.",
        );
    }
    let names = [&ended.from, &ended.to].map(|name| quoted(&caller::reference(case, name))).join(" ");
    let limits = match request {
        Some(request) => format!(" --method {} --path-exact {}", quoted(&request.method), quoted(request.bare_path())),
        None if ended.permissions.is_empty() => String::new(),
        None => return step.advising("It allowed only some requests: name the request with --method and --path."),
    };
    let command = format!("weft intention create{} --for 1h{limits} --wait -- {names}", case.in_primary());
    step.advising(&format!("If {} should make this call again, grant it for another hour.", ended.from))
        .run(None, command)
}

/// Permissions that allow one request, and decide about all others as the deciding intention does.
fn with_request(case: &Case<'_>, deciding: Option<&Intention>, request: &Request) -> Vec<Value> {
    let mut all =
        vec![json!({"Action": "allow", "HTTP": {"PathExact": request.bare_path(), "Methods": [request.method]}})];
    match deciding.map(|intention| &intention.rule) {
        Some(Rule::Permissions(others)) => all.extend(others.iter().map(|one| weft_codec::json::value(&one))),
        _ if case.mesh.default_policy(case.view) == DefaultPolicy::Allow => {
            all.push(json!({"Action": "deny", "HTTP": {"PathRegex": ".*"}}))
        }
        Some(Rule::Action(_)) | None => {}
    }
    all
}

/// The last intention that has allowed the caller anything.
fn former_intention(case: &Case<'_>, service: &ServiceName) -> Option<Intention> {
    let state = case.view.state();
    let concerns = |subject: &Subject| matches!(subject, Subject::Entry(Kind::ServiceIntentions, name) if ServiceName::from(name.as_str()).covers(service));
    let revisions = state.revisions().filter(|revision| revision.subjects().any(concerns)).take(VERSIONS_MAX);
    let former = revisions
        .filter_map(|one| matching(case, &StateView::new(&state.as_of(one.index - 1)?), service).into_iter().next());
    former.chain(matching(case, case.view, service)).find(|one| one.rule != Rule::Action(Action::Deny))
}

fn permissions_of(intention: Intention) -> Option<Vec<Permission>> {
    if let Rule::Permissions(permissions) = intention.rule { Some(permissions) } else { None }
}
