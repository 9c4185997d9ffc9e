//! Join tokens: with one, a new datacenter or a machine finds servers, verifies them, and is accepted once, without
//! their join secret or a certificate of their CA.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weft_model::Datacenter;
use weft_model::acl::GroupTicket;
use weft_model::secret::Secret;

use crate::machine::Membership;

/// The beginning of a token's text, with the version of its format.
const DATACENTER: &str = "weft-join-1.";
const MACHINE: &str = "weft-machine-1.";
const GROUP: &str = "weft-group-1.";

/// The contents of a datacenter's join token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JoinToken {
    pub primary: Datacenter,
    /// The datacenter that may join.
    pub secondary: Datacenter,
    /// The addresses of the primary's servers or gateways, `HOST:PORT`.
    pub addresses: BTreeSet<String>,
    /// The CAs of the primary's servers. The secret is sent only to a server with a certificate from one of them.
    pub roots: BTreeSet<String>,
    pub secret: Secret,
}

/// The contents of a machine's join token. The services that it names are in the state of the servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MachineToken {
    /// In the text of a group's token, the node is the name of the group.
    pub membership: Membership,
    /// Empty if the machines of a group present a JWT instead.
    pub secret: Secret,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupTicket>,
}

/// Why a join token cannot be used. The message never repeats the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    #[error("is the join token of a machine: give it to `weft agent --join-token`")]
    ForMachine,
    #[error("is the join token of a datacenter: give it to `weft init --join`")]
    ForDatacenter,
    #[error("{0}: create one with `weft datacenter token` in the primary datacenter")]
    InvalidDatacenterToken(MalformedToken),
    #[error("{0}: create one with `weft machine token`")]
    InvalidMachineToken(MalformedToken),
    #[error("expected the name of a file, found a join token: write the token to a file")]
    NotAPath,
}

/// What is wrong with the text of a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedToken {
    #[error("is not a join token")]
    NoPrefix,
    #[error("holds an incomplete join token")]
    Incomplete,
}

impl JoinToken {
    pub fn encode(&self) -> String {
        encode(DATACENTER, self)
    }

    /// # Errors
    /// The text is not a datacenter's join token. The error does not repeat it.
    pub fn decode(text: &str) -> Result<Self, JoinTokenError> {
        if [MACHINE, GROUP].iter().any(|prefix| text.trim_start().starts_with(*prefix)) {
            return Err(JoinTokenError::ForMachine);
        }
        decode(DATACENTER, text).map_err(JoinTokenError::InvalidDatacenterToken)
    }
}

impl MachineToken {
    pub fn is_ephemeral(&self) -> bool {
        self.group.is_some_and(|ticket| ticket.is_ephemeral)
    }

    pub fn encode(&self) -> String {
        encode(if self.group.is_some() { GROUP } else { MACHINE }, self)
    }

    /// # Errors
    /// The text is not a machine's join token. The error does not repeat it.
    pub fn decode(text: &str) -> Result<Self, JoinTokenError> {
        if text.trim_start().starts_with(DATACENTER) {
            return Err(JoinTokenError::ForDatacenter);
        }
        let prefix = if text.trim_start().starts_with(GROUP) { GROUP } else { MACHINE };
        decode(prefix, text).map_err(JoinTokenError::InvalidMachineToken)
    }
}

/// Refuses a token in place of the name of its file, which later errors would print.
///
/// # Errors
/// The text is a join token.
pub fn check_token_path(path: &str) -> Result<(), JoinTokenError> {
    // The JSON of every token begins with `{"`, which is `eyJ` in base64.
    if [DATACENTER, MACHINE, GROUP].iter().any(|prefix| path.contains(&format!("{prefix}eyJ"))) {
        Err(JoinTokenError::NotAPath)
    } else {
        Ok(())
    }
}

fn encode(prefix: &str, token: &impl Serialize) -> String {
    format!("{prefix}{}", URL_SAFE_NO_PAD.encode(weft_codec::json::to_vec(token).expect("a token is plain data")))
}

/// Parses the text of a token. White space, such as line breaks from a mail program, is ignored.
fn decode<T: DeserializeOwned>(prefix: &str, text: &str) -> Result<T, MalformedToken> {
    let text: String = text.split_whitespace().collect();
    let encoded = text.strip_prefix(prefix).ok_or(MalformedToken::NoPrefix)?;
    let token = URL_SAFE_NO_PAD.decode(encoded).ok().and_then(|bytes| weft_codec::json::from_slice(&bytes).ok());
    token.ok_or(MalformedToken::Incomplete)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_line_breaks_and_errors_do_not_repeat_it() {
        let addresses = BTreeSet::from(["10.0.0.1:8300".to_owned()]);
        let primary = "dc1".into();
        let secondary = "dc2".into();
        let roots = BTreeSet::new();
        let token = JoinToken { primary, secondary, addresses, roots, secret: "hush".into() };
        let text = token.encode();
        assert_eq!(JoinToken::decode(&format!(" {}\r\n{}\n", &text[..40], &text[40..])), Ok(token));
        for (bad, what) in [(&text[..60], "incomplete"), (&text[1..], "is not a join token")] {
            let fault = JoinToken::decode(bad).unwrap_err().to_string();
            assert!(fault.contains(what) && !fault.contains(&text[20..40]), "{fault}");
        }
    }
}
