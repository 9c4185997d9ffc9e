//! `/v1/connect/ca`: root certificates and configuration of the certificate authority.

use serde::Deserialize;
use serde_json::{Map, Value};
use weft_model::Topic;
use weft_model::ca::CaConfig;
use weft_model::catalog::Indexed;
use weft_state::StateView;

use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::host::Authorship;
use crate::wire::ca::{Configuration, RootList};

const PEM: &str = "application/pem-certificate-chain";

const STAGED: &str =
    "the new root does not sign until all proxies trust it: \"weft connect ca rotation\" names the others";

/// Lists all CA roots, or only their PEM certificates.
pub(crate) fn roots(call: &Call, view: &StateView<'_>) -> Outcome {
    let ca =
        view.ca().unwrap_or_else(|| Indexed { value: std::sync::Arc::default(), create_index: 0, modify_index: 0 });
    if call.flag("pem")? {
        let chain: String = ca.value.roots.iter().map(|root| root.root_cert.as_str()).collect();
        return Ok(Answer::bytes(PEM, chain));
    }
    Ok(Answer::json(RootList(ca)))
}

/// Returns the CA's configuration without secrets.
pub(crate) fn configuration(_: &Call, view: &StateView<'_>) -> Outcome {
    match view.ca() {
        Some(ca) => Ok(Answer::json(Configuration::from(ca))),
        None => Err(ApiError::failed("CA is uninitialized")),
    }
}

/// The request body that changes the CA's configuration. Accepts all fields of a response, so that clients can send the
/// configuration back.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ConfigureRequest {
    provider: String,
    config: Map<String, Value>,
    force_without_cross_signing: bool,
    _state: Value,
    _create_index: Value,
    _modify_index: Value,
}

/// Changes the CA's configuration. Rotates the root if the change requires it.
pub(crate) async fn configure(call: Call) -> Outcome {
    let ConfigureRequest { provider, config, force_without_cross_signing, .. } =
        call.decode_as("Bad request: Request decode failed")?;
    let by = Authorship { author: Some(call.author()), note: call.note.clone() };
    call.host.server()?.authority.configure(CaConfig { provider, config, force_without_cross_signing }, by).await?;
    // The state of a follower that lags would name an earlier change.
    if let Some(policy) = &call.policy
        && call.caught_up().await.is_ok()
    {
        policy.found_written(vec![Topic::Ca]);
    }
    let ca = StateView::new(&call.host.store.current()).ca();
    Ok(match ca.is_some_and(|ca| weft_ca::rotation::staged(&ca.value).is_some()) {
        true => Answer::empty().notice(STAGED),
        false => Answer::empty(),
    })
}
