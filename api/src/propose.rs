//! The way of a write from its handler to the log, with the notices about it.

use std::time::Instant;

use weft_host::{metrics, pool, sealing};
use weft_model::config_entry::Kind;
use weft_model::mutant::{self, Mutant};
use weft_model::{Command, Reply, Topic, TxnError};
use weft_policy::defaults::lost_protections;
use weft_state::ProposeError;

use crate::call::Call;
use crate::error::ApiError;
use crate::{datacenter, side_effects, write_notices, written_policy};

impl Call {
    /// Proposes a command as [`Call::propose`] does, but at most once per `request_id`. Only for handlers that build
    /// their response from the reply alone.
    pub(crate) async fn propose_once(&self, command: Command) -> Result<Reply, ApiError> {
        match self.request_id {
            Some(id) => self.propose(Command::Once { id, command: Box::new(command) }).await,
            None => self.propose(command).await,
        }
    }

    /// Proposes a command and waits until this agent has applied it. If the primary datacenter owns what the command
    /// writes, that answers the request instead.
    pub(crate) async fn propose(&self, command: Command) -> Result<Reply, ApiError> {
        if let Some(policy) = &self.policy {
            policy.proposing(&command)?;
        }
        if self.host.store.current().is_for_primary(&command)
            && !mutant::active(Mutant::CopyAcceptsWrites)
            && !datacenter::is_never_forwarded(&command)
        {
            self.require_primary()?;
        }
        let command = sealing::seal(&self.host.agent.sealing_keys, &self.host.store.current(), command)
            .map_err(|error| ApiError::failed(error.to_string()))?;
        let area = metrics::area(&command);
        let begun = Instant::now();
        let subjects = write_notices::subjects(&command);
        let topics = written_policy::topics(&command);
        let before = (!topics.is_empty()).then(|| self.host.store.current());
        if before.is_some() {
            Box::pin(crate::v1::canary::check_returns(self, &command, &topics)).await?;
        }
        let before_query = side_effects::changes_query(&command).then(|| self.host.store.current());
        let config_operations = side_effects::config_operations(&command);
        let span = self.span.and_then(|parent| self.host.metrics.spans.of_command(parent, command.kind()));
        let outcome = self.propose_proven(command, self.overrides()?).await;
        self.host.metrics.write(area, begun.elapsed());
        if let (Some(span), Ok((index, _))) = (span, &outcome) {
            span.applied(*index);
        }
        if let (Some(policy), Ok((index, reply))) = (&self.policy, &outcome)
            && write_notices::took_effect(reply)
        {
            policy.committed(*index);
        }
        let (index, reply) = match outcome {
            Ok(committed) => committed,
            Err(ProposeError::TooEarly { feature, level }) => return Err(self.too_early(feature, level)),
            Err(error @ ProposeError::Refused(weft_model::ApplyError::Refused(_))) => {
                let errors = [TxnError { op: 0, what: error.to_string() }];
                Box::pin(side_effects::note_conflicts(self, &config_operations, &errors)).await;
                return Err(ApiError::new(self.status_of_mistake(), error.to_string()));
            }
            Err(error) => return Err(error.into()),
        };
        if let Reply::Txn(Err(errors)) = &reply {
            Box::pin(side_effects::note_conflicts(self, &config_operations, errors)).await;
        }
        if let Some(before) = before_query {
            Box::pin(side_effects::note_of_queries(self, &before)).await;
        }
        if !subjects.is_empty() && write_notices::took_effect(&reply) {
            pool::run(write_notices::queue(self, &subjects), || write_notices::add(self, &subjects)).await;
        }
        if let Some(before) = before.filter(|_| write_notices::took_effect(&reply)) {
            Box::pin(side_effects::note_of_entries(self, &before, index)).await;
            if topics
                .iter()
                .any(|topic| matches!(topic, Topic::ConfigEntry(Kind::ProxyDefaults | Kind::ClusterDefaults, _)))
            {
                self.notices.extend(lost_protections(&before, &self.host.store.current()));
            }
            Box::pin(crate::grants::review(self, &before, &topics)).await;
            write_notices::add_closed_connections(self, before).await;
        }
        Ok(reply)
    }
}
