//! The services of a gateway, and the intentions for them.

use weft_model::ServiceName;
use weft_model::acl::{AccessLevel, Permission};
use weft_model::intention::Intention;
use weft_state::StateView;

use super::summary::summary;
use crate::access;
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::v1::catalog::gateway;
use crate::wire::intention::IntentionRows;

/// Summarizes the services of a gateway.
pub(crate) fn behind(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name = call.path_name("Missing gateway name")?;
    call.require(view.state(), &access::service(name, AccessLevel::Read))?;
    let acl_filter = call.acl_filter(view.state())?;
    let datacenter = call.host.agent.node.datacenter.as_str();
    let domain = call.host.agent.dns_domain.as_str();

    let mut rows = Vec::new();
    for (service, ports) in gateway::ports_behind(view, name) {
        let mut instances = view.instances(&service);
        acl_filter.instances(&mut instances);
        if !acl_filter.shows(&access::service(service.as_str(), AccessLevel::Read)) {
            continue;
        }

        let mut row = summary(service.as_str(), datacenter, &instances);
        let address = |(host, port): (Option<String>, u16)| {
            let host = host.unwrap_or_else(|| {
                if service.is_in_default() {
                    format!("{service}.ingress.{datacenter}.{domain}")
                } else {
                    format!("{}.ingress.{}.ns.{datacenter}.dc.{domain}", service.local(), service.namespace())
                }
            });
            format!("{host}:{port}")
        };
        row.gateway_config.addresses = ports.into_iter().map(address).collect();
        rows.push(row);
    }
    Ok(Answer::json(rows))
}

/// Lists the intentions whose destination is a service of a gateway.
pub(crate) fn intentions(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name = call.path_name("Missing gateway name")?;
    call.require(view.state(), &access::service(name, AccessLevel::Read))?;
    let mut intentions = Vec::<Intention>::new();
    for (service, _) in gateway::ports_behind(view, name) {
        for intention in view.stored_intentions_to(&ServiceName::from(service.as_str())) {
            if !intentions.contains(&intention) {
                intentions.push(intention);
            }
        }
    }
    call.acl_filter(view.state())?.retain(&mut intentions, |intention| {
        Permission::Intention(intention.destination.to_string(), AccessLevel::Read)
    });
    Ok(Answer::json(IntentionRows(intentions)))
}
