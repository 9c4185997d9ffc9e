//! Presents a join token to the servers that it names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use tokio::time::sleep;
use uuid::Uuid;
use weft_agent_link::connection::{Connection, Greeting, RequestError, Servers};
use weft_agent_link::message::{JOIN, JoinRequest};
use weft_base::backoff::Backoff;
use weft_host::access::AgentToken;
use weft_membership::agent_tls::MachineTls;
use weft_model::acl::MachineRequest;
use weft_model::secret::Secret;
use weft_settings::machine::{CREDENTIALS_FILE, Credentials, JwtSource, MachineConfig, PENDING_FILE};
use weft_settings::{Config, MachineToken, join_secret};
use weft_state::secret_hash;

use super::{ANSWER_MAX, files, held_tokens, jwt};

/// The first and the longest pause between two attempts to join.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The machine's credentials: new ones if it has an unused join token, and else the saved ones.
pub(super) async fn credentials(config: &Config, machine: &MachineConfig) -> anyhow::Result<Credentials> {
    let saved = machine.saved.clone();
    // The token of a group replaces no machine, not even this one.
    let is_new = |token: &&MachineToken| {
        saved.as_ref().is_none_or(|saved| token.group.is_none() && saved.join_token != secret_hash(&token.secret))
    };
    let Some(token) = machine.token.as_ref().filter(is_new) else { return saved.context("there is no join token") };
    match (join(config, machine, token).await, saved) {
        (Err(error), Some(saved)) => {
            tracing::error!("cannot join with the new token, keeping the former credentials: {error:#}");
            Ok(saved)
        }
        (joined, _) => joined.context("cannot join"),
    }
}

/// The pauses between attempts to join, which `retry_interval` can only shorten.
fn join_backoff(retry_interval: Duration) -> Backoff {
    Backoff::new(RETRY.0, RETRY.1.min(retry_interval))
}

/// Joins the cluster with a join token, and saves the machine's new credentials.
async fn join(config: &Config, machine: &MachineConfig, token: &MachineToken) -> anyhow::Result<Credentials> {
    let pending_file = machine.data_dir.join(PENDING_FILE);
    let join_token = secret_hash(&token.secret);
    // An interrupted join continues with the same secrets, because the servers may already have accepted them.
    let earlier_attempt = Credentials::read(&pending_file).with_context(|| pending_file.display().to_string())?;
    let is_continued = |earlier: &Credentials| token.group.is_some() || earlier.join_token == join_token;
    let (key, agent_token) = match earlier_attempt.filter(is_continued) {
        Some(earlier_attempt) => (earlier_attempt.key, earlier_attempt.agent_token),
        None => (join_secret::generate().as_str().into(), Uuid::new_v4().to_string().as_str().into()),
    };

    let service_tokens = machine.saved.as_ref().map(|saved| saved.service_tokens.clone()).unwrap_or_default();
    let credentials = Credentials {
        membership: token.membership.clone(),
        join_token,
        key,
        agent_token,
        service_tokens,
        is_ephemeral: token.is_ephemeral(),
    };
    let servers = servers(config, token, &credentials, defined_services(config), Some("a server of the join token"))?;
    files::save(&pending_file, &credentials)?;

    let mut backoff = join_backoff(config.cluster.retry_interval);
    let mut may_have_joined = false;
    while let Err(error) = servers.connection().await {
        let is_refused = matches!(error, RequestError::Refused(StatusCode::FORBIDDEN, _));
        if is_refused {
            weft_base::secret_file::remove(&pending_file)?;
        }
        // An agent that has joined before must start without servers too, unless the join may have revoked its credentials.
        may_have_joined |= !matches!(error, RequestError::Unreachable(_));
        if is_refused || (machine.saved.is_some() && !may_have_joined) {
            return Err(error.into());
        }
        sleep(backoff.pause()).await;
    }

    files::save(&machine.data_dir.join(CREDENTIALS_FILE), &credentials)?;
    weft_base::secret_file::remove(&pending_file)?;
    if token.group.is_some() {
        tracing::info!(node = %config.node.name, "joined the group");
    } else {
        tracing::info!("joined with the token, which is no longer needed");
    }
    Ok(credentials)
}

/// Presents the token of a group once more, with the present credentials. This changes nothing if the servers know the machine.
pub(super) async fn rejoin(config: &Config, token: &MachineToken, credentials: &Credentials) -> anyhow::Result<()> {
    // A service that was granted to this machine alone must not keep the others out.
    match servers(config, token, credentials, Vec::new(), None)?.connection().await {
        // The agent's own connection reports unreachable servers.
        Ok(_) | Err(RequestError::Unreachable(_) | RequestError::ConnectionLost(_)) => Ok(()),
        Err(refusal @ RequestError::Refused(..)) => Err(refusal.into()),
    }
}

/// The services that the agent registers with the machine's token.
fn defined_services(config: &Config) -> Vec<String> {
    let has_other_token = config.acl.tokens.contains_key(&AgentToken::Registration);
    let defined = config.definitions.services.iter().filter(|service| service.token.is_empty() && !has_other_token);
    defined.map(|service| service.full_name()).collect()
}

/// The servers of a token. Connecting to one presents the token, after TLS has verified that server.
fn servers(
    config: &Config,
    token: &MachineToken,
    credentials: &Credentials,
    services: Vec<String>,
    sought: Option<&str>,
) -> anyhow::Result<Servers> {
    let tls = MachineTls::new(config, credentials)?;
    let request = MachineRequest {
        node: config.node.name.clone(),
        root: tls.root()?,
        agent_token: secret_hash(&credentials.agent_token),
        services,
        service_tokens: held_tokens(credentials),
    };
    let greeting = Arc::new(TokenGreeting {
        join: JoinRequest { secret: token.secret.clone(), request, group: token.group },
        jwt: config.machine.as_ref().and_then(|machine| machine.jwt.clone()),
    });

    let seeds = config.cluster.retry_join.iter().chain(&credentials.membership.servers).cloned().collect();
    let servers = Servers::new(tls.with_token()?, greeting, Arc::default(), seeds, sought.map(str::to_owned));
    servers.set_join_addresses(&credentials.membership.join_addresses);
    Ok(servers)
}

struct TokenGreeting {
    join: JoinRequest,
    jwt: Option<JwtSource>,
}

impl Greeting for TokenGreeting {
    fn pause(&self) -> Duration {
        Duration::ZERO
    }

    fn greet<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Result<BTreeSet<String>, RequestError>> {
        async move {
            let mut join = self.join.clone();
            // Each attempt gets a fresh JWT. The platform may have none yet while the machine boots.
            if let Some(source) = &self.jwt {
                let fetched = jwt::fetch(source).await;
                join.secret = fetched
                    .map_err(|error| RequestError::Refused(StatusCode::SERVICE_UNAVAILABLE, format!("{error:#}")))?;
            }
            connection.ask(JOIN, &join, &Secret::default(), ANSWER_MAX).await.map(|()| BTreeSet::new())
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_interval_only_shortens_the_pauses() {
        let longest = |seconds| join_backoff(Duration::from_secs(seconds)).pause_after(20, 1.0);
        assert_eq!([1, 10, 30].map(longest), [1, 5, 5].map(Duration::from_secs));
    }
}
