//! `/v1/weft/ca/revocations`: revokes the certificates of tokens, and says who refuses them. The primary datacenter has the rows.
//!
//! ```text
//! deleted token ─> its services in all datacenters ─> row in the CA ─> roots and RBAC of all proxies, secondaries and peers
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;
use uuid::Uuid;
use weft_host::{Change, StreamsQuery};
use weft_mesh::Notice;
use weft_model::ca::Revocation;
use weft_model::settings::{REVOCABLE_LEAVES, REVOKE_ON_DELETE};
use weft_model::{Command, ServiceName, Topic, rfc3339};
use weft_policy::observed::proxies::SyncState;
use weft_state::holders::{Holding, holder_text, revocations_id};
use weft_state::{State, StateView};

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::members;
use crate::v1::changes::Wait;
use crate::wire::changes::ChangeReport;
use crate::wire::revocation::{LocalCertificates, RevocationRequest, RevocationRow, Revocations};

const PATH: &str = "/v1/weft/ca/revocations";
const LOCAL: &str = "/v1/weft/ca/certificates";

/// How long Envoy keeps the connections of a listener that it has replaced.
const DRAIN: Duration = Duration::from_millis(1200);

/// How much longer than its certificates a revocation lasts.
const CLOCK_ERROR: Duration = Duration::from_secs(3600);

/// The number of proxies that an answer names for each reason.
const NAMED_MAX: usize = 1000;

/// The largest number of tokens in a request, and of services for each token.
const TOKENS_MAX: usize = 1000;

/// How often a write of the CA is attempted.
const ATTEMPTS_MAX: usize = 8;

/// The size limit of the subject of a revocation, in bytes.
const SUBJECT_MAX: usize = 256;

const REVOCABLE_KEY: &str = REVOCABLE_LEAVES.about.key;
const DISTRUST: &str = "`weft connect ca rotate --distrust-old` ends all certificates that were issued so far";

/// Whether the deletion of a token or a machine revokes its certificates.
pub(crate) fn is_wanted(call: &ApiCall, state: &State) -> Result<bool, ApiError> {
    if !call.query.has("revoke") {
        return Ok(state.has_revocable_leaves() && StateView::untracked(state).resolve(&REVOKE_ON_DELETE).value);
    }
    let is_wanted = call.flag("revoke")?;
    if is_wanted && !state.has_revocable_leaves() {
        return Err(not_revocable());
    }
    Ok(is_wanted)
}

fn not_revocable() -> ApiError {
    let text = format!(
        "certificates can only be revoked with {REVOCABLE_KEY} = true; `weft operator defaults` says why it is off. {DISTRUST}"
    );
    ApiError::new(StatusCode::CONFLICT, text)
}

/// Says for how long the certificates of deleted tokens go on working. They may have a longer lifetime than new ones.
pub(crate) fn note_valid(call: &ApiCall, state: &State, subject: &str, accessors: BTreeSet<Uuid>) {
    let lifetime = StateView::new(state).ca().and_then(|ca| weft_ca::config::settings(&ca.value.config).ok());
    let recorded =
        accessors.into_iter().chain([Uuid::nil()]).filter_map(|accessor| Some(state.holding(accessor)?.until));
    let until = rfc3339(recorded.fold(weft_host::now().plus(lifetime.unwrap_or_default().leaf_cert_ttl.0), Ord::max));
    call.notices
        .note(Notice::new(subject, format!("its certificates stay valid until {until} at the latest. {DISTRUST}")));
}

/// When the last certificate expires that was issued before revocation was turned on; `None` if none is known to be valid.
pub(crate) fn unrevocable_until(state: &State) -> Option<String> {
    if !state.has_revocable_leaves() || !state.has_unrevocable_leaves(weft_host::now()) {
        return None;
    }
    Some(rfc3339(state.holding(Uuid::nil())?.until))
}

/// Revokes the certificates of deleted tokens. `is_local`: no other datacenter knows the tokens.
pub(crate) async fn revoke(
    call: &ApiCall,
    subject: &str,
    accessors: BTreeSet<Uuid>,
    is_local: bool,
) -> Result<(), ApiError> {
    let state = call.host.store.current();
    if let Some(until) = unrevocable_until(&state) {
        let reason =
            format!("certificates from before revocation was turned on may stay valid until {until}. {DISTRUST}");
        call.notices.note(Notice::new(subject, reason));
    }

    let mut requests = Vec::new();
    for accessor_id in accessors {
        let mut request = RevocationRequest { accessor_id, subject: subject.to_owned(), ..Default::default() };
        complete(call, &state, &mut request, is_local).await;
        if !request.services.is_empty() {
            requests.push(request);
        }
    }
    if requests.is_empty() {
        return Ok(());
    }

    let again =
        |request: &RevocationRequest| format!("\n  weft connect ca revoke --accessor-id {}", request.accessor_id);
    let again = String::from_iter(requests.iter().map(again));
    let written = match state.place().filter(|place| place.is_secondary()) {
        Some(place) => members::put(call, &place.primary, PATH, &weft_codec::json::value(&requests)).await,
        None => write(call, requests).await.map_err(|error| error.text),
    };
    written.map_err(|why| {
        ApiError::failed(format!(
            "{subject} is deleted, but its certificates are not revoked: {why}. Try again with a global token:{again}"
        ))
    })
}

/// Adds what the datacenters know about the certificates of a token. In one that does not answer, it may be any service.
async fn complete(call: &ApiCall, state: &State, request: &mut RevocationRequest, is_local: bool) {
    let mut answers = vec![Ok(held(state, request.accessor_id))];
    if !is_local {
        answers
            .extend(members::ask_all(call, &format!("{LOCAL}?accessor={}", request.accessor_id)).await.into_values());
    }
    for certificates in answers.iter().flatten() {
        request.services.extend(certificates.services.iter().cloned());
        request.valid_seconds = request.valid_seconds.max(certificates.valid_seconds);
    }
    if answers.iter().any(Result::is_err) {
        request.services.insert(weft_model::names::ALL.into());
    }
}

fn held(state: &State, accessor: Uuid) -> LocalCertificates {
    let Holding { services, until, .. } = state.holding(accessor).cloned().unwrap_or_default();
    let valid_seconds = u32::try_from(until.since(weft_host::now()).as_secs()).unwrap_or(u32::MAX);
    LocalCertificates { services, valid_seconds, ..LocalCertificates::default() }
}

/// Revokes the certificates of the tokens in the body.
pub(crate) async fn put(call: ApiCall) -> ApiResult {
    let mut requests: Vec<RevocationRequest> = call.decode()?;
    if requests.len() > TOKENS_MAX
        || requests.iter().any(|request| {
            request.accessor_id.is_nil() || request.subject.len() > SUBJECT_MAX || request.services.len() > TOKENS_MAX
        })
    {
        let expected =
            format!("at most {TOKENS_MAX} items, each with an AccessorID and a Subject of at most {SUBJECT_MAX} bytes");
        return Err(ApiError::bad_request(format!("Request decode failed: expected {expected}")));
    }

    call.require_primary()?;
    let state = call.caught_up().await?;
    for request in requests.iter_mut().filter(|request| request.services.is_empty()) {
        complete(&call, &state, request, false).await;
        if request.services.iter().all(ServiceName::is_wildcard) && !state.has_revocable_leaves() {
            return Err(not_revocable());
        }
    }
    write(&call, requests).await?;
    Ok(Answer::json(true))
}

/// Adds revocations to the CA and removes the expired ones. The write is a check-and-set, which is retried if it fails.
async fn write(call: &ApiCall, requests: Vec<RevocationRequest>) -> Result<(), ApiError> {
    let mut failure = ApiError::failed("CA is uninitialized");
    for _ in 0..ATTEMPTS_MAX {
        let Some(stored) = StateView::new(&*call.caught_up().await?).ca() else { break };
        let mut ca = weft_model::ca::CaState::clone(&stored.value);
        let now = weft_host::now();
        let retention = weft_ca::rotation::retention(&ca).map_err(|error| ApiError::failed(error.to_string()))?;

        ca.revoked.retain(|_, revocation| revocation.until > now);
        for RevocationRequest { accessor_id, services, subject, valid_seconds } in requests.iter().cloned() {
            let until = now.plus(retention.max(Duration::from_secs(valid_seconds.into()) + CLOCK_ERROR));
            let subject = if subject.is_empty() { format!("token {accessor_id}") } else { subject };
            ca.revoked.entry(holder_text(accessor_id)).or_insert(Revocation { services, subject, until });
        }
        if ca.revoked.len() > Revocation::COUNT_MAX.max(stored.value.revoked.len()) {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                format!(
                    "a mesh can have {} revocations: until one has ended, delete with --revoke=false. {DISTRUST}",
                    Revocation::COUNT_MAX
                ),
            ));
        }

        match call.propose(Command::CaUpdate { expected_modify_index: stored.modify_index, ca: Box::new(ca) }).await {
            Ok(_) => return Ok(()),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Lists the revocations, and who is not known to enforce them. With `wait`, waits until all do.
pub(crate) async fn list(call: ApiCall) -> ApiResult {
    call.require_primary()?;
    let state = call.caught_up().await?;
    let wait = Wait::of(&call, "wait")?;
    let revoked = StateView::untracked(&state).revoked();
    let duration = if call.query.has("wait") { wait.duration } else { Duration::ZERO };

    let row = |(holder, revocation): (&String, &Revocation)| RevocationRow {
        holder: holder.clone(),
        subject: revocation.subject.clone(),
        services: revocation.services.clone(),
        until: rfc3339(revocation.until),
    };
    let mut answer = Revocations { revocations: revoked.iter().map(row).collect(), ..Revocations::default() };
    let Some(id) = revocations_id(revoked.keys()) else {
        answer.not_known = in_all_datacenters(&call, |certificates| certificates.not_enforcing).await?;
        return Ok(Answer::json(answer));
    };

    let server = call.host.server()?;
    let deadline = Instant::now() + duration;
    let local = &call.host.mesh.scope().datacenter;
    let of_peers = async {
        loop {
            let mut open = server.datacenters.distribute_revocations(id.clone()).await;
            open.retain(|cluster| !cluster.peer.is_empty() || !cluster.connected);
            if open.iter().all(|cluster| !cluster.connected) || Instant::now() >= deadline {
                return open;
            }
        }
    };
    let (report, peers) =
        tokio::join!(ChangeReport::of(&call, Change::at(state.touched_at(&Topic::Ca)), duration), of_peers);

    answer.enforced = report.enforced;
    answer.not_known = unconfirmed_proxies(&report);
    answer.not_known.extend(peers.iter().map(|cluster| match cluster.peer.as_str() {
        "" => format!("the peers of {}: it does not answer", cluster.datacenter),
        peer => format!(
            "the peer {peer} of {}: it has not confirmed them; `weft proxies --lagging` there names its proxies",
            cluster.datacenter
        ),
    }));

    let is_open = |name: &String| peers.iter().any(|cluster| cluster.peer == *name && cluster.datacenter == *local);
    answer.peers = StateView::untracked(&state).peers().keys().filter(|name| !is_open(name)).cloned().collect();
    if !call.flag("roots")? {
        answer.not_known.extend(in_all_datacenters(&call, |certificates| certificates.not_enforcing).await?);
    }

    if !duration.is_zero() {
        tokio::time::sleep(DRAIN).await;
    }
    Ok(Answer::json(answer))
}

/// Describes the proxies and datacenters that have not confirmed a change.
fn unconfirmed_proxies(report: &ChangeReport) -> Vec<String> {
    let mut lines = Vec::new();
    for open in &report.open {
        let place = open.datacenter.as_ref().map(|name| format!(" in {name}")).unwrap_or_default();
        lines.push(format!("the proxy {} on {}{place}: {}", open.proxy, open.node, open.why));
    }

    let unnamed = report.concerned - report.enforced - report.open.len();
    if unnamed > 0 {
        lines.push(format!("{unnamed} more proxies"));
    }

    for datacenter in report.datacenters.iter().flatten() {
        if let Some(why) = &datacenter.unreported {
            lines.push(format!("the datacenter {}: {why}", datacenter.name));
        }
    }
    lines
}

/// One list of [`LocalCertificates`], from all datacenters.
pub(super) async fn in_all_datacenters(
    call: &ApiCall,
    list: fn(LocalCertificates) -> Vec<String>,
) -> Result<Vec<String>, ApiError> {
    let mut lines = list(here(call).await?);
    for (name, answer) in members::ask_all::<LocalCertificates>(call, LOCAL).await {
        match answer {
            Ok(certificates) => lines.extend(list(certificates).into_iter().map(|text| format!("in {name}, {text}"))),
            Err(why) => lines.push(format!("the datacenter {name}: {why}")),
        }
    }
    Ok(lines)
}

pub(crate) async fn local(call: ApiCall) -> ApiResult {
    let Some(text) = call.query.get("accessor") else { return here(&call).await.map(Answer::json) };
    let accessor =
        text.parse().map_err(|_| ApiError::bad_request(format!("accessor {text:?} is invalid: expected a UUID")))?;
    Ok(Answer::json(held(&*call.caught_up().await?, accessor)))
}

/// Lists what does not enforce revocations in this datacenter, and the proxies that lack a certificate of the active root.
async fn here(call: &ApiCall) -> Result<LocalCertificates, ApiError> {
    let state = call.caught_up().await?;
    let view = StateView::untracked(&state);
    let query = StreamsQuery { index: state.touched_at(&Topic::Ca), ..StreamsQuery::default() };
    let (servers, streams) = call.host.server()?.proxies.streams(query).await;
    let mut by_proxy = BTreeMap::<_, Vec<_>>::new();
    for stream in &streams {
        by_proxy.entry((&stream.node, &stream.id)).or_default().push(stream);
    }

    // A secondary signs with a former root until it has the intermediate of the new one.
    let primary_roots = if state.is_secondary() { view.primary_roots() } else { None };
    let ca = primary_roots.or_else(|| Some(view.ca()?.value));
    let active: BTreeSet<_> = ca.iter().filter_map(|ca| Some(ca.active_root()?.id.clone())).collect();

    let mut certificates = LocalCertificates::default();
    if state.has_unrevocable_leaves(weft_host::now()) {
        certificates.not_enforcing.push(format!(
            "the certificates that were issued without {REVOCABLE_KEY}: they name no holder. {DISTRUST}"
        ));
    }

    for (node, service) in view.registrations() {
        let streams = by_proxy.remove(&(node, &service.id)).unwrap_or_default();
        let name = format!("{} on {node}", service.id);
        let is_proxy = service.proxy_identity().is_some() && !service.native;
        let obstacle = streams
            .iter()
            .find_map(|stream| stream.ignores_revocations())
            .or(service.native.then_some("it is Connect-native"));
        certificates
            .not_enforcing
            .extend(obstacle.map(|why| format!("{name}: {why}, and does not check for revocations")));

        if is_proxy && streams.is_empty() {
            let silent = servers.unreported.join(", ");
            certificates
                .not_enforcing
                .extend((!silent.is_empty()).then(|| format!("{name}: {silent} does not answer")));
            certificates.not_replaced.push(format!("{name}: it is not connected"));
        } else if streams
            .iter()
            .any(|stream| !stream.leaf_roots.is_subset(&active) || stream.state != SyncState::InStep)
        {
            certificates.not_replaced.push(format!("{name}: it does not have its new certificate yet"));
        }
    }

    certificates.not_enforcing.truncate(NAMED_MAX);
    certificates.not_replaced.truncate(NAMED_MAX);
    Ok(certificates)
}
