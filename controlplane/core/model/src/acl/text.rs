//! Formats ACL rules as HCL.

use std::fmt;

use super::access_level::RulePolicy;
use super::rules::{Rule, Rules};

impl fmt::Display for Rules {
    /// Formats the ACL rules as HCL, which [`Rules::parse`] parses into equal rules.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (resource, policy) in &self.plain {
            writeln!(f, "{} = {:?}", resource.as_str(), policy.as_str())?;
        }
        for ((resource, label), rule) in &self.exact {
            write_rule(f, resource.as_str(), label, rule)?;
        }
        for ((resource, label), rule) in &self.prefix {
            write_rule(f, &format!("{}_prefix", resource.as_str()), label, rule)?;
        }

        for (keyword, rules) in super::grant::KEYWORDS.into_iter().zip([&self.grants, &self.grant_prefixes]) {
            for (label, rule) in rules {
                let max = rule.max.map(|max| format!("  max = \"{max}\"\n")).unwrap_or_default();
                writeln!(f, "{keyword} {label:?} {{\n  policy = {:?}\n{max}}}", rule.policy.as_str())?;
            }
        }

        for (keyword, blocks) in [("namespace", &self.namespaces), ("namespace_prefix", &self.namespace_prefixes)] {
            for (label, rules) in blocks {
                writeln!(f, "{keyword} {label:?} {{")?;
                rules.to_string().lines().try_for_each(|line| writeln!(f, "  {line}"))?;
                writeln!(f, "}}")?;
            }
        }
        Ok(())
    }
}

fn write_rule(f: &mut fmt::Formatter<'_>, resource: &str, label: &str, rule: &Rule) -> fmt::Result {
    writeln!(f, "{resource} {label:?} {{\n  policy = {:?}", rule.policy.as_str())?;
    if let Some(intentions) = rule.intentions {
        writeln!(f, "  intentions = {:?}", intentions.as_str())?;
    }
    writeln!(f, "}}")
}

impl RulePolicy {
    /// The policy's name in ACL rules, such as `read`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
            Self::Deny => "deny",
        }
    }
}
