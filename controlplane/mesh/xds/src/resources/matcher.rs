//! The matchers with which listeners select a filter chain.

use weft_names::Network;
use weft_proto::envoy::core::CidrRange;
use weft_proto::envoy::extension::ip_matcher::Ip;
use weft_proto::envoy::extension::network_inputs::DestinationIpInput;
use weft_proto::google::protobuf::{StringValue, UInt32Value};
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
    let value = StringMatcher { match_pattern: Some(pattern), ignore_case: false };
    let matcher = Some(single_predicate::Matcher::ValueMatch(value));
    predicate(MatchType::SinglePredicate(SinglePredicate { input: Some(extension("called", input)), matcher }))
}

/// A predicate that an extension evaluates.
pub(super) fn custom<M: Message + Name, C: Message + Name>(input: &M, config: &C) -> Predicate {
    let matcher = Some(single_predicate::Matcher::CustomMatch(extension("matcher", config)));
    predicate(MatchType::SinglePredicate(SinglePredicate { input: Some(extension("called", input)), matcher }))
}

/// Whether the called address is in one of these networks.
pub(super) fn in_networks<'a>(networks: impl IntoIterator<Item = &'a Network>, stat_prefix: &str) -> Predicate {
    let ranges =
        Ip { cidr_ranges: networks.into_iter().map(cidr_range).collect(), stat_prefix: stat_prefix.to_owned() };
    custom(&DestinationIpInput::default(), &ranges)
}

pub(super) fn cidr_range(network: &Network) -> CidrRange {
    CidrRange { address_prefix: network.address().to_string(), prefix_len: Some(UInt32Value { value: network.bits() }) }
}

pub(super) fn regex(pattern: &str) -> RegexMatcher {
    RegexMatcher { regex: pattern.to_owned(), engine_type: Some(EngineType::GoogleRe2(GoogleRe2 {})) }
}

pub(super) fn not(other: Predicate) -> Predicate {
    predicate(MatchType::NotMatcher(Box::new(other)))
}

/// Envoy rejects a list of one predicate.
pub(super) fn all(mut list: Vec<Predicate>) -> Predicate {
    if list.len() > 1 {
        predicate(MatchType::AndMatcher(PredicateList { predicate: list }))
    } else {
        list.pop().unwrap_or_default()
    }
}

pub(super) fn any(list: Vec<Predicate>) -> Predicate {
    predicate(MatchType::OrMatcher(PredicateList { predicate: list }))
}

/// `chosen` if the predicate holds, and otherwise `others`.
pub(super) fn either(predicate: Predicate, chosen: OnMatch, others: Option<Box<OnMatch>>) -> Matcher {
    let matchers = vec![FieldMatcher { predicate: Some(predicate), on_match: Some(chosen) }];
    Matcher { matcher_type: Some(MatcherType::MatcherList(MatcherList { matchers })), on_no_match: others }
}

/// Leaves the choice to another matcher.
pub(super) fn nested(matcher: Matcher) -> OnMatch {
    OnMatch { on_match: Some(on_match::OnMatch::Matcher(Box::new(matcher))), ..OnMatch::default() }
}

const fn predicate(of: MatchType) -> Predicate {
    Predicate { match_type: Some(of) }
}

pub(super) fn select(chain: &str) -> OnMatch {
    let action = extension("chain", &StringValue { value: chain.to_owned() });
    OnMatch { on_match: Some(on_match::OnMatch::Action(action)), ..OnMatch::default() }
}

pub(crate) fn extension<M: Message + Name>(name: &str, config: &M) -> TypedExtensionConfig {
    TypedExtensionConfig { name: name.to_owned(), typed_config: Some(weft_proto::any(config)) }
}
