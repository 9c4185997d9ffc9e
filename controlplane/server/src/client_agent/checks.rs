//! The checks of a client agent. They run as on a server; registrations also record the token of the request. The
//! health of other nodes comes from the servers.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::StatusCode;
use weft_access::Acl;
use weft_agent_link::connection::{RequestError, Servers};
use weft_agent_link::message::{self, ALIAS_HEALTH, AskAliased, EXPOSED_CHECK};
use weft_checks::{AliasTarget, CheckResult, Checks, RemoteHealth, RemoteHealthError};
use weft_host::{HeartbeatError, LocalChecks};
use weft_model::CheckId;
use weft_model::health::{Check, CheckStatus};
use weft_model::registration::Registration;
use weft_model::secret::Secret;

use super::local_state::Tokens;
use super::registration_files::Key;

/// The time limit of a blocking read of another node's health: the server answers after 60 seconds at the latest.
const READ_MAX: Duration = Duration::from_secs(70);

/// How long the result of a check waits for the address at which it is exposed.
const LOOKUP_MAX: Duration = Duration::from_millis(500);

pub(super) struct ClientChecks {
    pub(super) checks: Checks,
    pub(super) tokens: Tokens,
}

impl LocalChecks for ClientChecks {
    fn heartbeat(
        &self,
        check: CheckId,
        status: CheckStatus,
        output: String,
    ) -> BoxFuture<'_, Result<(), HeartbeatError>> {
        self.checks.heartbeat(check, status, output)
    }

    fn registering(&self, registration: &Registration, token: &Secret) {
        self.tokens.record(registration, token);
    }
}

/// Reads the health of alias checks' targets from the servers.
pub(super) struct RemoteNodeHealth {
    pub(super) servers: Servers,
    pub(super) tokens: Tokens,
    pub(super) acl: Acl,
}

impl RemoteHealth for RemoteNodeHealth {
    fn exposed_at(&self, check: Arc<Check>) -> BoxFuture<'static, Result<Option<String>, RemoteHealthError>> {
        let servers = self.servers.clone();
        let token = self.tokens.token_for(&Key::of(&check), &self.acl);
        async move {
            let answer = servers.ask(EXPOSED_CHECK, &(check.node.clone(), check.id.clone()), &token, LOOKUP_MAX).await;
            answer.map_err(|error| RemoteHealthError::Unavailable(error.to_string()))
        }
        .boxed()
    }

    fn health(
        &self,
        check: Arc<Check>,
        (node, service): AliasTarget,
        index: u64,
    ) -> BoxFuture<'static, Result<(u64, CheckResult), RemoteHealthError>> {
        let servers = self.servers.clone();
        let token = self.tokens.token_for(&Key::of(&check), &self.acl);
        async move {
            let question = AskAliased { node, service, index };
            let answer: Result<message::Aliased, RequestError> =
                servers.ask(ALIAS_HEALTH, &question, &token, READ_MAX).await;
            match answer {
                Ok(message::Aliased { index, status, output }) => Ok((index, CheckResult::new(status, output))),
                Err(RequestError::Refused(StatusCode::FORBIDDEN, why)) => Err(RemoteHealthError::Denied(why)),
                Err(error) => Err(RemoteHealthError::Unavailable(error.to_string())),
            }
        }
        .boxed()
    }
}
