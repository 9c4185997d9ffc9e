//! Handshakes with clients whose server name (SNI) is not a host name, such as `shop.test:8443`. Envoy gives them its
//! default certificate. rustls refuses them, and has no setting for that.
//!
//! So rustls gets the ClientHello with another type for that extension, which it ignores. The hash of the transcript gets
//! the original type back, so the handshake still authenticates exactly the bytes that the client has sent.

use std::borrow::Cow;
use std::sync::LazyLock;

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, aws_lc_rs};
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use crate::inspect::client_hello::{self, SERVER_NAME};

/// A type for private use, which differs from that of the server name only in its first byte.
const HIDDEN: [u8; 2] = [0xff, 0];

/// All cipher suites, with hashes that restore a ClientHello.
static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
    LazyLock::new(|| aws_lc_rs::default_provider().cipher_suites.into_iter().map(restoring).collect());

/// Hides the server name, if the records begin with a whole ClientHello that has one.
pub(super) fn hide(records: &mut [u8]) {
    if let Some(at) = client_hello::place_in_records(records, SERVER_NAME) {
        records[at] = HIDDEN[0];
    }
}

/// Handshake messages as the client has sent them.
pub(super) fn as_sent(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut restored = Cow::Borrowed(messages);
    if let (Some(at), None) = (client_hello::place(messages, HIDDEN), client_hello::place(messages, SERVER_NAME)) {
        restored.to_mut()[at] = SERVER_NAME[0];
    }
    restored
}

/// The cryptography for handshakes with a hidden server name.
pub(super) fn provider(usual: CryptoProvider) -> CryptoProvider {
    let suites = usual
        .cipher_suites
        .iter()
        .filter_map(|suite| SUITES.iter().find(|restoring| restoring.suite() == suite.suite()));
    CryptoProvider { cipher_suites: suites.copied().collect(), ..usual }
}

fn restoring(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |usual: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(Restoring(usual.hash_provider))),
        ..*usual
    };
    match suite {
        SupportedCipherSuite::Tls12(usual) => SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
            common: common(&usual.common),
            ..*usual
        }))),
        SupportedCipherSuite::Tls13(usual) => SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
            common: common(&usual.common),
            ..*usual
        }))),
    }
}

struct Restoring<T>(T);

impl Hash for Restoring<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Restoring(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for Restoring<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&as_sent(data));
    }
}
