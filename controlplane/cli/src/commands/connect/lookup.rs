//! Queries the agent for a proxy's registration and for the agent's xDS ports.

use serde_json::{Map, Value};
use weft_model::catalog::ServiceKind;

use crate::client::{Client, ClientError, encode_segment};
use crate::envoy_bootstrap::Proxy;
use crate::failure::{Context, Failure};

/// Finds the ID of a service instance's sidecar. More than one sidecar is an error.
pub(super) async fn sidecar_of(client: &Client, service: &str) -> Result<String, Failure> {
    let doing = format!("Failed looking up sidecar proxy info for {service}");
    let services = client.get("/v1/agent/services").fetch().await.context(doing)?;
    match sidecars(&services, service).as_slice() {
        [one] => Ok(one.clone()),
        [] => Err(Failure::new(format!(
            "No sidecar proxy registered for {service}\n    \
             Register it with connect {{ sidecar_service {{}} }} in the service's definition."
        ))),
        several => Err(Failure::new(format!(
            "More than one sidecar proxy registered for {service}.\n    \
             Start proxy with -proxy-id and one of the following IDs: {}",
            several.join(", ")
        ))),
    }
}

/// The IDs of the proxies that are registered as sidecars of this service instance.
fn sidecars(services: &Value, service: &str) -> Vec<String> {
    let of_service = |candidate: &Value| {
        candidate["Kind"] == "connect-proxy" && candidate["Proxy"]["DestinationServiceID"] == service
    };
    let services = services.as_object().into_iter().flatten();
    let mut ids: Vec<_> = services.filter(|(_, candidate)| of_service(candidate)).map(|(id, _)| id.clone()).collect();
    ids.sort();
    ids
}

/// Finds the ID of the agent's only gateway of this kind, or of the only one with the service name `name`.
pub(super) async fn gateway(client: &Client, kind: ServiceKind, name: Option<&str>) -> Result<String, Failure> {
    let kind = kind.as_str();
    let services = client.get("/v1/agent/services").fetch().await.context(format!("Failed looking up the {kind}"))?;
    let fits = |service: &Value| service["Kind"] == kind && name.is_none_or(|name| service["Service"] == name);
    let services = services.as_object().into_iter().flatten();
    let mut ids: Vec<_> = services.filter(|(_, service)| fits(service)).map(|(id, _)| id.as_str()).collect();
    ids.sort_unstable();
    let named = name.map(|name| format!(" named {name}")).unwrap_or_default();
    match ids.as_slice() {
        [one] => Ok((*one).to_owned()),
        [] => Err(Failure::new(format!("No {kind}{named} is registered with this agent: add --register"))),
        several => Err(Failure::new(format!(
            "More than one {kind}{named} is registered with this agent: give --proxy-id with one of {}",
            several.join(", ")
        ))),
    }
}

/// The agent's node and its xDS ports; null if the token may not read them.
pub(super) async fn agent(client: &Client) -> Result<Value, Failure> {
    let answer = match client.get("/v1/agent/xds").fetch().await {
        // Consul and weft 0.1.0 return the xDS ports only from `/v1/agent/self`.
        Err(ClientError::Status { status: http::StatusCode::NOT_FOUND, .. }) => {
            client.get("/v1/agent/self").fetch().await
        }
        answer => answer,
    };
    match answer {
        Err(ClientError::Status { status: http::StatusCode::FORBIDDEN, .. }) => Ok(Value::Null),
        outcome => outcome.context("failed to query the agent's xDS ports"),
    }
}

/// Queries the agent for the kind and the registration of a sidecar or gateway. With `central`, its config is merged over
/// that of the proxy-defaults. Without a `node`, the proxy is registered with the agent.
pub(super) async fn proxy(
    client: &Client,
    (node, id): (Option<&str>, &str),
    agent: &Value,
    central: bool,
) -> Result<(ServiceKind, Proxy), Failure> {
    let found = match node {
        Some(node) => on_node(client, node, id).await?,
        None => {
            let found = client.get(format!("/v1/agent/service/{}", encode_segment(id))).fetch().await;
            found.context("failed fetch proxy config from local agent")?
        }
    };
    let kind: ServiceKind = serde_json::from_value(found["Kind"].clone()).unwrap_or_default();
    if kind == ServiceKind::Typical {
        return Err(Failure::new(format!(
            "service is not a Connect proxy or gateway\n    \
             Give the proxy's ID, or --sidecar-for {id} if {id} has a sidecar."
        )));
    }
    let own = &found["Proxy"];
    let defaults = if central { proxy_defaults(client).await? } else { Map::new() };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let proxy = Proxy {
        id: id.to_owned(),
        service: text(if kind.is_gateway() { &found["Service"] } else { &own["DestinationServiceName"] }),
        node: node.map_or_else(|| text(&agent["Config"]["NodeName"]), str::to_owned),
        datacenter: text(&agent["Config"]["Datacenter"]),
        config: defaults.into_iter().chain(own["Config"].as_object().cloned().unwrap_or_default()).collect(),
    };
    Ok((kind, proxy))
}

/// The registration of a service instance on a node of the catalog.
async fn on_node(client: &Client, node: &str, id: &str) -> Result<Value, Failure> {
    let request = client.get(format!("/v1/catalog/node-services/{}", encode_segment(node)));
    let found = request.param("filter", &format!("ID == {}", Value::from(id))).fetch().await;
    let found = found.context(format!("cannot read the services of the node {node}"))?;
    let missing = || Failure::new(format!("the node {node} has no service with the ID {id} that the token may read"));
    found["Services"].get(0).cloned().ok_or_else(missing)
}

async fn proxy_defaults(client: &Client) -> Result<Map<String, Value>, Failure> {
    let entry = client.get("/v1/config/proxy-defaults/global").fetch_optional().await;
    let entry = entry.context("failed to read the proxy-defaults (--no-central-config ignores them)")?;
    Ok(entry.and_then(|entry| entry["Config"].as_object().cloned()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sidecars_are_found_by_their_service_instance() {
        let proxy = |of: &str| json!({"Kind": "connect-proxy", "Proxy": {"DestinationServiceID": of}});
        let services = json!({"web": {"Kind": ""}, "b": proxy("web"), "a": proxy("web"), "c": proxy("api")});
        assert_eq!(sidecars(&services, "web"), ["a", "b"]);
        assert!(sidecars(&services, "other").is_empty());
    }
}
