//! Whether an installation has the defaults of new installations. The chart cannot decide that: with `helm template`, each
//! upgrade looks like a first installation.

use http::StatusCode;
use serde_json::json;

use super::CONTROLLER_CA;
use crate::http::{Error, unless};
use crate::kubernetes::resource::{CONFIG_MAP, SECRET};
use crate::kubernetes::{Kubernetes, Object};
use crate::settings::Settings;

/// The suffix of the ConfigMap with the record. Helm does not own it.
const CONFIG_MAP_SUFFIX: &str = "defaults";
/// The label of that ConfigMap and of the Secrets, so that the loss of one of them does not change the defaults.
pub(super) const LABEL: &str = "weft.internal/defaults";

/// The value of the label.
pub(super) const fn version(is_new: bool) -> &'static str {
    if is_new { "2" } else { "1" }
}

fn is_new(object: &Object) -> bool {
    object.label(LABEL).is_some_and(|found| found != version(false))
}

/// Whether the installation is a new one; `None` if no controller has recorded that.
pub(crate) async fn read(kubernetes: &Kubernetes, settings: &Settings) -> Result<Option<bool>, Error> {
    Ok(kubernetes.get(&CONFIG_MAP, &settings.own(CONFIG_MAP_SUFFIX)).await?.as_ref().map(is_new))
}

/// Like [`read`], and writes a missing record. The controller of an earlier version has left Secrets without the label.
pub(super) async fn record(kubernetes: &Kubernetes, settings: &Settings) -> Result<bool, Error> {
    if let Some(is_new) = read(kubernetes, settings).await? {
        return Ok(is_new);
    }
    let is_new = kubernetes.get(&SECRET, &settings.own(CONTROLLER_CA)).await?.as_ref().is_none_or(is_new);
    let labels = json!({"app.kubernetes.io/name": "weft", LABEL: version(is_new)});
    let record = json!({"metadata": {"name": settings.own(CONFIG_MAP_SUFFIX).name, "labels": labels}});
    // A replica that was faster has come to the same result.
    unless(StatusCode::CONFLICT, kubernetes.create(&CONFIG_MAP, &settings.namespace, record).await).map(|_| is_new)
}
