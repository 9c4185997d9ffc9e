//! Sends heartbeats to the server. Its answers list the addresses of all servers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_agent_link::connection::Servers;
use weft_agent_link::introduction::Introduction;
use weft_agent_link::message::HEARTBEAT;
use weft_model::secret::Secret;

use crate::log::Logging;

/// The pause between heartbeats. After six seconds without one, the leader marks the agent as failed.
const EVERY: Duration = Duration::from_millis(1500);

/// The pause after a failed heartbeat.
const RETRY: Duration = Duration::from_millis(250);

const ANSWER_MAX: Duration = Duration::from_millis(1500);

/// After its server has had no contact to the leader for this long, the agent switches to another server.
const OUT_OF_TOUCH: Duration = Duration::from_secs(3);

/// Sends heartbeats to a server, and switches servers if it fails or loses contact with the leader. Runs forever.
pub(super) async fn run(servers: Servers, introduction: Arc<Introduction>, log: Logging) {
    let mut in_touch = Instant::now();

    loop {
        let Ok(connection) = servers.connection().await else {
            sleep(RETRY).await;
            continue;
        };

        let answer = connection.ask(HEARTBEAT, &introduction.heartbeat(), &Secret::default(), ANSWER_MAX).await;
        if let Ok(welcome) = &answer {
            servers.update_known(&welcome.servers);
            log.set_limits_files(welcome.limits_log_files);
        }

        match answer {
            Ok(welcome) if welcome.in_touch => in_touch = Instant::now(),
            Ok(_) if in_touch.max(connection.since).elapsed() > OUT_OF_TOUCH => {
                tracing::warn!(
                    server = connection.address,
                    "the server has lost contact to the leader: switching to another server"
                );
                servers.close(&connection);
                continue;
            }
            Ok(_) => {}
            Err(lost) => {
                tracing::debug!(%lost, "heartbeat failed");
                servers.close(&connection);
                sleep(RETRY).await;
                continue;
            }
        }

        // The jitter keeps the agents from sending their heartbeats at the same time.
        sleep(EVERY.mul_f64(0.9 + 0.1 * rand::random::<f64>())).await;
    }
}
