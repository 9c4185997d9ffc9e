//! Brings the usage of limits to the server that `weft status` asks: from client agents, and from the other servers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weft_agent_link::connection::Servers;
use weft_agent_link::message::NEAR_LIMITS;
use weft_api::agent_limits;
use weft_calls::Handlers;
use weft_host::Host;
use weft_host::limits::{LIMITS, LimitRow};
use weft_metrics::limits::reports;
use weft_model::NodeName;
use weft_model::secret::Secret;
use weft_state::Store;

const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Tells other servers about the limits of this one, and about those that were reported to it.
pub(crate) fn serve(member: &mut Handlers, store: Arc<Store>, node: NodeName, sidecar_ports: (u16, u16)) {
    member.add(LIMITS, &(store, node, sidecar_ports), async |(store, node, sidecar_ports), ()| {
        let own = agent_limits(&store.current(), &node, sidecar_ports);
        let mut rows = Vec::from_iter(own.into_iter().map(LimitRow::from));
        for (node, usage) in reports::RECEIVED.current(Instant::now()) {
            rows.push(LimitRow { node, ..LimitRow::from(usage) });
        }
        Ok(rows)
    });
}

/// Reports the limits of a client agent while one is nearly reached, and once afterwards. Runs forever.
pub(crate) async fn send(host: Host, servers: Servers) {
    let node = &host.agent.node.name;
    let mut was_near = false;
    loop {
        tokio::time::sleep(REPORT_EVERY).await;
        let text = reports::write(&agent_limits(&host.store.current(), node, host.agent.sidecar_ports));
        let is_near = !text.is_empty();

        // An older server refuses the message, which must not end the connection.
        if (is_near || was_near)
            && let Ok(connection) = servers.connection().await
            && let Err(error) =
                connection.ask(NEAR_LIMITS, &(node.clone(), text), &Secret::default(), REPORT_EVERY).await
        {
            tracing::debug!("cannot report the usage of limits: {error}");
        }
        was_near = is_near;
    }
}
