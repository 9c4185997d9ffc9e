//! JSON Web Tokens: parses them, and verifies their signatures. The caller checks the claims.

mod key;
#[cfg(feature = "signer")]
mod signer;
mod token;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

pub use key::{Key, KeySetError};
#[cfg(feature = "signer")]
pub use signer::Signer;
pub use token::Token;

/// Decodes base64url. Like Envoy and Consul, it accepts padding and ignores the unused bits of the last character.
fn base64url(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true);
    const ENGINE: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, LENIENT);
    ENGINE.decode(text).ok()
}
