//! The check of the Service at which machines reach the servers.

use super::{Installation, Lines};
use crate::kubernetes::api::{Service, ServiceType};
use crate::kubernetes::resource::SERVICE;

pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    // The Service exists only with server.joinAddress.
    let Ok(service) = installation.read(&SERVICE, "join").await else { return };
    let service: Service = service.into_typed();
    if service.spec.kind != ServiceType::LoadBalancer {
        return;
    }

    let mut details = Vec::new();
    if service.status.load_balancer.ingress.is_empty() {
        details.push(format!("the Service {} has no address yet", service.key()));
    }
    let remedy = "wait for the load balancer, or use a node port: --set server.joinAddress=NODE:30300";
    lines.section = "Machines";
    lines.advise("the servers have a load balancer", Ok(details), remedy);
}
