//! Sealing of the stream secret with which this cluster dials a cluster peer.

use std::fmt::Display;

use weft_model::secret::Secret;
use zeroize::Zeroizing;

use super::{Keyring, SealContext, SealError, seal_key_id};

/// The purpose that is authenticated with the ciphertext, so that no other secret can be opened and sent to a peer.
const PEERING: &[u8] = b"weft peering v1\0";

impl Keyring {
    /// Seals (encrypts) the stream secret of the peering with this ID. Without sealing keys it stays as it is.
    ///
    /// # Errors
    /// The cryptographic library fails.
    pub fn seal_peering(&self, id: impl Display, secret: &Secret) -> Result<Secret, SealError> {
        let context = SealContext { purpose: PEERING, place: &id.to_string() };
        Ok(self.seal_text(context, secret.reveal())?.as_str().into())
    }

    /// Decrypts a stream secret.
    ///
    /// # Errors
    /// As [`Keyring::open`].
    pub fn open_peering(&self, id: impl Display, sealed: &Secret) -> Result<Secret, SealError> {
        let context = SealContext { purpose: PEERING, place: &id.to_string() };
        Ok(Zeroizing::new(self.open_text(context, sealed.reveal())?).as_str().into())
    }

    /// Encrypts a stream secret with the first sealing key; `None` if it is so already, or cannot be decrypted.
    ///
    /// # Errors
    /// As [`Keyring::seal_peering`].
    pub fn reseal_peering(&self, id: impl Display, stored: &Secret) -> Result<Option<Secret>, SealError> {
        if self.is_empty() || stored.is_empty() || seal_key_id(stored.reveal()) == self.first_id() {
            return Ok(None);
        }
        self.open_peering(&id, stored).ok().map(|secret| self.seal_peering(&id, &secret)).transpose()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn ring(bytes: &[u8]) -> Keyring {
        Keyring::read(&bytes.iter().map(|byte| STANDARD.encode([*byte; 32])).collect::<Vec<_>>().join("\n")).unwrap()
    }

    #[test]
    fn a_stream_secret_follows_the_first_key_and_opens_only_for_its_peering() {
        let secret = Secret::from("stream secret");
        assert_eq!(Keyring::default().reseal_peering(1, &secret).unwrap(), None);
        let sealed = ring(&[1]).reseal_peering(1, &secret).unwrap().unwrap();
        assert!(!sealed.reveal().contains(secret.reveal()) && ring(&[1]).open_peering(2, &sealed).is_err());
        assert_eq!(ring(&[1]).reseal_peering(1, &sealed).unwrap(), None);
        let newer = ring(&[2, 1]).reseal_peering(1, &sealed).unwrap().unwrap();
        assert_eq!(ring(&[2]).open_peering(1, &newer).unwrap(), secret);
    }
}
