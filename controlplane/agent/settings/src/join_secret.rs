//! The join secret, which all servers of a cluster share. Consul's gossip key (`encrypt`) is accepted as one.

use std::fmt;

use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Salt};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The salt of the key derivation. It separates the keys that are derived here from other uses of the same join secret.
const SALT: &[u8] = b"weft servers 1";
const CA_KEY: &[u8] = b"ed25519 key of the servers' CA";

/// A join secret in the format of Consul's `encrypt` key: 16, 24 or 32 bytes. The debug output hides it.
pub struct JoinSecret(Vec<u8>);

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinSecret(hidden)")
    }
}

/// Why a text is not a join secret. The message follows the name of the setting, and never repeats the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinSecretError {
    #[error("holds no key: create one with `weft keygen`")]
    Empty,
    #[error("is not base64: create a key with `weft keygen`")]
    NotBase64,
    #[error("holds {0} bytes, but a key has 16, 24 or 32: create one with `weft keygen`")]
    WrongLength(usize),
    /// One of several lines is invalid.
    #[error("line {number} {error}")]
    InLine { number: usize, error: Box<JoinSecretError> },
}

/// A new join secret, as text.
#[must_use]
pub fn generate() -> String {
    STANDARD.encode(rand::random::<[u8; 32]>())
}

/// The secrets in a text with one secret per line, with their line numbers. Skips empty lines and lines that begin with
/// `#`.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().map(str::trim).enumerate().map(|(at, line)| (at + 1, line));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

impl JoinSecret {
    /// Reads one join secret per line. The first one issues this agent's certificate; peers may use any of them.
    ///
    /// # Errors
    /// A line is not a join secret, or the text contains none. The error does not repeat the text.
    pub fn read_all(text: &str) -> Result<Vec<Self>, JoinSecretError> {
        let is_single_line = text.trim().lines().count() <= 1;
        let mut secrets = Vec::new();
        for (number, line) in lines(text) {
            match Self::read(line) {
                Ok(secret) => secrets.push(secret),
                Err(error) if is_single_line => return Err(error),
                Err(error) => return Err(JoinSecretError::InLine { number, error: Box::new(error) }),
            }
        }

        if secrets.is_empty() { Err(JoinSecretError::Empty) } else { Ok(secrets) }
    }

    /// Reads one join secret in base64.
    ///
    /// # Errors
    /// The text is not a join secret. The error does not repeat it.
    pub fn read(text: &str) -> Result<Self, JoinSecretError> {
        let bytes = STANDARD.decode(text.trim()).map_err(|_| JoinSecretError::NotBase64)?;
        match bytes.len() {
            16 | 24 | 32 => Ok(Self(bytes)),
            length => Err(JoinSecretError::WrongLength(length)),
        }
    }

    /// A random join secret for a single server, which no other server can know.
    pub fn random() -> Self {
        Self(rand::random::<[u8; 32]>().to_vec())
    }

    /// The built-in join secret for servers on loopback addresses. It protects nothing.
    pub fn development() -> Self {
        Self(b"weft: for loopback addresses only".to_vec())
    }

    /// Derives the private key of the servers' CA.
    pub fn ca_seed(&self) -> anyhow::Result<[u8; 32]> {
        struct Seed;
        impl KeyType for Seed {
            fn len(&self) -> usize {
                32
            }
        }
        let failed = |_| anyhow::anyhow!("cannot derive the key of the servers' CA");
        let mut seed = [0; 32];
        let extracted = Salt::new(HKDF_SHA256, SALT).extract(&self.0);
        extracted.expand(&[CA_KEY], Seed).and_then(|okm| okm.fill(&mut seed)).map_err(failed)?;
        Ok(seed)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_consuls_format_are_accepted() {
        for length in [16, 24, 32] {
            assert!(JoinSecret::read(&STANDARD.encode(vec![7; length])).is_ok());
        }
        assert!(JoinSecret::read(&format!(" {}\n", generate())).is_ok());
        assert_ne!(generate(), generate());
    }

    #[test]
    fn several_secrets_are_read_one_per_line() {
        let text = format!("# the new one\n{}\r\n\n  {}\n", STANDARD.encode([1; 32]), STANDARD.encode([2; 16]));
        let secrets = JoinSecret::read_all(&text).unwrap();
        assert_eq!(secrets.iter().map(|secret| secret.0.len()).collect::<Vec<_>>(), [32, 16]);
        assert!(
            JoinSecret::read_all(&format!("{text}no base64"))
                .unwrap_err()
                .to_string()
                .starts_with("line 5 is not base64")
        );
        for nothing in ["", "\n# none\n"] {
            assert!(JoinSecret::read_all(nothing).unwrap_err().to_string().contains("weft keygen"));
        }
    }

    #[test]
    fn errors_do_not_repeat_the_secret() {
        for text in ["not base64, but secret", "c2VjcmV0"] {
            let fault = JoinSecret::read(text).unwrap_err().to_string();
            assert!(fault.contains("weft keygen") && !fault.contains(text), "{fault}");
        }
        assert_eq!(format!("{:?}", JoinSecret::random()), "JoinSecret(hidden)");
    }

    #[test]
    fn the_same_secret_gives_the_same_key_for_ever() {
        let seed = JoinSecret::read(&STANDARD.encode([7; 32])).unwrap().ca_seed().unwrap();
        assert_eq!(seed, JoinSecret::read(&STANDARD.encode([7; 32])).unwrap().ca_seed().unwrap());
        assert_ne!(seed, JoinSecret::read(&STANDARD.encode([8; 32])).unwrap().ca_seed().unwrap());
        assert_eq!(STANDARD.encode(seed), "tgQLSFTNJ7bn4G9ly9H30OnSD35O4XxoEwolmih5vhM=");
    }
}
