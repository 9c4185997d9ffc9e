//! Whether an installation has the defaults of new installations. The chart cannot decide that: with `helm template`, each
//! upgrade looks like a first installation.

use http::StatusCode;
use serde_json::json;

use super::CONTROLLER_CA;
use crate::http::{Error, unless};
use crate::kubernetes::resource::{CONFIG_MAP, SECRET};
use crate::kubernetes::{Kubernetes, Object};
use crate::settings::{Began, Settings};

/// The suffix of the ConfigMap with the record. Helm does not own it.
const CONFIG_MAP_SUFFIX: &str = "defaults";
/// The label of that ConfigMap and of the Secrets, so that the loss of one of them does not change the defaults.
pub(super) const LABEL: &str = "weft.internal/defaults";

/// The value of the label.
pub(super) const fn version(began: Began) -> &'static str {
    match began {
        Began::Version01 => "1",
        Began::Version02 => "2",
        Began::Version03 => "3",
    }
}

fn began(object: &Object) -> Began {
    match object.label(LABEL) {
        None | Some("1") => Began::Version01,
        Some("2") => Began::Version02,
        Some(_) => Began::Version03,
    }
}

/// The version with which the installation began; `None` if no controller has recorded that.
pub(crate) async fn read(kubernetes: &Kubernetes, settings: &Settings) -> Result<Option<Began>, Error> {
    Ok(kubernetes.get(&CONFIG_MAP, &settings.own(CONFIG_MAP_SUFFIX)).await?.as_ref().map(began))
}

/// Like [`read`], and writes a missing record. The controller of an earlier version has left Secrets without the label.
pub(super) async fn record(kubernetes: &Kubernetes, settings: &Settings) -> Result<Began, Error> {
    if let Some(first) = read(kubernetes, settings).await? {
        return Ok(first);
    }
    let first = kubernetes.get(&SECRET, &settings.own(CONTROLLER_CA)).await?.as_ref().map_or(Began::Version03, began);
    let labels = json!({"app.kubernetes.io/name": "weft", LABEL: version(first)});
    let record = json!({"metadata": {"name": settings.own(CONFIG_MAP_SUFFIX).name, "labels": labels}});
    // A replica that was faster has come to the same result.
    unless(StatusCode::CONFLICT, kubernetes.create(&CONFIG_MAP, &settings.namespace, record).await).map(|_| first)
}
