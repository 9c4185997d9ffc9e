//! `/v1/peering` and `/v1/peerings`: cluster peering.

use serde::de::DeserializeOwned;
use serde_json::json;
use uuid::Uuid;
use weft_host::PeeringRequest;
use weft_model::catalog::Meta;
use weft_model::feature::DATACENTERS;
use weft_model::peering::{self, PeeringOp};
use weft_model::secret::Secret;
use weft_model::{ErrorCode, Faults, config_entry};
use weft_state::{StateView, secret_hash};

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::peering::{EstablishRequest, PeeringTokenAnswer, PeeringTokenRequest, StoredPeering};

const NO_NAME: &str = "Must specify a name to fetch.";

/// Generates a token, and creates its peering if that does not exist. An unused token of the peering becomes invalid.
pub(crate) async fn token(call: ApiCall) -> ApiResult {
    let PeeringTokenRequest { peer_name: name, partition, meta, server_external_addresses: addresses } = decode(&call)?;
    if name.is_empty() {
        return Err(ApiError::bad_request("PeerName is required in the payload when generating a new peering token.")
            .field("PeerName"));
    }
    validate(&name, &partition, &meta)?;

    let id = Uuid::new_v4();
    let secret = Secret::from(Uuid::new_v4().to_string().as_str());
    let encode_token = |id| {
        call.host
            .server()?
            .peerings
            .token(id, &secret, &addresses)
            .map_err(|error| ApiError::bad_request(error.to_string()))
    };

    call.caught_up().await?;
    // A request that cannot get a token must change nothing.
    encode_token(id)?;
    let hash = secret_hash(&secret);
    call.propose(PeeringOp::Invite { id, name: name.clone(), meta, secret: hash }.into()).await?;

    // A peering that already existed has kept its ID.
    let stored = StateView::new(&call.host.store.current()).peering(&name);
    let stored = stored.ok_or_else(|| {
        ApiError::of(ErrorCode::Conflict, format!("The peering {name:?} was deleted meanwhile")).field("PeerName")
    })?;
    Ok(Answer::json(PeeringTokenAnswer { peering_token: encode_token(stored.value.id)? }))
}

/// Presents a token to the cluster that has generated it. The peering is stored only if that cluster accepts.
pub(crate) async fn establish(call: ApiCall) -> ApiResult {
    let EstablishRequest { peer_name: name, partition, meta, peering_token: token } = decode(&call)?;
    for (field, is_missing) in [("PeerName", name.is_empty()), ("PeeringToken", token.is_empty())] {
        if is_missing {
            return Err(ApiError::bad_request(format!(
                "{field} is required in the payload when establishing a peering."
            ))
            .field(field));
        }
    }
    validate(&name, &partition, &meta)?;
    if call.caught_up().await?.level() < DATACENTERS {
        return Err(call.too_early("cluster peering", DATACENTERS));
    }
    let op = call.host.server()?.peerings.exchange(PeeringRequest { name, meta, token }).await?;
    call.propose(op.into()).await?;
    Ok(Answer::json(json!({})))
}

/// Returns a peering. A blocking query waits for a change of the stored peering, not for one of its stream.
pub(crate) fn read(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    require_enabled(call)?;
    let name = call.path_name(NO_NAME)?;
    let Some(peering) = view.peering(&name.to_ascii_lowercase()) else {
        return Ok(ApiError::not_found(format!("Peering not found for {name:?}")).into());
    };
    let stored = StoredPeering::new(view, peering);
    let all = call.host.server()?.all.clone();
    Ok(Answer::later(
        async move { Answer::json(stored.row(&weft_host::peering_streams(&all).await, weft_host::now())) },
    ))
}

/// Lists all peerings.
pub(crate) fn list(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    require_enabled(call)?;
    let stored: Vec<_> = view.peerings().into_iter().map(|peering| StoredPeering::new(view, peering)).collect();
    if stored.is_empty() {
        return Ok(Answer::json(json!([])));
    }
    let all = call.host.server()?.all.clone();
    Ok(Answer::later(async move {
        let streams = weft_host::peering_streams(&all).await;
        let now = weft_host::now();
        Answer::json(stored.into_iter().map(|stored| stored.row(&streams, now)).collect::<Vec<_>>())
    }))
}

/// Deletes a peering. Succeeds if it does not exist.
pub(crate) async fn delete(call: ApiCall) -> ApiResult {
    require_enabled(&call)?;
    let name = call.path_name(NO_NAME)?.to_ascii_lowercase();
    call.propose(PeeringOp::Delete(name).into()).await?;
    Ok(Answer::empty())
}

fn require_enabled(call: &ApiCall) -> Result<(), ApiError> {
    if call.host.server()?.peerings.is_enabled() {
        Ok(())
    } else {
        Err(ApiError::bad_request("peering must be enabled to use this endpoint"))
    }
}

fn decode<T: DeserializeOwned>(call: &ApiCall) -> Result<T, ApiError> {
    require_enabled(call)?;
    if call.body.is_empty() {
        return Err(ApiError::bad_request("The peering arguments must be provided in the body"));
    }
    call.decode_as("Body decoding failed")
}

fn validate(name: &str, partition: &str, meta: &Meta) -> Result<(), ApiError> {
    let mut faults = Faults::default();
    if let Err(why) = peering::check_name(name) {
        faults.say(format!("PeerName: {why}"));
    }
    if !matches!(partition, "" | "default") {
        faults.say(format!("Partition: {partition:?} is not known here, only \"default\""));
    }
    config_entry::validate_meta(meta, &mut faults);
    faults.into_result().map_err(ApiError::bad_document)
}
