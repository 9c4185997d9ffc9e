//! The checks of Ingresses that weft does not serve. The controller reports on those that it does.

use std::collections::BTreeSet;

use super::Lines;
use crate::gateway_api::ingress;
use crate::installation::Installation;
use crate::kubernetes::api::Ingress;
use crate::kubernetes::resource::INGRESS;
use crate::prediction::{self, Outcome, Prediction};

pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    let listed: Result<Vec<Ingress>, _> = installation.kubernetes.list_typed(&INGRESS, "", "").await;
    let is_ours = |ingress: &Ingress| ingress.ingress_class() == Some(ingress::CHART_CLASS);

    if installation.settings.gateways.ingress.is_none() {
        let ignored = listed.iter().flatten().filter(|ingress| is_ours(ingress));
        let ignored: Vec<_> = ignored.map(|ingress| format!("{} is ignored", ingress.key())).collect();
        if !ignored.is_empty() {
            let remedy = "run \"weft k8s install --set ingress.enabled=true\"";
            lines.advise("the Ingresses of the class weft are served", Ok(ignored), remedy);
        }
        return;
    }

    let others = listed.iter().flatten().filter(|ingress| !is_ours(ingress));
    let others: BTreeSet<_> = others.map(|ingress| ingress.key().to_string()).collect();
    let mut predictions = match listed {
        Ok(all) if all.is_empty() => Ok(Vec::new()),
        Ok(_) => prediction::in_installation(installation, Vec::new(), "").await,
        Err(error) => Err(error),
    };
    if let Ok(predictions) = &mut predictions {
        predictions.retain(|prediction| prediction.kind == INGRESS.kind);
    }

    let ignored = details(predictions.iter().flatten().filter(|prediction| prediction.outcome == Outcome::Works));
    if !ignored.is_empty() {
        let remedy = "remove those that the applications do not need";
        lines.advise("weft obeys the annotations of Ingresses", Ok(ignored), remedy);
    }

    let is_obstructed =
        |prediction: &&Prediction| prediction.outcome == Outcome::Closed && others.contains(&prediction.name);
    let obstacles = predictions.map(|predictions| details(predictions.iter().filter(is_obstructed)));
    let remedy = "change these Ingresses before you give them the class weft, or their requests fail";
    lines.advise("the Ingresses of other classes could move to weft", obstacles, remedy);
}

fn details<'a>(predictions: impl Iterator<Item = &'a Prediction>) -> Vec<String> {
    let mut details = Vec::new();
    for prediction in predictions {
        details.extend(prediction.details.iter().map(|detail| format!("{}: {detail}", prediction.name)));
    }
    details
}
