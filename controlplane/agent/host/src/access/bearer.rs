//! The owner of an ACL token.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use weft_model::ErrorCode::Denied;
use weft_model::acl::{Authorizer, Permission, Token};
use weft_state::{State, StateView};

/// The owner of an ACL token, with its permissions.
#[derive(Clone, Debug)]
pub struct Bearer {
    pub authorizer: Arc<Authorizer>,
    pub name: BearerName,
    pub label: Arc<TokenLabel>,
}

/// What the history and the audit log say about a token, besides its accessor ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenLabel {
    /// Who has logged in; empty if no login created the token.
    pub person: String,
    pub description: String,
}

impl TokenLabel {
    /// The label of a stored token; empty if there is none.
    #[must_use]
    pub fn of(state: &State, accessor: Uuid) -> Self {
        let Some(token) = StateView::untracked(state).token(accessor) else { return Self::default() };
        Self { person: token.value.person.clone(), description: crate::cut(&token.value.description) }
    }

    /// The person, or else the description.
    #[must_use]
    pub fn name(&self) -> &str {
        if self.person.is_empty() { &self.description } else { &self.person }
    }
}

/// The name of a token in error texts and in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BearerName {
    /// The accessor ID of a stored token, including the anonymous one.
    Token(Uuid),
    /// The agent's recovery token, which exists only in the agent's configuration.
    Recovery,
}

impl BearerName {
    pub fn accessor(self) -> String {
        match self {
            Self::Token(Token::ANONYMOUS) => "anonymous".to_owned(),
            Self::Token(accessor) => accessor.to_string(),
            Self::Recovery => "agent recovery token".to_owned(),
        }
    }
}

impl Bearer {
    /// The error text for a missing permission, as in newer versions of Consul.
    #[must_use]
    pub fn lacks(&self, need: &Permission) -> String {
        match self.name {
            BearerName::Token(Token::ANONYMOUS) => format!(
                "{Denied}: anonymous token lacks permission {need}. The anonymous token is used implicitly when \
                 a request does not specify a token."
            ),
            BearerName::Token(accessor) => {
                format!("{Denied}: token with AccessorID '{accessor}' lacks permission {need}")
            }
            BearerName::Recovery => format!("{Denied}: the agent recovery token lacks permission {need}"),
        }
    }
}
