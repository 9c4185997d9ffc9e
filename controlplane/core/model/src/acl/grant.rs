//! The ACL rules `grant` and `grant_prefix`, which allow grants to a service without access to its intentions.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_names::namespace;

use super::rules::{labels, parse_policy};
use super::{AccessLevel, RulePolicy, Rules};
use crate::decode::{self, spelling_hint};
use crate::faults::Faults;
use crate::time::GoDuration;

pub(super) const KEYWORDS: [&str; 2] = ["grant", "grant_prefix"];

/// The ACL rule for the grants to the services with a name or prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GrantRule {
    pub(super) policy: RulePolicy,
    /// How long a grant may last from its write on.
    pub(super) max: Option<GoDuration>,
}

impl GrantRule {
    /// Parses the block of a grant rule: a required `policy`, and an optional maximum duration `max`.
    fn read(block: &Value) -> Result<Self, String> {
        let mut policy = None;
        let mut max = None;

        for (key, value) in block.as_object().ok_or("must be a block")? {
            let is_repeated = match key.to_ascii_lowercase().as_str() {
                "policy" => policy.replace(parse_policy(value, false)?).is_some(),
                "max" => {
                    let duration =
                        value.as_str().and_then(|text| GoDuration::parse(text).ok()).filter(|max| !max.is_zero());
                    let duration =
                        duration.ok_or_else(|| format!("max: must be a duration such as \"1h\", not {value}"))?;
                    max.replace(duration).is_some()
                }
                other => {
                    return Err(format!(
                        "{other}: {}",
                        decode::unknown_key(spelling_hint(other, ["policy", "max"].into_iter()))
                    ));
                }
            };
            if is_repeated {
                return Err(format!("{key}: is set twice"));
            }
        }

        Ok(Self { policy: policy.ok_or("policy: is missing")?, max })
    }

    fn limit(self) -> Duration {
        self.max.map_or(Duration::MAX, |max| max.0)
    }

    pub(super) fn allows(self, wanted: AccessLevel, duration: Duration) -> bool {
        self.policy.allows(wanted) && duration <= self.limit()
    }
}

impl Rules {
    /// Adds the blocks of one keyword.
    pub(super) fn read_grants(&mut self, keyword: &str, value: &Value, faults: &mut Faults) {
        let mut blocks = Vec::new();
        labels(keyword, value, &mut blocks)
            .unwrap_or_else(|fault| faults.say_at(keyword, format!("{keyword}: {fault}")));
        for (place, label, block) in blocks {
            match GrantRule::read(block) {
                Ok(rule) => self.set_grant(label, !keyword.eq_ignore_ascii_case("grant"), rule),
                Err(fault) => faults.say_at(place, format!("{keyword}: {label:?}: {fault}")),
            }
        }
    }

    /// Adds a rule. Of two with one label, the higher policy applies, and then the longer time.
    pub(super) fn set_grant(&mut self, label: &str, is_prefix: bool, rule: GrantRule) {
        let rules = if is_prefix { &mut self.grant_prefixes } else { &mut self.grants };
        let place = rules.entry(label.to_owned()).or_insert(rule);
        *place = std::cmp::max_by_key(*place, rule, |rule| (rule.policy, rule.limit()));
    }

    /// The rule for the grants to a service: the exact one, else that of the longest prefix.
    pub(super) fn of_grant(&self, service: &str) -> Option<GrantRule> {
        let (namespace, name) = namespace::split(service);
        let own = self.blocks(namespace).find_map(|block| {
            let of_prefix = block.grant_prefixes.iter().rfind(|(prefix, _)| name.starts_with(*prefix));
            block.grants.get(name).or(of_prefix.map(|(_, rule)| rule)).copied()
        });
        own.or_else(|| self.denial_of_all_grants())
    }

    fn denial_of_all_grants(&self) -> Option<GrantRule> {
        self.grant_prefixes.get("").filter(|rule| rule.policy == RulePolicy::Deny).copied()
    }

    /// Whether a rule outside all blocks denies the grants of each namespace that has no rule for them.
    #[must_use]
    pub fn denies_all_grants(&self) -> bool {
        self.denial_of_all_grants().is_some()
    }

    /// Whether there is a rule for grants.
    #[must_use]
    pub fn has_grants(&self) -> bool {
        let mut blocks = self.namespaces.values().chain(self.namespace_prefixes.values()).chain([self]);
        blocks.any(|block| !block.grants.is_empty() || !block.grant_prefixes.is_empty())
    }
}
