//! Finds out why clients would refuse a certificate that a gateway can load.

use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::Leaf;
use crate::decode::Fault;

/// What decides whether the peers of a gateway accept its certificate.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    /// The first and the last valid second of the certificate, and of its issuer if the chain has it.
    periods: Vec<(&'static str, i64, i64)>,
    wrong_usage: Option<&'static str>,
}

impl Fitness {
    /// The fitness of the certificate of a listener, or else of a client certificate.
    pub(crate) fn of(leaf: &Leaf, is_for_listener: bool) -> Self {
        let mut chain = leaf.chain.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1));
        let Some(own) = chain.next() else { return Self::default() };
        let issuers = chain.filter(|above| above.subject().as_raw() == own.issuer().as_raw());
        let issuer = issuers.max_by_key(|issuer| issuer.validity().not_after.timestamp());

        let period = |what, of: &X509Certificate<'_>| {
            (what, of.validity().not_before.timestamp(), of.validity().not_after.timestamp())
        };
        let mut periods = vec![period("the certificate", &own)];
        periods.extend(issuer.map(|issuer| period("the issuer's certificate in the chain", &issuer)));

        let wrong_usage = match (own.key_usage(), own.extended_key_usage()) {
            (Ok(Some(usage)), _) if !usage.value.digital_signature() => Some("key usage lacks digitalSignature"),
            (_, Ok(Some(usage))) if is_for_listener && !usage.value.server_auth => {
                Some("extended key usage lacks serverAuth")
            }
            _ => None,
        };
        Self { periods, wrong_usage }
    }

    /// Why peers refuse the certificate at this Unix time.
    pub(crate) fn flaw(&self, now: i64) -> Option<Fault> {
        let time = |second| jiff::Timestamp::from_second(second).unwrap_or(jiff::Timestamp::MAX);
        for &(what, not_before, not_after) in &self.periods {
            if now > not_after {
                return Some(format!("{what} has expired at {}", time(not_after)));
            }
            if now < not_before {
                return Some(format!("{what} is not valid before {}", time(not_before)));
            }
        }

        self.wrong_usage.map(|why| format!("the certificate's {why}"))
    }
}
