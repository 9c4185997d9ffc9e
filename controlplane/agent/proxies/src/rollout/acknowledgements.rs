//! Answers another server's question about which proxies of this server enforce a change.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};
use weft_calls::Call;
use weft_host::Change;
use weft_mesh::source_networks;
use weft_model::config_entry::{Kind, NetworkIntentions};
use weft_model::{ServiceName, Topic};
use weft_raft::Raft;
use weft_state::{StateView, Store};
use weft_xds::ledger::{AckStatus, ChangeStatus, Ledger, PolicyChange, StreamAck};

use super::concerned;
use super::deregistered::Deregistered;

/// Asks a server whether the proxy of each of its xDS streams enforces a change.
pub(crate) const PROXY_ACKS: Call<Question, Vec<Reported>> = Call::new("proxy-standings");

/// The call of servers of earlier versions during a root rotation. Its answer does not name the proxies that enforce the
/// change.
pub(crate) const PROXIES_PENDING: Call<Question, ChangeStatus> = Call::new("proxies-pending");

/// The time that a follower gets to apply the change, even if the question allows no wait.
const APPLY_MIN: Duration = Duration::from_millis(250);

/// The longest error text of a proxy that is reported, in bytes. The proxy chooses the text.
const REFUSAL_MAX: usize = 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Question {
    /// The Raft index of the change.
    pub(crate) index: u64,
    /// See [`Change::since`]. Servers of earlier versions do not send it.
    pub(crate) since: Option<u64>,
    /// How long the server may wait for its proxies before it answers.
    pub(crate) timeout_ms: u64,
    /// The answer may omit the sidecars of other services. Servers of earlier versions report all streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) services: Option<BTreeSet<ServiceName>>,
}

/// An element of the answer to [`PROXY_ACKS`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reported {
    #[serde(flatten)]
    pub(crate) stream: StreamAck,
    /// For a concerned proxy that runs without a registration: its service, which is empty if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) deregistered: Option<ServiceName>,
}

/// Answers `PROXY_ACKS` with the ACK status of a policy change on this server's xDS streams. Waits until each affected
/// proxy has accepted or rejected the change, or until the question's timeout.
pub(crate) async fn answer(
    raft: &Weak<Raft>,
    store: &Store,
    ledger: &Ledger,
    deregistered: &Deregistered,
    question: Question,
) -> Result<Vec<Reported>, String> {
    // Waits until this server has applied the change, and fails if that takes too long.
    let (change, deadline) = applied(raft, &question).await?;

    let state = store.current();
    // Two predicates: whether the change may have touched a part of the state, and whether a range of log entries may
    // have written the same objects as the change.
    let touches = concerned::touched_by(&state, change);
    let builds_on = concerned::builds_on(&state, change);
    let change = PolicyChange {
        index: change.index,
        services: question.services.as_ref(),
        touches: &touches,
        builds_on: &builds_on,
    };
    drop(timeout_at(deadline, ledger.wait_policy_decided(change)).await);

    let view = StateView::new(&state);
    let mut streams = ledger.policy_acks(change);
    refuse_ignored_networks(&view, ledger, change, &mut streams);
    let mut reports: Vec<_> = streams.into_iter().map(|stream| report(&view, stream)).collect();

    // A proxy that runs without a registration gets no resources, so the change stays pending for it.
    for (proxy, service) in deregistered.concerned(&touches) {
        let stream =
            StreamAck { node: proxy.node.to_string(), proxy: proxy.id.to_string(), standing: Some(AckStatus::Pending) };
        reports.push(Reported { stream, deregistered: Some(service) });
    }
    Ok(reports)
}

/// Corrects the status of the proxies that have acknowledged the source networks of a change without admitting them.
fn refuse_ignored_networks(view: &StateView<'_>, ledger: &Ledger, change: PolicyChange<'_>, streams: &mut [StreamAck]) {
    if !(change.touches)(&Topic::ConfigKind(Kind::NetworkIntentions)) {
        return;
    }

    let is_changed =
        |name: &ServiceName| (change.touches)(&Topic::ConfigEntry(Kind::NetworkIntentions, name.to_string()));
    let services: BTreeSet<ServiceName> =
        view.documents::<NetworkIntentions>().map(|entry| entry.name.clone()).filter(is_changed).collect();
    let ignoring: BTreeSet<_> = ledger.identities_of(&services, |proxy| {
        proxy.ignores_networks.then(|| (proxy.node_name.clone(), proxy.node.clone()))
    });

    for stream in streams {
        // The ledger also lists gateways, to which networks do not apply.
        let registered = view.own_service(&stream.node.as_str().into(), &stream.proxy.as_str().into());
        let is_sidecar = registered.is_some_and(|proxy| proxy.value.mesh_destination().is_some());
        if is_sidecar && ignoring.contains(&Some((stream.node.clone(), stream.proxy.clone()))) {
            stream.standing = Some(AckStatus::Refused(source_networks::IGNORED.into()));
        }
    }
}

/// Prepares the status of a stream for the answer.
fn report(view: &StateView<'_>, mut stream: StreamAck) -> Reported {
    if let Some(AckStatus::Refused(text)) = &mut stream.standing {
        *text = text[..text.floor_char_boundary(REFUSAL_MAX)].into();
    }

    // The stream of a proxy ends a moment after its deregistration. Its service is no longer known.
    let is_ending = stream.standing == Some(AckStatus::Pending)
        && view.own_service(&stream.node.as_str().into(), &stream.proxy.as_str().into()).is_none();
    Reported { stream, deregistered: is_ending.then(|| "".into()) }
}

/// Answers [`PROXIES_PENDING`].
pub(crate) async fn answer_pending(
    raft: &Weak<Raft>,
    ledger: &Ledger,
    question: Question,
) -> Result<ChangeStatus, String> {
    let (Change { index, .. }, deadline) = applied(raft, &question).await?;
    drop(timeout_at(deadline, ledger.wait_decided(index)).await);
    Ok(ledger.change_status(index))
}

/// Waits until this server has the change of a question: without it, the server cannot know which proxies it concerns.
/// Returns the change and the deadline of the answer.
async fn applied(raft: &Weak<Raft>, question: &Question) -> Result<(Change, Instant), String> {
    let Question { index, since, timeout_ms, .. } = *question;
    let raft = raft.upgrade().ok_or("this server is shutting down")?;
    let max_wait = Duration::from_millis(timeout_ms);
    let deadline = Instant::now() + max_wait;
    let applied = timeout(max_wait.max(APPLY_MIN), raft.wait_applied(index)).await;
    applied.map_err(|_| format!("this server has not applied the log entry {index} yet"))?;
    Ok((Change { index, since: since.unwrap_or(index) }, deadline))
}
