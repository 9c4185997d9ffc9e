//! A duty of the leader: creates the anonymous and the initial management token, and deletes expired tokens.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;
use weft_base::clock_jumps::ClockJumps;
use weft_host::now;
use weft_model::acl::{AclOp, AclTable, Token};
use weft_model::secret::Secret;
use weft_model::{Command, Topic};
use weft_raft::{Raft, Role};
use weft_state::{State, StateView, Store, secret_hash};

/// The interval for deleting expired tokens. Expired tokens are refused at once, but may be listed for this long.
const EVERY: Duration = Duration::from_secs(5);

/// Creates the initial ACL tokens and deletes expired ones. Runs for as long as the agent does; acts only while this
/// server is the leader.
pub(crate) async fn run(store: Arc<Store>, raft: Arc<Raft>, initial: Option<Secret>, awaits_restore: bool) {
    let mut changes = store.subscribe(BTreeSet::from([Topic::Acl(AclTable::Tokens)]));
    let mut clock = ClockJumps::subscribe();
    loop {
        if raft.status().role == Role::Leader
            && let Some(op) = plan(&store.current(), initial.as_ref(), awaits_restore)
            && let Err(error) = store.propose(Command::Acl(Box::new(op))).await
        {
            tracing::warn!(%error, "cannot create the initial ACL tokens or delete expired ones, retrying");
        }
        tokio::select! {
        () = clock.sleep(EVERY) => {}
        _ = changes.changed() => {}
        }
    }
}

/// Creates the initial ACL tokens at once, so that the clients of a new cluster do not wait for [`run`].
pub(crate) async fn create_initial_tokens(
    store: &Store,
    initial: Option<&Secret>,
    awaits_restore: bool,
) -> anyhow::Result<()> {
    let op = plan(&store.current(), initial, awaits_restore);
    if let Some(op) = op {
        store.propose(Command::Acl(Box::new(op))).await?;
    }
    Ok(())
}

/// The next operation on tokens, if any: creates the initial tokens of a cluster that lacks them, and otherwise deletes
/// the expired ones.
fn plan(state: &State, initial: Option<&Secret>, awaits_restore: bool) -> Option<AclOp> {
    let view = StateView::new(state);
    // A new cluster without a CA may still become a secondary. One that awaits a restore needs a token for it.
    let has_own_tokens = !state.is_secondary() && (view.ca().is_some() || awaits_restore);
    if has_own_tokens && view.token(Token::ANONYMOUS).is_none() {
        return Some(establish(initial));
    }

    let has_expired_tokens = state.first_expiry().is_some_and(|first| first <= now());
    has_expired_tokens.then_some(AclOp::TokenReap)
}

/// Creates the anonymous token, and the initial management token if its secret is configured.
fn establish(initial: Option<&Secret>) -> AclOp {
    let created = now();
    let anonymous = Token {
        accessor: Token::ANONYMOUS,
        secret: secret_hash(&Token::ANONYMOUS_SECRET.into()),
        description: "Anonymous Token".to_owned(),
        created,
        ..Token::default()
    };
    let initial = initial.map(|secret| {
        Box::new(Token {
            accessor: Uuid::new_v4(),
            secret: secret_hash(secret),
            description: "Initial Management Token".to_owned(),
            created,
            ..Token::default()
        })
    });
    AclOp::Establish { anonymous: Box::new(anonymous), initial }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_without_a_ca_gets_tokens_only_for_a_restore() {
        assert!(plan(&State::default(), None, false).is_none());
        assert!(matches!(plan(&State::default(), None, true), Some(AclOp::Establish { .. })));
    }
}
