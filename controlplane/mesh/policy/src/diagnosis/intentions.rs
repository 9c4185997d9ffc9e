//! The intentions of a target, and the smallest change that allows a refused call.

use serde_json::{Value, json};
use weft_mesh::authz::space::Policy;
use weft_mesh::authz::{ListedRule, Verdict, is_plain_path};
use weft_mesh::call::{Decision, Guard};
use weft_mesh::request::Request;
use weft_model::acl::{AccessLevel, permission};
use weft_model::config_entry::{Grant, Kind, Protocol, ServiceIntentions, Source};
use weft_model::discovery_chain::Target;
use weft_model::intention::{Action, DefaultPolicy, Intention, Permission, Rule};
use weft_model::{ServiceName, rfc3339};
use weft_state::StateView;
use weft_state::history::Subject;

use super::fix::{Document, quoted};
use super::{Case, caller, protocols};
use crate::diagnosis::report::{Cause, Step};
use crate::explain::{Leg, Question};
use crate::observed::Refusal;
use crate::patch::Patch;

/// The number of former versions of an entry in which a fix is searched.
const VERSIONS_MAX: usize = 8;

/// A longer path of a refusal may have been shortened to the characters that fit in 256 bytes.
const WHOLE_PATH_MAX: usize = 252;

/// The number of sources of an entry that are checked for a misspelling of the caller.
const SOURCES_MAX: usize = 100;

/// The advice for a path that no `PathExact` can allow.
const AMBIGUOUS_PATH: &str = "The path is ambiguous, so no permission with a path can allow it. Send it without doubled or \
    encoded slashes, semicolons, control characters and malformed encodings, or allow the call by a rule without a path.";

/// Reports the decision of the intentions about the calls of a leg.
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
        Action::Deny => {
            let received =
                leg.call.request.as_ref().map(|sent| Request { path: case.normalized(&sent.path), ..sent.clone() });
            refused(case, target, verdict, received.as_ref())
        }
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
    // The sidecar may have normalized paths differently when it refused this one.
    let request = Request { method: line.method, path: case.normalized(&line.path), ..Request::default() };
    let verdict = case.guard(&target.service).written(&case.caller(), Protocol::Http).verdict(Some(&request));
    if verdict.action != Action::Deny {
        return None;
    }

    // A fix needs the exact method and path.
    let is_exact = request.method != "OTHER" && line.path.len() <= WHOLE_PATH_MAX;
    if !shows_path(case, refusal) || !is_exact {
        let message =
            format!("{} has refused a request of {from}, by {}", target.service, rule(case, &target.service, &verdict));
        return Some(Step::failed(Cause::Intention, message, "Name the request with --method and --path."));
    }

    let step = refused(case, target, &verdict, Some(&request));
    let other = "If this refusal is intended, ask about another request with --method and --path.";
    let advice = format!("{other} {}", step.advice.as_deref().unwrap_or_default());
    Some(Step { advice: Some(advice.trim().to_owned()), ..step })
}

/// Paths can contain personal data, so they are shown only to a reader who may write one of the two services.
fn shows_path(case: &Case<'_>, Refusal { pair, .. }: &Refusal) -> bool {
    let may_write = |name: &ServiceName| (case.allows)(&permission::service(name, AccessLevel::Write));
    let owns_caller = pair.peer.is_none() && pair.from.as_ref().is_some_and(may_write);
    owns_caller || may_write(&pair.to)
}

/// A note about the last call that a local target has refused.
pub(super) fn last_refusal(case: &Case<'_>) -> Option<Step> {
    let targets = case.targets();
    let last = case
        .seen
        .refusals
        .iter()
        .find(|refusal| targets.iter().any(|to| to.service == refusal.pair.to && case.is_local(to)))?;

    let line = match &last.request {
        Some(line) if shows_path(case, last) => format!(": {} {}", line.method, line.path),
        _ => String::new(),
    };
    Some(Step::note(format!(
        "The last refused call was at {}, by the rule {}{line}",
        rfc3339(weft_model::Timestamp(last.time.seconds() * 1_000_000_000)),
        last.pair.rule
    )))
}

/// Explains why the intentions refuse a call, and proposes a fix. The path of `request` is normalized.
fn refused(case: &Case<'_>, target: &Target, verdict: &Verdict, request: Option<&Request>) -> Step {
    let Question { from, to, .. } = case.question;
    let service = &target.service;
    let is_http = protocols::of_target(case, target).is_http();
    let request = if is_http { request } else { None };

    let line = request.map(|request| format!(" with {} {}", request.method, request.bare_path())).unwrap_or_default();
    let route = if service == to { String::new() } else { format!(", which gets its calls for {to}") };
    let message = format!("{from} may not call {service}{line}{route}, by {}", rule(case, service, verdict));
    if !case.reads_entry(Kind::ServiceIntentions, service) {
        return Step::failed(
            Cause::Intention,
            message,
            "Ask with a token that may read the intentions of the service.",
        );
    }

    // Unless the deciding intention is a plain deny, the protocol or the credentials may be at fault instead of the rule.
    let matching = matching(case, case.view, service);
    if let Some(deciding) = matching.first().filter(|intention| intention.rule != Rule::Action(Action::Deny)) {
        if !is_http {
            let message = format!("{message}: its permissions and JWTs need an HTTP protocol, but {service} has tcp");
            let advice = "If the application speaks HTTP, declare that. If not, the intention needs an action instead.";
            return protocols::to_http(case, Step::failed(Cause::PermissionsOnTcp, message, advice), target);
        }
        if let Some(request) = request
            && let Some(needed) = credentials(case, service, deciding, request)
        {
            let advice =
                "Send the token or the headers that the rule needs. --claim and --header describe such a request.";
            return Step::failed(Cause::Credentials, format!("{message}. The rule is: {needed}"), advice);
        }
    }

    let step = Step::failed(Cause::Intention, message, origin(case, verdict));
    if request.is_some_and(|request| !is_plain_path(request.bare_path())) && case.guard(service).guard_paths {
        return step.advising(AMBIGUOUS_PATH);
    }
    propose_intention(case, step, service, &matching, request)
}

/// The stored intentions for the caller, in their order.
fn matching(case: &Case<'_>, view: &StateView<'_>, service: &ServiceName) -> Vec<Intention> {
    let mut intentions = Guard::stored(view, service);
    intentions
        .retain(|intention| intention.source_peer == case.question.peer && intention.source.covers(case.question.from));
    intentions
}

/// If a request is refused because of its JWT or headers, returns the text of the responsible rule: the one that
/// refuses it, or the one that would allow it with other credentials. `None` if credentials are not the cause.
fn credentials(case: &Case<'_>, service: &ServiceName, deciding: &Intention, request: &Request) -> Option<String> {
    let guard = case.guard(service);
    let caller = case.caller();
    let policy = Policy { intentions: std::slice::from_ref(deciding), ..guard.written(&caller, Protocol::Http) };
    let rules = policy.rules();
    let text = |verdict: &Verdict| rules.iter().find(|rule| rule.verdict == *verdict).map(|rule| rule.text.clone());
    let verdict = policy.verdict(Some(request));

    // If the intention refuses by itself, and not through a permission, its JWT requirement is the cause.
    let Rule::Permissions(permissions) = &deciding.rule else { return text(&verdict) };
    if let Some(rule) = &verdict.by {
        let Some(position) = rule.permission else { return text(&verdict) };
        if permissions.get(position).is_some_and(tests_credentials) {
            return text(&verdict);
        }
    }

    // Otherwise, see whether the request would pass if the allowing permissions asked for no credentials.
    let mut relaxed = permissions.clone();
    for permission in relaxed.iter_mut().filter(|permission| permission.action == Some(Action::Allow)) {
        permission.jwt = None;
        permission.http.get_or_insert_default().header.clear();
    }
    let relaxed = Intention { rule: Rule::Permissions(relaxed), jwt: None, ..deciding.clone() };
    let relaxed_verdict = Policy { intentions: &[relaxed], ..policy }.verdict(Some(request));
    if relaxed_verdict.action == Action::Allow { text(&relaxed_verdict) } else { None }
}

/// Whether a permission has a condition on a JWT or on headers.
fn tests_credentials(permission: &Permission) -> bool {
    permission.jwt.is_some() || permission.http.as_ref().is_some_and(|http| !http.header.is_empty())
}

/// A sentence about the revision that wrote a denying rule; empty if that is unknown or hidden.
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
/// `matching` are the intentions of `service` that apply to the caller now, in order of precedence.
fn propose_intention(
    case: &Case<'_>,
    step: Step,
    service: &ServiceName,
    matching: &[Intention],
    request: Option<&Request>,
) -> Step {
    let Question { from, peer, to, .. } = case.question;
    // If the caller had a temporary grant that has ended, propose a new grant instead of a permanent intention.
    if let Some(ended) = ended_grant(case, service) {
        return granted_again(case, step, &ended, request);
    }

    // The new rule must not be wider than related ones: that of the service whose calls are routed to this one, and
    // the one that the caller had before it was locked out.
    let original = if to == service { None } else { self::matching(case, case.view, to).into_iter().next() };
    let entry = case.view.document::<ServiceIntentions>(service.as_str());
    let is_locked_out = matching.first().is_none_or(|intention| intention.rule == Rule::Action(Action::Deny));
    let former = if is_locked_out { former_intention(case, service) } else { None };

    let mut related = matching.iter().chain(&original).chain(&former);
    if related.any(|intention| would_lose_jwt(intention, request)) && entry.is_none_or(|entry| entry.jwt.is_none()) {
        return step.advising(&format!(
            "Other or former rules for {from} require a JWT. If it should make this call, write a rule for {service} with that JWT."
        ));
    }

    let sources = entry.map(|entry| entry.sources.as_slice()).unwrap_or_default();
    let position = sources.iter().position(|source| source.name == *from && source.peer == peer);
    let misspelt = if position.is_none() { misspelt_source(case, sources) } else { None };
    let step = match misspelt {
        Some(source) => step.advising(&format!("The source {} is not registered: did you mean {from}?", source.name)),
        None => step,
    };

    // Choose the narrowest permissions that are known. An empty list stands for a plain allow.
    let previous = former.or_else(|| matching.first().cloned()).and_then(permissions_of);
    let (permissions, advice) = if let Some(request) = request {
        (with_request(case, matching.first(), request), "allow this method and path")
    } else if let Some(source) = misspelt {
        (to_json(&source.permissions), "give it the same rule")
    } else if let Some(permissions) = previous.or_else(|| original.and_then(permissions_of)) {
        (to_json(&permissions), "give it the permissions that it had")
    } else {
        (Vec::new(), "allow it")
    };
    let step = step.advising(&format!("If {from} should make this call, {advice}."));

    let document = Document::Entry(Kind::ServiceIntentions, service);
    match position {
        None => add_source(case, step, service, permissions),
        // The source's permissions stay in force, so the one for this request only has to go before them.
        Some(at) if request.is_some() && !sources[at].audit && !sources[at].permissions.is_empty() => {
            let patch = Patch::insert(format!("/Sources/{at}/Permissions/0"), permissions[0].clone());
            case.with_fix(step, document, &patch)
        }
        Some(at) => case.with_fix(step, document, &replace_rule(case, document, at, permissions)),
    }
}

/// Whether an intention requires a JWT that a proposed rule would not. Without a request, the proposal copies whole
/// permissions, including their JWTs.
fn would_lose_jwt(intention: &Intention, request: Option<&Request>) -> bool {
    let in_permission = match &intention.rule {
        Rule::Permissions(permissions) => permissions.iter().any(|permission| permission.jwt.is_some()),
        Rule::Action(_) => false,
    };
    intention.jwt.is_some() || (in_permission && request.is_some())
}

/// A source that allows an unknown service whose name looks like a misspelling of the caller.
fn misspelt_source<'a>(case: &Case<'_>, sources: &'a [Source]) -> Option<&'a Source> {
    sources.iter().take(SOURCES_MAX).find(|source| {
        source.peer.is_empty()
            && source.action != Some(Action::Deny)
            && case.is_unknown(&source.name)
            && case.meant(source.name.as_str()).is_some_and(|meant| meant == case.question.from.as_str())
    })
}

fn to_json(permissions: &[Permission]) -> Vec<Value> {
    permissions.iter().map(|permission| weft_codec::json::value(&permission)).collect()
}

/// The field of a source that grants these permissions, or all calls if there are none.
fn rule_field(permissions: Vec<Value>) -> (&'static str, Value) {
    if permissions.is_empty() { ("Action", json!("allow")) } else { ("Permissions", Value::Array(permissions)) }
}

/// Adds the command that appends a source for the caller to the intentions of a service.
fn add_source(case: &Case<'_>, step: Step, service: &ServiceName, permissions: Vec<Value>) -> Step {
    let Question { from, peer, .. } = case.question;
    let allows_all = permissions.is_empty();
    let (key, value) = rule_field(permissions);
    let mut source = json!({"Name": caller::reference(case, from), key: value});
    if !peer.is_empty() {
        source["Peer"] = peer.into();
    }
    let document = Document::Entry(Kind::ServiceIntentions, service);
    let mut step = case.with_fix(step, document, &Patch::insert("/Sources/-", source));

    // For the first, plain intention of a service, `weft intention create` is easier to read than a patch.
    let names = [from, service].map(|name| quoted(&caller::reference(case, name)));
    let is_first = case.view.document::<ServiceIntentions>(service.as_str()).is_none();
    let is_plain = allows_all && peer.is_empty() && !names.iter().any(|name| name.starts_with('-'));
    if is_first
        && is_plain
        && let Some(command) = step.commands.first_mut()
        && command.starts_with("weft ")
    {
        *command = format!("weft intention create{} --wait {}", case.in_primary(), names.join(" "));
    }
    step
}

/// The patch that replaces the rule of the source at position `at`, and removes the fields that contradict the new one.
fn replace_rule(case: &Case<'_>, document: Document<'_>, at: usize, permissions: Vec<Value>) -> Patch {
    // An intention with an ID cannot have permissions.
    let obsolete: &[&str] =
        if permissions.is_empty() { &["Permissions", "Audit"] } else { &["Action", "Audit", "LegacyID"] };
    let present = obsolete.iter().filter_map(|name| case.field(document, &format!("/Sources/{at}/{name}")));
    let remove = present.map(|field| field.pointer).collect();

    let (key, value) = rule_field(permissions);
    Patch { remove, ..Patch::set(format!("/Sources/{at}/{key}"), value) }
}

/// The caller's last grant, if it has ended and no intention for the service has been written since.
fn ended_grant(case: &Case<'_>, service: &ServiceName) -> Option<Grant> {
    let state = case.view.state();
    let now = case.question.now?;
    let concerns = |subject: &&Subject| {
        let Subject::Entry(kind, name) = subject else { return false };
        kind.destination(name).is_some_and(|destination| destination == *service)
    };
    let changes = state.revisions().filter_map(|revision| Some((revision.index, revision.subjects().find(concerns)?)));

    for (index, subject) in changes.take(VERSIONS_MAX) {
        let Subject::Entry(Kind::Grant, name) = subject else { return None };

        // If the revision has deleted the grant, only the state before it has the grant.
        let grant_at = |index| StateView::new(&state.as_of(index)?).document::<Grant>(name).cloned();
        let Some(grant) = grant_at(index).or_else(|| grant_at(index - 1)) else { continue };

        if grant.from == *case.question.from && case.question.peer.is_empty() {
            let is_active = case.view.document::<Grant>(&grant.name).is_some_and(|stored| stored.end() > now);
            return if is_active { None } else { Some(grant) };
        }
    }
    None
}

/// Proposes a new grant. A caller that had temporary access is offered neither permanent nor wider access.
fn granted_again(case: &Case<'_>, step: Step, ended: &Grant, request: Option<&Request>) -> Step {
    let step = step.advising(&format!("The grant {} has ended.", ended.name));
    if ended.permissions.iter().any(tests_credentials) {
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
    let mut permissions =
        vec![json!({"Action": "allow", "HTTP": {"PathExact": request.bare_path(), "Methods": [request.method]}})];
    match deciding.map(|intention| &intention.rule) {
        Some(Rule::Permissions(others)) => permissions.extend(to_json(others)),
        _ if case.mesh.default_policy(case.view) == DefaultPolicy::Allow => {
            permissions.push(json!({"Action": "deny", "HTTP": {"PathRegex": ".*"}}))
        }
        Some(Rule::Action(_)) | None => {}
    }
    permissions
}

/// The last intention that has allowed the caller anything.
fn former_intention(case: &Case<'_>, service: &ServiceName) -> Option<Intention> {
    let state = case.view.state();
    let concerns = |subject: &Subject| {
        let Subject::Entry(Kind::ServiceIntentions, name) = subject else { return false };
        ServiceName::from(name.as_str()).covers(service)
    };
    let revisions = state.revisions().filter(|revision| revision.subjects().any(concerns)).take(VERSIONS_MAX);

    let former = revisions.filter_map(|revision| {
        let before = state.as_of(revision.index - 1)?;
        matching(case, &StateView::new(&before), service).into_iter().next()
    });
    former.chain(matching(case, case.view, service)).find(|intention| intention.rule != Rule::Action(Action::Deny))
}

fn permissions_of(intention: Intention) -> Option<Vec<Permission>> {
    if let Rule::Permissions(permissions) = intention.rule { Some(permissions) } else { None }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use weft_mesh::{Mesh, Scope};
    use weft_model::config_entry::ConfigEntry;
    use weft_model::{Command, Envelope, RequestId, Timestamp};
    use weft_state::{State, apply};

    use super::*;
    use crate::diagnosis::Observations;
    use crate::explain::answer;
    use crate::observed::{RefusedPair, ReportingProxy, RequestLine};

    fn intentions() -> Value {
        let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/open"}}]);
        json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "web", "Permissions": permissions}]})
    }

    fn with_entry(state: &State, entry: Value) -> State {
        let index = state.index() + 1;
        let command = Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None };
        let envelope = Envelope::new(RequestId { origin: 1, sequence: index }, index, Timestamp(0), command);
        let applied = apply(state, index, &envelope);
        applied.reply.unwrap();
        applied.state
    }

    /// The steps for a question about a path, and for a reported refusal of it.
    fn steps(path: &str, merges_slashes: bool) -> [Option<Step>; 2] {
        let entries = [
            json!({"Kind": "mesh", "HTTP": {"Incoming": {"RequestNormalization": {"MergeSlashes": merges_slashes}}}}),
            json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}),
            intentions(),
        ];
        let state = entries.into_iter().fold(State::default(), |state, entry| with_entry(&state, entry));
        let view = StateView::new(&state);
        let default_policy = DefaultPolicy::Deny;
        let mesh =
            Mesh::new(Scope { datacenter: "dc1".into(), default_policy, unsealer: None, dns_domains: Vec::new() });

        let [from, to] = ["web", "api"].map(ServiceName::from);
        let request = Request { method: "GET".to_owned(), path: path.to_owned(), ..Request::default() };
        let question = Question { request: Some(&request), ..Question::new(&from, &to) };
        let explanation = answer(&mesh, &view, question);
        let case = Case {
            mesh: &mesh,
            view: &view,
            question,
            explanation: &explanation,
            proxy: None,
            end: None,
            seen: &Observations::default(),
            allows: &|_| true,
            shown: |_| intentions(),
            hides_routes: false,
        };

        let refusal = Refusal {
            time: Timestamp(0),
            pair: RefusedPair { to: to.clone(), from: Some(from.clone()), peer: None, rule: "default".to_owned() },
            revision: None,
            address: String::new(),
            proxy: ReportingProxy { node: "n1".into(), id: "api-sidecar-proxy".to_owned() },
            request: Some(RequestLine { method: "GET".to_owned(), path: path.to_owned() }),
        };
        let leg = explanation.legs().next().unwrap();
        [of_leg(&case, leg), of_refusal(&case, &leg.call.target, &refusal)]
    }

    #[test]
    fn a_fix_names_the_normalized_path() {
        for path in ["/a/b", "/a//b", "/a/./b", "/x/../a/b", "/%61/b", "/a\\b"] {
            for step in steps(path, true).map(Option::unwrap) {
                assert!(step.commands.concat().contains(r#""PathExact":"/a/b""#), "{path}: {:?}", step.advice);
            }
        }
    }

    #[test]
    fn an_ambiguous_path_gets_no_command() {
        for path in ["/open//b", "/open;b", "/open%2Fb"] {
            for step in steps(path, false).map(Option::unwrap) {
                assert!(step.commands.is_empty(), "{path}");
                assert!(step.advice.unwrap().contains(AMBIGUOUS_PATH), "{path}");
            }
        }
    }

    #[test]
    fn a_refusal_is_obsolete_once_its_normalized_path_is_allowed() {
        let [_, reported] = steps("/open//b", true);
        assert!(reported.is_none());
    }
}
