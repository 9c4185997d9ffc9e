//! The side of a peering that generates the token and answers the dialer.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::response::IntoResponse as _;
use futures::StreamExt as _;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use serde::{Deserialize, Serialize};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use weft_agent_link::message::TOKEN;
use weft_calls::{AllServers, Call};
use weft_host::PeeringTokenError;
use weft_host::audit::Change;
use weft_model::Timestamp;
use weft_model::acl::SecretHash;
use weft_model::peering::{PeerCluster, Peering, PeeringOp, Phase, Side};
use weft_model::secret::Secret;
use weft_state::{State, StateView, secret_hash};

use super::streams::Session;
use super::token::{PeeringToken, check_address};
use super::{Peerings, description};

/// The HTTP path prefix of the requests of dialers.
pub const MESSAGES: &str = "/weft/peering/";

/// Exchanges the descriptions of the two clusters. The call needs the establishment secret.
pub(super) const EXCHANGE: Call<Exchange, PeerCluster> = Call::new("/weft/peering/exchange");

/// The HTTP path of the stream, and the call that says that the dialer has deleted the peering. Both need the stream secret.
pub(super) const STREAM: &str = "/weft/peering/stream";
pub(super) const TERMINATE: Call<(), ()> = Call::new("/weft/peering/terminate");

/// The header of a stream with the time at which the dialer's cluster was rebuilt, or 0.
pub(super) const REBUILT: &str = "x-weft-rebuilt";

/// The size limit of an [`Exchange`] in bytes.
const EXCHANGE_MAX: usize = 4 << 20;

/// The dialer's description, and the hash of the stream secret that it has chosen.
#[derive(Serialize, Deserialize)]
pub(super) struct Exchange {
    pub(super) stream: SecretHash,
    pub(super) cluster: PeerCluster,
}

/// The value of the token header in the requests of a dialer: the ID of the peering at the acceptor, and a secret.
pub(super) fn credential(id: Uuid, secret: &Secret) -> Secret {
    format!("{id}:{}", secret.reveal()).as_str().into()
}

fn read_credential(headers: &HeaderMap) -> Option<(Uuid, SecretHash)> {
    let (id, secret) = headers.get(TOKEN)?.to_str().ok()?.split_once(':')?;
    Some((id.parse().ok()?, secret_hash(&secret.into())))
}

/// An answer with an error status. `GONE` tells the dialer that the peering was deleted.
struct Refusal(StatusCode, String);

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self(StatusCode::CONFLICT, why)
    }
}

impl Peerings {
    pub(super) fn create_token(
        &self,
        peer_id: Uuid,
        secret: &Secret,
        manual: &[String],
    ) -> Result<String, PeeringTokenError> {
        if !self.has_listener {
            return Err(PeeringTokenError::NoServerPort);
        }
        if !self.registry.tls.is_lasting {
            return Err(PeeringTokenError::NoJoinSecret);
        }
        for address in manual {
            check_address(address).map_err(PeeringTokenError::InvalidAddress)?;
        }

        let own = self.describe_acceptor(&StateView::new(&self.registry.store.current()), "");
        let own = own.map_err(PeeringTokenError::NotReady)?;
        let is_manual = !manual.is_empty();
        let addresses = if is_manual { manual.iter().cloned().collect() } else { own.addresses };
        if addresses.is_empty() {
            return Err(PeeringTokenError::NoMeshGateway);
        }

        let roots = own.server_roots;
        let datacenter = own.datacenter;
        let trust_domain = own.trust_domain;
        let secret = secret.clone();
        Ok(PeeringToken { roots, addresses, is_manual, datacenter, trust_domain, peer_id, secret }.encode())
    }

    /// Answers a request of a dialer whose connection comes from `remote`. The extensions of a successful response have
    /// the [`Change`] for the audit log.
    pub async fn answer(&self, request: Request<Body>, remote: IpAddr) -> Response<Body> {
        match self.answer_or_refuse(request, remote).await {
            Ok((body, change)) => {
                let mut response = Response::new(body);
                response.extensions_mut().insert(change);
                response
            }
            Err(Refusal(status, why)) => (status, Body::from(why)).into_response(),
        }
    }

    /// Authenticates and answers a request of a dialing peer: to redeem a token, open a stream, or end the peering.
    async fn answer_or_refuse(&self, request: Request<Body>, remote: IpAddr) -> Result<(Body, Change), Refusal> {
        if !self.is_enabled {
            return Err("peering is disabled in the configuration of the other cluster".to_owned().into());
        }

        let (head, body) = request.into_parts();
        let (id, secret) = read_credential(&head.headers).ok_or_else(|| "the request has no secret".to_owned())?;
        // A server that lags behind must neither accept a secret that was replaced, nor call a new peering deleted.
        self.registry.raft.read_index().await.map_err(|error| error.to_string())?;
        let state = self.registry.store.current();

        match head.uri.path() {
            path if path == EXCHANGE.name => {
                let peering = state.check_peering_token(id, &secret).map_err(String::from)?;
                let body = Limited::new(body, EXCHANGE_MAX).collect().await.map_err(|error| error.to_string())?;
                let answer =
                    EXCHANGE.answer(&body.to_bytes(), |exchange| self.accept(peering, secret, exchange)).await?;
                Ok((answer.into(), Change::new("join", "peering", &peering.name)))
            }
            STREAM => {
                let peering = authenticate(&state, id, secret)?;
                let change = Change::new("login", "peering", &peering.name);
                self.refuse_copy(id, &head.headers).await?;
                Ok((self.stream(Session::of(peering), body, remote), change))
            }
            path if path == TERMINATE.name => {
                let peering = authenticate(&state, id, secret)?;
                self.propose(PeeringOp::Terminate { id, expected: peering.side.clone() }).await?;
                tracing::info!(peer = peering.name, "a cluster peer has deleted its peering");
                Ok((Body::from("null"), Change::new("delete", "peering", &peering.name)))
            }
            other => Err(format!("the other cluster does not support {other}: upgrade its servers").into()),
        }
    }

    async fn accept(&self, peering: &Peering, secret: SecretHash, exchange: Exchange) -> Result<PeerCluster, String> {
        let Exchange { stream, cluster } = exchange;
        description::check(&cluster)?;
        let own = self.describe_acceptor(&StateView::new(&self.registry.store.current()), &peering.name)?;
        let cluster = Arc::new(PeerCluster { trusted_roots: None, revoked: Default::default(), ..cluster });
        self.propose(PeeringOp::Accept { id: peering.id, secret, stream, cluster }).await?;
        tracing::info!(peer = peering.name, "a cluster peer has presented its token");
        Ok(own)
    }

    /// Refuses a rebuilt dialer while the stream of the former cluster works.
    async fn refuse_copy(&self, id: Uuid, headers: &HeaderMap) -> Result<(), String> {
        let rebuilt = headers.get(REBUILT).and_then(|value| value.to_str().ok()?.parse().ok());
        let rebuilt = rebuilt.filter(|at| *at > 0).map(Timestamp);
        if rebuilt.is_some() {
            let streams = weft_host::peering_streams(&AllServers::new(&self.registry.raft)).await;
            if streams.get(&id).is_some_and(|stream| stream.working > 0 && stream.rebuilt < rebuilt) {
                return Err(crate::duplicate::ORIGINAL_ANSWERS.to_owned());
            }
        }
        self.streams.update(id, |status| status.rebuilt = rebuilt);
        Ok(())
    }

    /// The response body of a stream. When one direction ends, the other one does too.
    fn stream(&self, session: Session, incoming: Body, remote: IpAddr) -> Body {
        let this = self.clone();
        let id = session.id;
        let outgoing = self.send(&session);
        let receiving = tokio::spawn(async move { this.receive(&session, incoming, Some(remote)).await });
        self.streams.replace(id, receiving.abort_handle());
        Body::from_stream(outgoing.into_data_stream().take_until(AbortOnDropHandle::new(receiving)))
    }
}

/// The established peering with this ID and stream secret.
fn authenticate(state: &State, id: Uuid, secret: SecretHash) -> Result<&Peering, Refusal> {
    let found = state.peering_by_id(id);
    let Some(peering) = found.filter(|peering| peering.peer().is_some()) else {
        // This may be an empty cluster at the address of a lost one, whose snapshot has the peering.
        if found.map_or_else(|| state.has_deleted_peering(id), |peering| peering.phase == Phase::Terminated) {
            return Err(Refusal(StatusCode::GONE, "the other cluster has deleted the peering".to_owned()));
        }
        let why = "the other cluster does not know this peering: if that cluster is new, restore its snapshot there, or \
                   establish the peering again with a new token";
        return Err(why.to_owned().into());
    };
    match peering.side {
        Side::Acceptor { stream: Some(own), .. } if own == secret => Ok(peering),
        Side::Acceptor { .. } | Side::Dialer(_) => Err(Refusal(
            StatusCode::FORBIDDEN,
            "invalid peering stream secret: a newer token has been used; generate another one, and establish the \
             peering again"
                .to_owned(),
        )),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_model::{Envelope, RequestId};

    use super::*;

    const ID: Uuid = Uuid::from_u128(1);

    fn hash(secret: &str) -> SecretHash {
        secret_hash(&secret.into())
    }

    fn after(state: &State, op: PeeringOp) -> State {
        let index = state.index() + 1;
        let envelope = Envelope::new(RequestId { origin: 1, sequence: index }, 0, Timestamp(1), op.into());
        let applied = weft_state::apply(state, index, &envelope);
        applied.reply.unwrap();
        applied.state
    }

    fn invited(state: &State, token: &str) -> State {
        after(
            state,
            PeeringOp::Invite { id: ID, name: "customer".into(), meta: Default::default(), secret: hash(token) },
        )
    }

    fn accepted(state: &State, token: &str, stream: &str) -> State {
        let cluster = Arc::new(PeerCluster { trust_domain: "customer.consul".into(), ..PeerCluster::default() });
        after(state, PeeringOp::Accept { id: ID, secret: hash(token), stream: hash(stream), cluster })
    }

    #[test]
    fn a_stream_secret_works_until_a_newer_token_is_used() {
        let pending = invited(&State::default(), "first token");
        let invited_again = invited(&accepted(&pending, "first token", "old"), "second token");
        let replaced = accepted(&invited_again, "second token", "new");

        assert!(authenticate(&invited_again, ID, hash("old")).is_ok());
        assert!(authenticate(&replaced, ID, hash("new")).is_ok());

        for (state, secret, expected, reason) in [
            (&replaced, "old", StatusCode::FORBIDDEN, "a newer token has been used"),
            (&invited_again, "second token", StatusCode::FORBIDDEN, "invalid peering stream secret"),
            (&pending, "first token", StatusCode::CONFLICT, "does not know this peering"),
            (&State::default(), "new", StatusCode::CONFLICT, "does not know this peering"),
        ] {
            let Refusal(status, why) = authenticate(state, ID, hash(secret)).unwrap_err();
            assert!(status == expected && why.contains(reason), "{secret}: {status} {why}");
        }
    }
}
