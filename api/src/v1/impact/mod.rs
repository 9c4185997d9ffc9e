//! `/v1/weft/impact`: dry runs of the operations on datacenters, peerings and the CA. Each says which known calls would stop.
//! They have paths of their own, because an older server would ignore a parameter and carry the operation out.

mod known;
pub(super) mod restore;

use std::collections::BTreeMap;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use weft_ca::{rotation, succession};
use weft_model::datacenter::FederationOp;
use weft_model::{Datacenter, rfc3339};
use weft_state::StateView;

use super::datacenters::{known_name, refused};
use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::wire::impact::{CallEnd, KnownCall, KnownCalls};

/// Lists the known calls of this datacenter, for the dry runs of the others.
pub(crate) async fn calls(call: Call) -> Outcome {
    Ok(Answer::json(KnownCalls::here(&call).await?))
}

/// The promotion of this datacenter stops no call, because its new root waits for everybody.
pub(crate) async fn promote(call: Call) -> Outcome {
    let state = call.caught_up().await?;
    let links = call.host.server()?.datacenters.links();
    let place = state.check_promotion().map_err(ApiError::bad_request)?;
    let is_forced = call.flag("force")?;
    let own = &place.own;
    let primary = &place.primary;
    let mut away = state.other_members();
    away.retain(|name| links.get(name).is_none_or(|link| !link.is_reachable));
    if away.contains(primary) && !is_forced {
        return Err(ApiError::bad_request(format!(
            "datacenter {primary} does not answer. If it is lost, promote with --force"
        )));
    }
    let mut known = KnownCalls::everywhere(&call).await?;
    if !place.is_secondary() {
        return Ok(Answer::json(known.judge(vec![format!("{own} is the primary already")], |_| None)));
    }
    let mut notes = vec![format!("{own} stages a new CA root, which signs when all datacenters and peers trust it")];
    notes.extend(away.iter().map(|name| format!("the root waits for {name}, which does not answer")));
    if is_forced {
        let since = links.get(primary).and_then(|link| link.in_step_at).map_or("the last copy".to_owned(), rfc3339);
        known
            .not_known
            .push(format!("what {primary} has written since {since} is undone, and calls there may depend on it"));
    }
    Ok(Answer::json(known.judge(notes, |_| None)))
}

/// The calls between a datacenter and those that would forget it.
pub(crate) async fn forget(call: Call) -> Outcome {
    let name = known_name(&call).await?;
    let own = &call.host.agent.node.datacenter;
    let is_for_all = call.host.store.current().is_for_primary(&FederationOp::Forget(name.clone()).into());
    let note =
        format!("the proxies of {name} keep their last endpoints, and are trusted until the CA root is replaced");
    Ok(Answer::json(KnownCalls::everywhere(&call).await?.judge(vec![note], |one| {
        let has = |datacenter: &Datacenter| one.ends().any(|end| end.datacenter == *datacenter);
        let reason = if one.to.datacenter == name {
            format!("upstreams in {name} lose their listeners")
        } else {
            format!("{name} learns no more endpoints, and fails when they change")
        };
        (one.from.datacenter != one.to.datacenter && has(&name) && (is_for_all || has(own))).then_some(reason)
    })))
}

/// The calls of this datacenter, which would get the trust domain and the intentions of its configured primary.
pub(crate) async fn join(call: Call) -> Outcome {
    call.host.server()?.datacenters.check_join().await.map_err(refused)?;
    let mut known = KnownCalls::here(&call).await?;
    let primary = &call.host.agent.primary_datacenter;
    let state = call.host.store.current();
    let imports = call.flag("import")?;
    if state.is_secondary() {
        return Ok(Answer::json(known.judge(vec!["this datacenter has joined already".to_owned()], |_| None)));
    }
    let pair = |one: &KnownCall| (one.from.service.clone(), one.to.service.clone());
    let mut is_allowed: BTreeMap<_, _> = {
        let view = StateView::new(&state);
        let calls = call.calls(&view);
        let pairs = known.calls.iter().filter(|one| !one.has_peer()).map(pair);
        let pairs = pairs.map(|(from, to)| {
            let has_own_entry = calls.ruling(&from, &to).intention.is_some_and(|(_, destination)| destination == to);
            ((from, to), imports && has_own_entry)
        });
        pairs.collect()
    };
    let mut failure = None;
    for ((from, to), is_allowed) in &mut is_allowed {
        let asked = match failure {
            None => allows(&call, primary, (from.as_str(), to.as_str()), *is_allowed).await,
            Some(_) => Ok(true),
        };
        *is_allowed = asked.map_err(|why| failure = Some(why)).unwrap_or(true);
    }
    known.not_known.extend(failure.map(|why| format!("{primary} has not told which calls its intentions deny: {why}")));

    let notes = Vec::from_iter(weft_policy::defaults::without_entries(&StateView::new(&state)));
    Ok(Answer::json(known.judge(notes, |one| match is_allowed.get(&pair(one)).filter(|_| !one.has_peer()) {
        Some(false) => Some(format!("the intentions of {primary} deny the call, or some of its requests")),
        Some(true) | None => Some(other_trust_domain(one).to_owned()),
    })))
}

/// Whether the primary would allow a call. An imported entry decides only if the primary has none for the destination.
async fn allows(
    call: &Call,
    primary: &Datacenter,
    (from, to): (&str, &str),
    is_imported: bool,
) -> Result<bool, String> {
    let ask = async |path: &str, pairs: [(&str, &str); 2]| {
        let query =
            pairs.map(|(key, value)| format!("{key}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))).join("&");
        crate::members::ask_chosen::<Value>(call, primary, &format!("/v1/connect/intentions/{path}?{query}")).await
    };
    if is_imported {
        let matching = ask("match", [("by", "destination"), ("name", to)]).await?;
        if matching[to].as_array().into_iter().flatten().all(|intention| intention["DestinationName"] != to) {
            return Ok(true);
        }
    }
    Ok(ask("check", [("source", from), ("destination", to)]).await?["Allowed"] == true)
}

fn other_trust_domain(call: &KnownCall) -> &'static str {
    if call.has_peer() {
        "the trust domain changes, so the peering needs a new token"
    } else {
        "the trust domain changes: calls fail until both proxies have new certificates"
    }
}

/// The calls of those who do not trust the staged root.
pub(crate) async fn force_rotation(call: Call) -> Outcome {
    call.require_primary()?;
    let missing = || ApiError::bad_request("No root is staged, so there is no rotation to force");
    let ca = StateView::new(&*call.caught_up().await?).ca().ok_or_else(missing)?.value;
    let root = rotation::staged(&ca).ok_or_else(missing)?;
    let open = call.host.server()?.authority.staged_root().await?.ok_or_else(missing)?;
    let known = KnownCalls::everywhere(&call).await?;
    let own = &call.host.agent.node.datacenter;
    let retention = rotation::retention(&ca).map_err(|error| ApiError::failed(error.to_string()))?;
    let when = if succession::is_cross_signed(root) {
        format!("from {} on, when the cross-signing root is removed", rfc3339(weft_host::now().plus(retention)))
    } else {
        "at once".to_owned()
    };
    let cluster =
        |end: &CallEnd| open.clusters.iter().find(|one| one.datacenter == end.datacenter && one.peer == end.peer);
    let lacks_root = |end: &&CallEnd| {
        let is_here = end.peer.is_empty() && end.datacenter == *own;
        cluster(end).is_some() || (is_here && open.proxies.open.iter().any(|proxy| proxy.service == end.service))
    };
    let notes =
        open.clusters.iter().map(|one| format!("{one} has not confirmed the root: its calls with others fail {when}"));
    Ok(Answer::json(known.judge(notes.collect(), |one| {
        one.ends().find(lacks_root).map(|end| format!("{when}, while {end} lacks the root"))
    })))
}

/// The calls from and to a peer.
pub(crate) async fn delete_peering(call: Call) -> Outcome {
    let name = call.path_name("Missing peer name")?.to_ascii_lowercase();
    if StateView::new(&*call.caught_up().await?).peering(&name).is_none() {
        return Err(ApiError::bad_request(format!("There is no peering named {name:?}: see `weft peering list`")));
    }
    let note = format!("the calls from {name} are those that intentions allow: a peer reports none");
    Ok(Answer::json(KnownCalls::here(&call).await?.judge(vec![note], |one| {
        one.ends().any(|end| end.peer == name).then(|| "the peer's services and roots are removed".to_owned())
    })))
}
