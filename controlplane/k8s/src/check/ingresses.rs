//! The checks of Ingresses that weft does not serve. The controller reports on those that it does.

use super::Lines;
use crate::gateway_api::ingress;
use crate::installation::Installation;
use crate::kubernetes::api::Ingress;
use crate::kubernetes::resource::INGRESS;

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

    let obstacles = listed.map(|all| {
        let mut obstacles = Vec::new();
        for other in all.iter().filter(|ingress| !is_ours(ingress)) {
            let warnings = ingress::warnings(&installation.settings, other);
            obstacles.extend(warnings.into_iter().map(|why| format!("{}: {why}", other.key())));
        }
        obstacles
    });
    let remedy = "change these Ingresses before you give them the class weft, or their requests fail";
    lines.advise("the Ingresses of other classes could move to weft", obstacles, remedy);
}
