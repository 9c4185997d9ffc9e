//! Converts the rules of a policy of Consul Enterprise, where keys, sessions and ACL objects have namespaces too. The result
//! never allows more: a rule that weft would apply beyond its namespace is dropped.

use serde_json::{Map, Value};

use super::access_level::RulePolicy;
use super::resource::NamedResource::{Node, Service};
use super::rules::{Rule, Rules, labels};
use crate::faults::Faults;
use crate::hcl;
use crate::names::namespace::DEFAULT;

type Block = Map<String, Value>;

/// The converted rules of a policy.
#[derive(Default)]
pub struct EnterpriseRules {
    pub rules: Rules,
    /// Whether a rule was dropped or weakened.
    pub is_reduced: bool,
    /// The rules that `default` gets from blocks `namespace_prefix`, except for services.
    wider: Rules,
}

impl EnterpriseRules {
    /// Parses the rules of a policy in a namespace.
    ///
    /// # Errors
    /// The text is invalid, or has rules whose meaning weft cannot keep.
    pub fn parse(text: &str, namespace: &str) -> Result<Self, EnterpriseRulesError> {
        let document = hcl::parse(text).map_err(EnterpriseRulesError::Syntax)?.value;
        let document = document.as_object().ok_or(EnterpriseRulesError::NotAnObject)?;
        let mut converted = Self::default();
        match namespace {
            DEFAULT => converted.add_partition(document)?,
            _ => converted.add_namespace(namespace, false, document)?,
        }
        converted.add_wider();
        Ok(converted)
    }

    /// The own rules of `default` take precedence over what a block `namespace_prefix` allows.
    fn add_wider(&mut self) {
        let own = self.rules.clone();
        let wider = std::mem::take(&mut self.wider);
        for (rules, for_prefix) in [(&wider.exact, false), (&wider.prefix, true)] {
            for ((resource, name), rule) in rules {
                let covering = if for_prefix { own.of_prefix(*resource, name) } else { own.of(*resource, name) };
                if rule.policy == RulePolicy::Deny || covering.is_none() {
                    self.rules.set(*resource, name, for_prefix, *rule);
                }
            }
        }
    }

    /// Adds the rules at the top level of a policy, or in its default partition. Rules for other partitions are dropped.
    fn add_partition(&mut self, document: &Block) -> Result<(), EnterpriseRulesError> {
        for (keyword, value) in document {
            let key = keyword.to_ascii_lowercase();
            let mut blocks = Vec::new();
            if !matches!(key.as_str(), "partition" | "namespace" | "namespace_prefix") {
                self.rules.merge(&read(&Block::from_iter([(keyword.clone(), value.clone())]))?);
                continue;
            }

            labels(keyword, value, &mut blocks)
                .map_err(|reason| EnterpriseRulesError::InvalidLabel { key: key.clone(), reason })?;
            for (_, label, block) in blocks {
                let block = block
                    .as_object()
                    .ok_or_else(|| EnterpriseRulesError::NotABlock { key: key.clone(), label: label.to_owned() })?;
                let added = match key.as_str() {
                    "partition" if label == DEFAULT => self.add_partition(block),
                    "partition" => {
                        self.is_reduced = true;
                        Ok(())
                    }
                    _ => self.add_namespace(label, key == "namespace_prefix", block),
                };

                added.map_err(|error| EnterpriseRulesError::InBlock {
                    key: key.clone(),
                    label: label.to_owned(),
                    error: Box::new(error),
                })?;
            }
        }
        Ok(())
    }

    /// Adds the rules of a `namespace` or `namespace_prefix` block. Sets `is_reduced` if a rule is dropped or weakened.
    fn add_namespace(&mut self, label: &str, is_prefix: bool, block: &Block) -> Result<(), EnterpriseRulesError> {
        let mut block = block.clone();
        block.retain(|key, policy| !key.eq_ignore_ascii_case("policy") || *policy == "deny");
        // These rules are about the resources of Consul's v2 API, which weft does not have.
        block.retain(|key, _| !matches!(key.as_str(), "identity" | "identity_prefix"));
        let inner = read(&block)?;
        if inner.has_namespaces() {
            return Err(EnterpriseRulesError::NestedNamespace);
        }

        let covers_default = if is_prefix { DEFAULT.starts_with(label) } else { label == DEFAULT };
        let mut services = Rules::default();
        for (rules, for_prefix) in [(&inner.exact, false), (&inner.prefix, true)] {
            for ((resource, name), rule) in rules {
                if *resource == Service {
                    services.set(Service, name, for_prefix, *rule);
                }
                if covers_default && is_prefix && *resource != Service {
                    self.wider.set(*resource, name, for_prefix, *rule);
                } else if covers_default {
                    self.rules.set(*resource, name, for_prefix, *rule);
                } else if *resource == Node {
                    // From a namespace, nodes can only be read.
                    let policy = if rule.policy == RulePolicy::Write { RulePolicy::Read } else { rule.policy };
                    self.is_reduced |= policy != rule.policy;
                    self.rules.set(Node, name, for_prefix, Rule { policy, ..*rule });
                } else {
                    self.is_reduced |= *resource != Service;
                }
            }
        }

        for (resource, policy) in &inner.plain {
            if covers_default && *policy == RulePolicy::Deny {
                self.rules.set_plain(*resource, *policy)
            } else {
                self.is_reduced = true
            }
        }

        let blocks = if is_prefix { &mut self.rules.namespace_prefixes } else { &mut self.rules.namespaces };
        blocks.entry(label.to_owned()).or_default().merge(&services);
        Ok(())
    }
}

fn read(block: &Block) -> Result<Rules, EnterpriseRulesError> {
    let mut rules = Rules::default();
    let mut faults = Faults::default();
    rules.read(block, &mut faults);
    faults.into_result().map(|()| rules).map_err(EnterpriseRulesError::InvalidRules)
}

/// Why the rules of a Consul Enterprise policy cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum EnterpriseRulesError {
    #[error("{0}")]
    Syntax(hcl::HclError),
    #[error("expected an object with ACL rules")]
    NotAnObject,
    #[error("{key}: {reason}")]
    InvalidLabel { key: String, reason: String },
    #[error("{key}: {label:?}: must be a block")]
    NotABlock { key: String, label: String },
    #[error("{key}: {label:?}: {error}")]
    InBlock { key: String, label: String, error: Box<Self> },
    #[error("a namespace cannot have rules for other namespaces")]
    NestedNamespace,
    #[error("{0}")]
    InvalidRules(Faults),
}

crate::into_message!(EnterpriseRulesError);

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::acl::AccessLevel::Write;
    use crate::acl::{Authorizer, Fallback, NamedResource, Permission};

    #[test]
    fn a_block_for_all_namespaces_does_not_widen_the_rules_for_keys() {
        let text = r#"partition "default" {
            key_prefix "" { policy = "read" }
            namespace_prefix "" {
                key_prefix "" { policy = "write" }
                node_prefix "" { policy = "write" }
                service "web" { policy = "write" }
            }
        }"#;
        let stored = EnterpriseRules::parse(text, DEFAULT).unwrap().rules.to_string();
        let token = Authorizer::new(Rules::parse(&stored).unwrap(), Fallback::Deny);
        let needs = [(NamedResource::Key, "a"), (Service, "red/web"), (Service, "web"), (Node, "n")];
        let allowed = needs.map(|(resource, name)| token.allows(&Permission::Named(resource, name.into(), Write)));
        assert_eq!(allowed, [false, true, true, true]);
    }
}
