//! The matchers with which listeners select a filter chain.

use weft_names::Network;
use weft_proto::envoy::core::CidrRange;
use weft_proto::envoy::extension::ip_matcher::Ip;
use weft_proto::envoy::extension::network_inputs::DestinationIpInput;
use weft_proto::google::protobuf::{StringValue, UInt32Value};
use weft_proto::message;
use weft_proto::xds::core::v3::TypedExtensionConfig;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_list::predicate::{
    MatchType, PredicateList, SinglePredicate, single_predicate,
};
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_list::{FieldMatcher, Predicate};
use weft_proto::xds::r#type::matcher::v3::matcher::{MatcherList, MatcherType, OnMatch, on_match};
use weft_proto::xds::r#type::matcher::v3::regex_matcher::{EngineType, GoogleRe2};
use weft_proto::xds::r#type::matcher::v3::string_matcher::MatchPattern;
use weft_proto::xds::r#type::matcher::v3::{Matcher, RegexMatcher, StringMatcher};
use weft_proto::{Message, Name};

pub(super) fn is<M: Message + Name>(input: &M, pattern: MatchPattern) -> Predicate {
    let value = message!(StringMatcher { match_pattern: Some(pattern), ignore_case: false });
    let matcher = Some(single_predicate::Matcher::ValueMatch(value));
    predicate(MatchType::SinglePredicate(message!(SinglePredicate {
        input: Some(extension("called", input)),
        matcher,
    })))
}

/// A predicate that an extension evaluates.
pub(super) fn custom<M: Message + Name, C: Message + Name>(input: &M, config: &C) -> Predicate {
    let matcher = Some(single_predicate::Matcher::CustomMatch(extension("matcher", config)));
    predicate(MatchType::SinglePredicate(message!(SinglePredicate {
        input: Some(extension("called", input)),
        matcher,
    })))
}

/// Whether the called address is in one of these networks.
pub(super) fn in_networks<'a>(networks: impl IntoIterator<Item = &'a Network>, stat_prefix: &str) -> Predicate {
    let ranges = message!(Ip {
        cidr_ranges: networks.into_iter().map(cidr_range).collect(),
        stat_prefix: stat_prefix.to_owned(),
    });
    custom(&DestinationIpInput::default(), &ranges)
}

pub(super) fn cidr_range(network: &Network) -> CidrRange {
    message!(CidrRange {
        address_prefix: network.address().to_string(),
        prefix_len: Some(message!(UInt32Value { value: network.bits() })),
    })
}

pub(super) fn regex(pattern: &str) -> RegexMatcher {
    message!(RegexMatcher { regex: pattern.to_owned(), engine_type: Some(EngineType::GoogleRe2(GoogleRe2::default())) })
}

pub(super) fn not(other: Predicate) -> Predicate {
    predicate(MatchType::NotMatcher(Box::new(other)))
}

/// Envoy rejects a list of one predicate.
pub(super) fn all(mut list: Vec<Predicate>) -> Predicate {
    if list.len() > 1 {
        predicate(MatchType::AndMatcher(message!(PredicateList { predicate: list })))
    } else {
        list.pop().unwrap_or_default()
    }
}

pub(super) fn any(list: Vec<Predicate>) -> Predicate {
    predicate(MatchType::OrMatcher(message!(PredicateList { predicate: list })))
}

/// `chosen` if the predicate holds, and otherwise `others`.
pub(super) fn either(predicate: Predicate, chosen: OnMatch, others: Option<Box<OnMatch>>) -> Matcher {
    let matchers = vec![message!(FieldMatcher { predicate: Some(predicate), on_match: Some(chosen) })];
    message!(Matcher {
        matcher_type: Some(MatcherType::MatcherList(message!(MatcherList { matchers }))),
        on_no_match: others,
    })
}

/// Leaves the choice to another matcher.
pub(super) fn nested(matcher: Matcher) -> OnMatch {
    message!(OnMatch { on_match: Some(on_match::OnMatch::Matcher(Box::new(matcher))) })
}

fn predicate(of: MatchType) -> Predicate {
    message!(Predicate { match_type: Some(of) })
}

pub(super) fn select(chain: &str) -> OnMatch {
    let action = extension("chain", &message!(StringValue { value: chain.to_owned() }));
    message!(OnMatch { on_match: Some(on_match::OnMatch::Action(action)) })
}

pub(crate) fn extension<M: Message + Name>(name: &str, config: &M) -> TypedExtensionConfig {
    message!(TypedExtensionConfig { name: name.to_owned(), typed_config: Some(weft_proto::any(config)) })
}
