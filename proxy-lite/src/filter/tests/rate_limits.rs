//! The local rate limits: which buckets a request takes its tokens from.

use std::time::Duration;

use weft_proto::any;
use weft_proto::envoy::core::TypedExtensionConfig;
use weft_proto::envoy::extension::rate_limit::LocalRateLimitDescriptor;
use weft_proto::envoy::extension::rate_limit::rate_limit_descriptor::Entry;
use weft_proto::envoy::extension::rate_limit_expression::Descriptor;
use weft_proto::envoy::extension::rate_limit_expression::descriptor::ExprSpecifier;
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::filter::network::local_ratelimit::LocalRateLimit as NetworkRateLimit;
use weft_proto::envoy::kind::TokenBucket;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::rate_limit::Action;
use weft_proto::envoy::route::rate_limit::action::{
    ActionSpecifier, GenericKey, HeaderValueMatch, RemoteAddress, RequestHeaders,
};
use weft_proto::envoy::route::{HeaderMatcher, RateLimit};
use weft_proto::google::protobuf::{BoolValue, UInt32Value};
use weft_proto::message;

use super::support::{Headers, bucket, changed, exact, header_option, percent, rate_limit, seconds};
use crate::filter::{ConnectionRate, RateLimits};

const DEFAULT_BURST: usize = 9;
const HOUR: Duration = Duration::from_secs(3600);

/// Limits with buckets of a key, a value and a burst. They apply instead of the default bucket.
fn message(actions: &[ActionSpecifier], buckets: &[(&str, &str, u32)]) -> LocalRateLimit {
    let limit = |action| message!(RateLimit { actions: vec![message!(Action { action_specifier: Some(action) })] });
    let descriptors = buckets.iter().map(|&(key, value, burst)| {
        message!(LocalRateLimitDescriptor {
            entries: vec![message!(Entry { key: key.to_owned(), value: value.to_owned() })],
            token_bucket: bucket(burst),
            shadow_mode: false,
        })
    });
    message!(LocalRateLimit {
        rate_limits: actions.iter().cloned().map(limit).collect(),
        descriptors: descriptors.collect(),
        always_consume_default_token_bucket: Some(message!(BoolValue { value: false })),
        ..rate_limit(DEFAULT_BURST.try_into().unwrap())
    })
}

fn read(wire: &LocalRateLimit) -> RateLimits {
    RateLimits::read(wire).unwrap().unwrap()
}

fn by_user() -> ActionSpecifier {
    let header_name = "X-User".to_owned();
    ActionSpecifier::RequestHeaders(message!(RequestHeaders {
        header_name,
        descriptor_key: "user".to_owned(),
        skip_if_absent: false,
    }))
}

fn by_expression(text: &str) -> ActionSpecifier {
    let expr_specifier = Some(ExprSpecifier::Text(text.to_owned()));
    let descriptor = message!(Descriptor { descriptor_key: "caller".to_owned(), skip_if_error: false, expr_specifier });
    ActionSpecifier::Extension(message!(TypedExtensionConfig {
        name: String::new(),
        typed_config: Some(any(&descriptor)),
    }))
}

/// The number of calls that pass before the first refusal.
fn burst(admit: impl Fn() -> bool) -> usize {
    (0..100).take_while(|_| admit()).count()
}

fn admitted(limits: &RateLimits, headers: &[(&str, &str)]) -> usize {
    burst(|| limits.admit(&Headers(headers), None, Duration::ZERO))
}

#[test]
fn connections_begin_with_a_full_bucket_that_refills_over_time() {
    let rate = ConnectionRate::read(&message!(NetworkRateLimit { token_bucket: bucket(3) })).unwrap();
    let times = [Duration::ZERO, HOUR - Duration::from_nanos(1), HOUR, HOUR * 100];
    assert_eq!(times.map(|now| burst(|| rate.admit(now))), [3, 0, 1, 3]);
    assert!(rate.admit(Duration::MAX));
}

#[test]
fn a_bucket_that_takes_centuries_to_fill_still_admits() {
    let limits = read(&rate_limit(u32::MAX));
    assert_eq!(admitted(&limits, &[]), 100);
}

#[test]
fn the_first_value_of_a_header_selects_the_bucket() {
    let limits = read(&message(&[by_user()], &[("other", "bob", 5), ("user", "", 2), ("user", "ann/dc/1/", 3)]));

    assert_eq!(admitted(&limits, &[("x-user", "ann/dc/1/")]), 3);
    assert_eq!(admitted(&limits, &[("x-user", "bob")]), 2);
    assert_eq!(admitted(&limits, &[("x-user", "bob"), ("x-user", "eve")]), 0);
    assert_eq!(admitted(&limits, &[("x-user", "eve")]), 2);
    assert_eq!(admitted(&limits, &[]), DEFAULT_BURST);
}

#[test]
fn a_caller_has_one_bucket_for_all_its_datacenters() {
    let id = |datacenter, service| format!("spiffe://t.consul/ns/default/dc/{datacenter}/svc/{service}");
    let by_caller = by_expression("connection.uri_san_peer_certificate");
    let limits = read(&message(&[by_caller], &[("caller", &id("dc1", "web"), 3), ("caller", "", 2)]));

    for (caller, count) in [(id("dc2", "web"), 3), (id("dc1", "web"), 0), (id("dc1", "db"), 2), (id("dc2", "db"), 0)] {
        assert_eq!(burst(|| limits.admit(&Headers(&[]), Some(&caller), Duration::ZERO)), count, "{caller}");
    }
    assert_eq!(admitted(&limits, &[]), DEFAULT_BURST);
}

#[test]
fn a_match_needs_all_its_headers_and_can_be_inverted() {
    let matcher = |name: &str| {
        message!(HeaderMatcher {
            name: name.to_owned(),
            header_match_specifier: Some(HeaderMatchSpecifier::StringMatch(exact("1"))),
        })
    };

    for (expects, counts) in
        [(None, [2, DEFAULT_BURST]), (Some(true), [2, DEFAULT_BURST]), (Some(false), [DEFAULT_BURST, 2])]
    {
        let action = ActionSpecifier::HeaderValueMatch(message!(HeaderValueMatch {
            descriptor_value: "login".to_owned(),
            headers: vec![matcher("a"), matcher("b")],
            expect_match: expects.map(|value| message!(BoolValue { value })),
        }));
        let limits = read(&message(&[action], &[("header_match", "login", 2)]));
        assert_eq!(["1", "2"].map(|value| admitted(&limits, &[("a", "1"), ("b", value)])), counts, "{expects:?}");
    }
}

#[test]
fn a_request_needs_a_token_of_each_limit() {
    for (named, key) in [("", "generic_key"), ("instance", "instance")] {
        let all = message!(GenericKey { descriptor_key: named.to_owned(), descriptor_value: "all".to_owned() });
        let limits =
            read(&message(&[by_user(), ActionSpecifier::GenericKey(all)], &[("user", "", 2), (key, "all", 3)]));

        assert_eq!(["ann", "bob"].map(|user| admitted(&limits, &[("x-user", user)])), [2, 1]);
        assert_eq!(admitted(&limits, &[]), 0);
    }
}

#[test]
fn the_default_bucket_counts_all_requests_unless_that_is_turned_off() {
    for (always, left) in [(None, DEFAULT_BURST - 2), (Some(true), DEFAULT_BURST - 2), (Some(false), DEFAULT_BURST)] {
        let mut wire = message(&[by_user()], &[("user", "ann", 2)]);
        wire.always_consume_default_token_bucket = always.map(|value| message!(BoolValue { value }));
        let limits = read(&wire);

        assert_eq!(["ann", "bob"].map(|user| admitted(&limits, &[("x-user", user)])), [2, left], "{always:?}");
    }
}

/// Four users fill the table of buckets, and take these numbers of their 5 tokens. A fifth user arrives at `now`.
/// Returns the tokens that each of the four has then.
fn left_after_eviction(taken: [usize; 4], now: Duration) -> [usize; 4] {
    let users = ["a", "b", "c", "d"];
    let mut wire = message(&[by_user()], &[("user", "", 5)]);
    wire.max_dynamic_descriptors = Some(message!(UInt32Value { value: 4 }));

    // Counting the tokens of one user can evict another, so each count has its own table.
    users.map(|counted| {
        let limits = read(&wire);
        let admit = |user, now| limits.admit(&Headers(&[("x-user", user)]), None, now);
        for (user, count) in users.into_iter().zip(taken) {
            assert!((0..count).all(|_| admit(user, Duration::ZERO)));
        }

        assert!(admit("new", now));
        burst(|| admit(counted, now))
    })
}

#[test]
fn a_full_table_forgets_its_full_buckets_or_else_the_fuller_half() {
    assert_eq!(left_after_eviction([4, 1, 3, 2], HOUR), [2, 5, 3, 4]);
    assert_eq!(left_after_eviction([4, 1, 3, 2], Duration::ZERO), [1, 5, 2, 5]);
}

#[test]
fn a_share_of_zero_turns_the_filter_off() {
    for (enabled, enforced, is_on) in [(100, 100, true), (0, 100, false), (100, 0, false)] {
        let wire = message!(LocalRateLimit {
            filter_enabled: percent(enabled),
            filter_enforced: percent(enforced),
            ..rate_limit(1)
        });
        assert_eq!(RateLimits::read(&wire).unwrap().is_some(), is_on);
    }
}

#[test]
fn unsupported_limits_are_rejected() {
    let valid = message(&[by_user()], &[("user", "", 1)]);
    assert_eq!(read(&valid).reply_headers, b"retry-after: 1\r\n");

    let with = |change: fn(&mut LocalRateLimit)| changed(valid.clone(), change);
    let partial = "filter_enabled and filter_enforced have to be 0 % or 100 %";
    for (wire, fault) in [
        (with(|wire| wire.filter_enabled = percent(99)), partial),
        (with(|wire| wire.filter_enforced = percent(1)), partial),
        (with(|wire| wire.filter_enforced = None), partial),
        (
            with(|wire| wire.response_headers_to_add.push(header_option("a", "%B%"))),
            "the header a has no constant value",
        ),
        (with(|wire| wire.rate_limits[0].actions.push(Action::default())), "expected one action for each rate limit"),
        (with(|wire| wire.descriptors[0].entries.push(Entry::default())), "expected one entry for each descriptor"),
        (with(|wire| wire.descriptors[0].shadow_mode = true), "shadow_mode is not supported"),
        (with(|wire| wire.token_bucket = None), "a rate limit has no token_bucket"),
        (
            with(|wire| wire.token_bucket = Some(message!(TokenBucket { fill_interval: seconds(0) }))),
            "a token_bucket has no fill_interval",
        ),
        (
            message(&[by_expression("request.path")], &[]),
            "the only supported expression is connection.uri_san_peer_certificate",
        ),
        (
            message(&[ActionSpecifier::RemoteAddress(RemoteAddress::default())], &[]),
            "a type of rate limit action is not supported",
        ),
    ] {
        assert_eq!(RateLimits::read(&wire).unwrap_err(), fault);
    }
}
