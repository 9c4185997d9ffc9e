//! The blocks `namespace` and `namespace_prefix` of ACL rules. Only services have namespaces.

use serde_json::Value;

use super::resource::NamedResource::Service;
use super::rules::{Rules, labels};
use crate::faults::Faults;
use crate::names::namespace::{self, DEFAULT};

impl Rules {
    /// Adds the blocks of one keyword.
    pub(super) fn read_namespaces(&mut self, keyword: &str, value: &Value, faults: &mut Faults) {
        let mut blocks = Vec::new();
        labels(keyword, value, &mut blocks)
            .unwrap_or_else(|fault| faults.say_at(keyword, format!("{keyword}: {fault}")));
        for (place, label, block) in blocks {
            let added = self.add_block(label, !keyword.eq_ignore_ascii_case("namespace"), block);
            added.unwrap_or_else(|fault| faults.say_at(place, format!("{keyword}: {label:?}: {fault}")));
        }
    }

    /// Adds the rules of a namespace block. Unless it covers the default namespace, it may only have service rules.
    fn add_block(&mut self, label: &str, is_prefix: bool, block: &Value) -> Result<(), String> {
        let mut block = block.as_object().ok_or("must be a block")?.clone();
        namespace::check(if is_prefix { label.trim_end_matches('-') } else { label })?;
        // In Consul, `policy` is about the definition of the namespace, and weft has none.
        block.retain(|key, policy| !key.eq_ignore_ascii_case("policy") || *policy == "deny");

        let mut inner = Self::default();
        let mut faults = Faults::default();
        inner.read(&block, &mut faults);
        if let Some(fault) = faults.0.into_iter().next() {
            return Err(fault.message);
        }

        let covers_default = if is_prefix { DEFAULT.starts_with(label) } else { namespace::is_default(label) };
        let has_other_resources =
            inner.exact.keys().chain(inner.prefix.keys()).any(|(resource, _)| *resource != Service);
        if inner.has_namespaces() || !inner.plain.is_empty() || (has_other_resources && !covers_default) {
            return Err("only services have namespaces: move the other rules out of this block".to_owned());
        }

        if covers_default {
            self.merge(&inner);
        }

        inner.exact.retain(|(resource, _), _| *resource == Service);
        inner.prefix.retain(|(resource, _), _| *resource == Service);
        let blocks = if is_prefix { &mut self.namespace_prefixes } else { &mut self.namespaces };
        blocks.entry(label.to_owned()).or_default().merge(&inner);
        Ok(())
    }

    /// The rules for services and grants whose label is a full name, each in the block that it stands for.
    #[must_use]
    pub fn of_full_names(&self) -> Self {
        let mut placed = Self::default();
        let exact = self.namespaces.iter().map(|(label, block)| (label.as_str(), false, block));
        let prefixes = self.namespace_prefixes.iter().map(|(label, block)| (label.as_str(), true, block));
        // Rules outside any block may name every namespace, like those in a block with the empty prefix.
        let top_level = ("", true, self);

        for (block_label, is_prefix_block, block) in exact.chain(prefixes).chain([top_level]) {
            // Splits `NAMESPACE/NAME`, if the enclosing block covers that namespace.
            let split = |label: &'_ str| {
                let (namespace, name) = label.split_once('/')?;
                let is_covered =
                    if is_prefix_block { namespace.starts_with(block_label) } else { namespace == block_label };
                (namespace::is_valid(namespace) && is_covered).then(|| (namespace.to_owned(), name.to_owned()))
            };

            for (rules, is_prefix) in [(&block.exact, false), (&block.prefix, true)] {
                for ((resource, label), rule) in rules.iter() {
                    if *resource == Service
                        && let Some((namespace, name)) = split(label)
                    {
                        placed.within(&namespace).set(Service, &name, is_prefix, *rule);
                    }
                }
            }

            for (rules, is_prefix) in [(&block.grants, false), (&block.grant_prefixes, true)] {
                for (label, rule) in rules.iter() {
                    if let Some((namespace, name)) = split(label) {
                        placed.within(&namespace).set_grant(&name, is_prefix, *rule);
                    }
                }
            }
        }
        placed
    }

    /// The rules also keep their place, because a service of `default` may have such a name.
    pub(super) fn place_full_names(&mut self) {
        let placed = self.of_full_names();
        self.merge(&placed);
    }

    /// Whether there is such a block.
    pub(super) fn has_namespaces(&self) -> bool {
        !self.namespaces.is_empty() || !self.namespace_prefixes.is_empty()
    }

    /// The rules for the services of one namespace, to add some.
    pub(super) fn within(&mut self, namespace: &str) -> &mut Self {
        if namespace == DEFAULT { self } else { self.namespaces.entry(namespace.to_owned()).or_default() }
    }

    /// The blocks for the services of a namespace, the most specific one first.
    pub(super) fn blocks<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Self> {
        let own = if namespace == DEFAULT { Some(self) } else { self.namespaces.get(namespace) };
        let wider = self.namespace_prefixes.iter().rev().filter(move |(prefix, _)| namespace.starts_with(*prefix));
        own.into_iter().chain(wider.map(|(_, rules)| rules))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::acl::AccessLevel::Write;
    use crate::acl::{Authorizer, Fallback, Permission, management};

    #[test]
    fn rules_cover_only_their_namespaces() {
        let all = r#"service_prefix "" { policy = "write" intentions = "write" }"#;
        let closed = r#"service_prefix "" { policy = "deny" }"#;
        let services = ["web", "a/web", "b/web"].map(|name| Permission::Named(Service, name.into(), Write));
        let intentions = ["*", "a/*", "*/*"].map(|name| Permission::Intention(name.into(), Write));
        let needs = [&services[..], &intentions, &[Permission::LiteralService("a/web".into(), Write)]].concat();
        for (text, fallback, expected) in [
            (all.to_owned(), Fallback::Deny, [1, 0, 0, 1, 0, 0, 1]),
            (all.replace("\"\"", "\"a/\""), Fallback::Deny, [0, 1, 0, 0, 1, 0, 1]),
            (
                format!(r#"namespace_prefix "" {{ {all} }} service "b/web" {{ policy = "deny" }}"#),
                Fallback::Deny,
                [1, 1, 0, 0, 1, 0, 1],
            ),
            (format!(r#"{all} service "default/web" {{ policy = "deny" }}"#), Fallback::Deny, [0, 0, 0, 0, 0, 0, 1]),
            (
                r#"namespace "a" { service "a/web" { policy = "write" } service "b/web" { policy = "write" } }"#
                    .to_owned(),
                Fallback::Deny,
                [0, 1, 0, 0, 0, 0, 0],
            ),
            (format!(r#"namespace "a" {{ {all} }}"#), Fallback::Deny, [0, 1, 0, 0, 1, 0, 0]),
            (
                format!(r#"namespace_prefix "" {{ {all} }} namespace "b" {{ {closed} }}"#),
                Fallback::Deny,
                [1, 1, 0, 1, 1, 0, 1],
            ),
            (closed.to_owned(), Fallback::Allow, [0; 7]),
            (management().to_string(), Fallback::Deny, [1; 7]),
        ] {
            let authorizer = Authorizer::new(Rules::parse(&text).unwrap(), fallback);
            assert_eq!(Vec::from_iter(needs.iter().map(|need| u8::from(authorizer.allows(need)))), expected, "{text}");
        }
        let team = format!(r#"namespace "a" {{ {all} }}"#);
        for (more, is_allowed) in [
            ("", true),
            (r#"grant "a/web" { policy = "deny" }"#, false),
            (r#"grant_prefix "" { policy = "deny" }"#, false),
        ] {
            let authorizer = Authorizer::new(Rules::parse(&format!("{team} {more}")).unwrap(), Fallback::Deny);
            assert_eq!(
                authorizer.allows(&Permission::Grant("a/web".into(), Write, Default::default())),
                is_allowed,
                "{more}"
            );
        }
        for wider in [r#"acl = "write""#, r#"key_prefix "" { policy = "write" }"#] {
            assert!(Rules::parse(&format!(r#"namespace "a" {{ {wider} }}"#)).is_err());
        }
    }
}
