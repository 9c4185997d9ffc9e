//! Two services: `web` calls `api` through their sidecars.

use std::time::Duration;

use serde_json::json;

use super::{call_once, free_port, until_ok};

const FIRST_CALL: Duration = Duration::from_secs(20);

/// The registrations of `api`, whose application listens on `port`, and `web`, which calls it on its local port
/// `upstream`.
pub fn pair(port: u16, upstream: u16) -> [String; 2] {
    let upstreams = json!([{"DestinationName": "api", "LocalBindPort": upstream}]);
    let api = json!({"Name": "api", "Port": port, "Address": "127.0.0.1",
        "Connect": {"SidecarService": {"Port": free_port()}}});
    let web = json!({"Name": "web", "Port": 9, "Address": "127.0.0.1",
        "Connect": {"SidecarService": {"Port": free_port(), "Proxy": {"Upstreams": upstreams}}}});
    [api.to_string(), web.to_string()]
}

/// Waits until a call to a sidecar's local port returns 200.
pub async fn first_call(port: u16) {
    until_ok("the first call succeeds", FIRST_CALL, async || {
        let reply = call_once(port).await?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    })
    .await;
}
