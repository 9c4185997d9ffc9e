//! Each write through the API has an author in its log entry, and the note that the client gave.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use futures::future::BoxFuture;
use support::Agent;
use tower::ServiceExt as _;
use uuid::Uuid;
use weft_host::access::{
    AccessControl, AccessOff, AgentToken, AuthMethodError, Bearer, BearerName, LoginError, NoServer, SetTokenError,
    TokenLabel, UnknownToken, Verified,
};
use weft_host::forwarded::OnBehalf;
use weft_model::acl::{AclOp, AuthMethod, Authorizer, Fallback, Rules, Token, TokenForm};
use weft_model::intention::DefaultPolicy;
use weft_model::secret::Secret;
use weft_model::{Author, Command};
use weft_state::State;

use crate::support;

const ACCESSOR: Uuid = Uuid::from_u128(0x1000);

#[tokio::test]
async fn the_author_is_the_token_with_its_description() {
    let agent = Agent::start_with_access(DefaultPolicy::Deny, Arc::new(OneToken)).await;
    let token = Token { accessor: ACCESSOR, description: "deploy".to_owned(), ..Token::default() };
    let op = AclOp::TokenSet { token: Box::new(token), form: TokenForm::Create };
    agent.store.propose(Command::Acl(Box::new(op))).await.unwrap();
    assert_eq!(last_author(&agent), (None, String::new()));

    let answered = agent.send("PUT", "/v1/kv/a?note=ticket+12", &[], "1").await;
    assert_eq!(answered.status, 200, "{}", answered.text);
    let author = Author { accessor: ACCESSOR.to_string(), name: "deploy".to_owned() };
    assert_eq!(last_author(&agent), (Some(author), "ticket 12".to_owned()));
}

#[tokio::test]
async fn without_acls_the_author_is_the_address_of_the_client() {
    let agent = Agent::start().await;
    let mut request = Request::put("/v1/kv/a").header("x-weft-note", "ticket 12").body(Body::from("1")).unwrap();
    OnBehalf { node: "n2".into() }.mark([10, 0, 0, 2].into(), &mut request);
    let response = agent.router.clone().oneshot(request).await.unwrap();
    assert_eq!(response.status(), 200);
    let author = Author { accessor: String::new(), name: "10.0.0.2".to_owned() };
    assert_eq!(last_author(&agent), (Some(author), "ticket 12".to_owned()));
}

/// The author and the note of the last Raft log entry.
fn last_author(agent: &Agent) -> (Option<Author>, String) {
    let entry = agent.last_entry.lock().unwrap().clone().unwrap();
    (entry.author, entry.note)
}

/// ACLs under which every request has the token [`ACCESSOR`] and may do everything.
pub(crate) struct OneToken;

impl AccessControl for OneToken {
    fn enabled(&self) -> bool {
        true
    }

    fn guards_key_lists(&self) -> bool {
        false
    }

    fn bearer(&self, _: &Secret, state: &State) -> Result<Bearer, UnknownToken> {
        let authorizer = Arc::new(Authorizer::new(Rules::default(), Fallback::Off));
        Ok(Bearer { authorizer, name: BearerName::Token(ACCESSOR), label: Arc::new(TokenLabel::of(state, ACCESSOR)) })
    }

    fn prepare<'a>(&'a self, token: &'a Secret) -> BoxFuture<'a, Result<(), NoServer>> {
        AccessOff.prepare(token)
    }

    fn set_token(&self, kind: AgentToken, token: Secret) -> Result<(), SetTokenError> {
        AccessOff.set_token(kind, token)
    }

    fn bootstrap_reset(&self) -> u64 {
        0
    }

    fn check_method(&self, method: AuthMethod, state: &State) -> Result<AuthMethod, AuthMethodError> {
        AccessOff.check_method(method, state)
    }

    fn variables(&self, method: &AuthMethod) -> Verified {
        AccessOff.variables(method)
    }

    fn verify(&self, _: AuthMethod, _: Secret) -> BoxFuture<'_, Result<Verified, LoginError>> {
        Box::pin(std::future::ready(Err(LoginError::Failed("no auth method".to_owned()))))
    }
}
