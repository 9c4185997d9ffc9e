//! The filter settings that are a resource of their own.

use std::time::Duration;

use weft_proto::any;
use weft_proto::envoy::core::ExtensionConfigSource;
use weft_proto::envoy::filter::http::lua::Lua;
use weft_proto::envoy::filter::http::ratelimit::RateLimit;
use weft_proto::envoy::filter::http::rbac::Rbac;
use weft_proto::message;

use super::support::{
    changed, http_authz, http_service, optional_jwts, percent, provider, rate_limit, required_jwts, seconds, settings,
};
use crate::filter::{FilterSettings, SharedLimit};

#[test]
fn the_type_of_the_message_selects_the_filter() {
    let mut source = ExtensionConfigSource::default();
    for (config, kind) in [
        (any(&optional_jwts(&[provider("a")])), "Tokens"),
        (any(&required_jwts(&[provider("a")])), "TokenRequirements"),
        (any(&rate_limit(1)), "RateLimits"),
        (any(&changed(rate_limit(1), |limit| limit.filter_enabled = percent(0))), "Idle"),
        (any(&http_authz(http_service("authz"))), "Authorizer"),
        (any(&RateLimit::default()), "SharedLimit"),
        (any(&Rbac::default()), "Idle"),
    ] {
        source.type_urls.push(config.type_url.clone());
        let filter = format!("{:?}", settings(config).unwrap().filter);
        assert!(filter.starts_with(kind), "{filter}");
    }
    assert_eq!(FilterSettings::check(&source), Ok(()));

    source.type_urls.push("lua".to_owned());
    assert_eq!(FilterSettings::check(&source).unwrap_err(), "settings of the type lua are not supported");
    assert!(settings(any(&Lua::default())).unwrap_err().ends_with("Lua is not supported"));

    let with_rules = message!(Rbac { rules: Some(Default::default()) });
    assert_eq!(settings(any(&with_rules)).unwrap_err(), "RBAC rules have to be in the route configuration");
}

#[test]
fn settings_are_equal_if_their_messages_and_faults_are() {
    let read = |burst| settings(any(&rate_limit(burst))).unwrap();
    let mut faulty = read(1);
    faulty.faults.insert("a file is missing".to_owned());

    assert_eq!(read(1), read(1));
    for other in [read(2), faulty, FilterSettings::rejected()] {
        assert_ne!(read(1), other);
    }
}

#[test]
fn a_shared_limit_waits_20_ms_by_default_and_cannot_fail_closed() {
    for (timeout, milliseconds) in [(None, 20), (seconds(1), 1000)] {
        let limit = SharedLimit::read(&message!(RateLimit { domain: "api".to_owned(), timeout })).unwrap();
        assert_eq!((limit.domain.as_str(), limit.timeout), ("api", Duration::from_millis(milliseconds)));
    }

    let closed = message!(RateLimit { failure_mode_deny: true });
    assert_eq!(SharedLimit::read(&closed).unwrap_err(), "failure_mode_deny is not supported");
}
