//! Join tokens: with one, a new datacenter finds its primary, verifies it, and is accepted once, although the two have
//! different join secrets or CAs.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use weft_model::Datacenter;
use weft_model::secret::Secret;

/// The beginning of a token's text, with the version of its format.
const PREFIX: &str = "weft-join-1.";

/// The contents of a join token.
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

impl JoinToken {
    pub fn encode(&self) -> String {
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).expect("a token is plain data")))
    }

    /// Parses the text of a token. White space, such as line breaks from a mail program, is ignored.
    ///
    /// # Errors
    /// The text is not a join token. The error does not repeat it.
    pub fn decode(text: &str) -> Result<Self, String> {
        let text: String = text.split_whitespace().collect();
        let fault = |what| format!("{what}: create one with `weft datacenter token` in the primary datacenter");
        let encoded = text.strip_prefix(PREFIX).ok_or_else(|| fault("is not a join token"))?;
        let token = URL_SAFE_NO_PAD.decode(encoded).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        token.ok_or_else(|| fault("holds an incomplete join token"))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_line_breaks_and_errors_do_not_repeat_it() {
        let addresses = BTreeSet::from(["10.0.0.1:8300".to_owned()]);
        let (primary, secondary, roots) = ("dc1".into(), "dc2".into(), BTreeSet::new());
        let token = JoinToken { primary, secondary, addresses, roots, secret: "hush".into() };
        let text = token.encode();
        assert_eq!(JoinToken::decode(&format!(" {}\r\n{}\n", &text[..40], &text[40..])), Ok(token));
        for (bad, what) in [(&text[..60], "incomplete"), (&text[1..], "is not a join token")] {
            let fault = JoinToken::decode(bad).unwrap_err();
            assert!(fault.contains(what) && !fault.contains(&text[20..40]), "{fault}");
        }
    }
}
