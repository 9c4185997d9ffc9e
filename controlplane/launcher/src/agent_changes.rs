//! Says when the registrations of the agent are worth listing again, so that an idle agent is left alone.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use weft_client::Client;
use weft_endpoints::machine::{self, Since};

/// The shortest time between two signals. An agent that cannot be watched, such as an older one, is polled at this rate.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(500);
/// The longest time between two signals. What a token may read can change while the registrations stay the same.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How much longer than [`PAUSE_MAX`] the agent may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Watches the agent until it is dropped.
pub(crate) struct AgentChanges {
    signals: watch::Receiver<()>,
    _task: JoinSet<()>,
}

impl AgentChanges {
    /// The first signal follows the agent's first answer, so no change after this call is missed.
    pub(crate) fn watch(client: Client) -> Self {
        let (sender, signals) = watch::channel(());
        let mut task = JoinSet::new();
        weft_tasks::spawn_in(&mut task, signal_changes(client, sender));
        Self { signals, _task: task }
    }

    /// Waits for a signal that has not been taken yet. Cancel safe.
    pub(crate) async fn next(&mut self) {
        // The sender lives as long as this value.
        let _ = self.signals.changed().await;
    }

    /// Takes the signal, if there is one.
    pub(crate) fn take(&mut self) -> bool {
        self.signals.borrow_and_update().has_changed()
    }
}

async fn signal_changes(client: Client, signals: watch::Sender<()>) {
    let mut index = None;
    loop {
        let target = machine::CHANGES.with(&Since { index, wait: index.map(|_| PAUSE_MAX) });
        let answer = client.call(target).timeout(PAUSE_MAX + ANSWER_MAX).send().await;
        index = answer.ok().map(|answer| answer.index());

        signals.send_replace(());
        sleep(PAUSE_MIN).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::BoxFuture;
    use tokio::time::timeout;
    use tonic::codegen::http::{Request, Response};
    use weft_client::Transport;
    use weft_http::Body;

    use super::*;

    /// An agent on which nothing changes. With the status 404, it is an older one.
    struct IdleAgent(u16);

    impl Transport for IdleAgent {
        fn send(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Body>, String>> {
            let waits = request.uri().query().is_some_and(|query| query.contains("index=7"));
            Box::pin(async move {
                if waits {
                    sleep(PAUSE_MAX).await;
                }
                Ok(Response::builder().status(self.0).header("x-consul-index", 7).body(Body::empty()).unwrap())
            })
        }
    }

    async fn signals_in_a_minute(agent: IdleAgent) -> usize {
        let mut changes = AgentChanges::watch(Client::over(Arc::new(agent), "http://127.0.0.1:8500").unwrap());
        let mut count = 0;
        let counting = async {
            loop {
                changes.next().await;
                count += 1;
            }
        };
        timeout(Duration::from_millis(59_900), counting).await.unwrap_err();
        count
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_agent_is_rarely_listed_and_an_older_one_is_polled() {
        assert_eq!(signals_in_a_minute(IdleAgent(200)).await, 11);
        assert_eq!(signals_in_a_minute(IdleAgent(404)).await, 120);
    }
}
