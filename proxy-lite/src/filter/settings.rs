//! The settings of an HTTP filter that are a resource of their own (ECDS), so that a change of them closes no connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_proto::Message as _;
use weft_proto::Name as _;
use weft_proto::envoy::core::{ExtensionConfigSource, TypedExtensionConfig};
use weft_proto::envoy::filter::http::ext_authz::ExtAuthz;
use weft_proto::envoy::filter::http::jwt_authn::JwtAuthentication;
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::filter::http::ratelimit::RateLimit;
use weft_proto::envoy::filter::http::rbac::Rbac;

use super::ext_authz::AuthorizationService;
use super::jwt::{ReservedHeaders, Tokens};
use super::local_rate_limit::{ClientLimits, RateLimits};
use super::shared_limit::SharedLimit;
use crate::decode::{Fault, unpack};

#[derive(Debug)]
pub(crate) struct FilterSettings {
    /// The encoded message. If the control plane sends the same one again, the former value stays in use with its state.
    message: Vec<u8>,
    pub(crate) filter: Filter,
    /// Why parts of the settings refuse their requests. The other parts are in use, and the control plane gets a NACK.
    pub(crate) faults: BTreeSet<Fault>,
}

#[derive(Debug)]
pub(crate) enum Filter {
    RateLimits(RateLimits),
    ClientLimits(ClientLimits),
    Tokens(Tokens),
    /// The requirements that the routes of a gateway name, and the headers that all its routes remove.
    TokenRequirements(BTreeMap<String, Tokens>, ReservedHeaders),
    Authorizer(Arc<AuthorizationService>),
    SharedLimit(Arc<SharedLimit>),
    /// The filter does nothing.
    Idle,
    /// This proxy has rejected the settings of the filter, which therefore refuses all requests.
    Rejected,
}

impl PartialEq for FilterSettings {
    fn eq(&self, other: &Self) -> bool {
        self.message == other.message && self.faults == other.faults
    }
}

impl FilterSettings {
    pub(crate) fn read(wire: &TypedExtensionConfig) -> Result<Self, Fault> {
        let config = wire.typed_config.as_ref().ok_or("there is no typed_config")?;
        let mut faults = BTreeSet::new();
        let filter = if config.type_url == JwtAuthentication::type_url() {
            let wire: JwtAuthentication = unpack(config)?;
            if wire.rules.is_empty() {
                Filter::TokenRequirements(Tokens::read_requirements(&wire, &mut faults)?, ReservedHeaders::read(&wire))
            } else {
                Filter::Tokens(Tokens::read(&wire, &mut faults)?)
            }
        } else if wire.name == weft_proto::CLIENT_LIMITS {
            Filter::ClientLimits(ClientLimits::read(&unpack(config)?)?)
        } else if config.type_url == LocalRateLimit::type_url() {
            RateLimits::read(&unpack(config)?)?.map_or(Filter::Idle, Filter::RateLimits)
        } else if config.type_url == ExtAuthz::type_url() {
            Filter::Authorizer(Arc::new(AuthorizationService::read(&unpack(config)?)?))
        } else if config.type_url == RateLimit::type_url() {
            Filter::SharedLimit(Arc::new(SharedLimit::read(&unpack(config)?)?))
        } else if unpack::<Rbac>(config)? == Rbac::default() {
            Filter::Idle
        } else {
            return Err("RBAC rules have to be in the route configuration".to_owned());
        };
        Ok(Self { message: wire.encode_to_vec(), filter, faults })
    }

    /// The settings in the place of those that this proxy has rejected.
    pub(crate) const fn rejected() -> Self {
        Self { message: Vec::new(), filter: Filter::Rejected, faults: BTreeSet::new() }
    }

    /// Checks that this proxy supports the filter whose settings come from this source.
    pub(crate) fn check(source: &ExtensionConfigSource) -> Result<(), Fault> {
        let known = [
            LocalRateLimit::type_url(),
            JwtAuthentication::type_url(),
            ExtAuthz::type_url(),
            RateLimit::type_url(),
            Rbac::type_url(),
        ];
        match source.type_urls.iter().find(|url| !known.contains(url)) {
            None => Ok(()),
            Some(other) => Err(format!("settings of the type {other} are not supported")),
        }
    }
}
