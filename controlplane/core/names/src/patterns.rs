//! Regular expressions in RE2's syntax for SPIFFE IDs, with which proxies recognize their callers.

use std::collections::BTreeMap;

use crate::namespace;
use crate::spiffe::{Domains, SCHEME, escape};

/// Two groups that together are [`without_datacenter`](crate::spiffe::without_datacenter) of an ID.
pub const AROUND_DATACENTER: &str = "^(.*?/dc/)[^/]*(/svc/.*)$";

const SEGMENT: &str = "[^/]+";

/// The IDs of a service in any datacenter, or those of all services that a wildcard stands for.
#[must_use]
pub fn service<'a>(name: &str, domains: impl Into<Domains<'a>>) -> String {
    let segment = |text: &str| if text == "*" { SEGMENT.to_owned() } else { literal(&escape(text).to_string()) };
    let (namespace, local) = namespace::split(name);
    id(&path(&segment(namespace), &segment(local)), domains.into())
}

/// The IDs of the services of a wildcard except `others`, which may be narrower wildcards. If the names in `others` are too
/// long, it matches them too.
#[must_use]
pub fn services_but<'a>(wildcard: &str, others: &[impl AsRef<str>], domains: impl Into<Domains<'a>>) -> String {
    let mut excluded = BTreeMap::<&str, Vec<String>>::new();
    for (namespace, local) in others.iter().map(|name| namespace::split(name.as_ref())) {
        excluded.entry(namespace).or_default().push(escape(local).to_string());
    }

    let mut lengths: Vec<usize> = excluded.values().flatten().map(String::len).collect();
    if wildcard == namespace::ALL {
        lengths.extend(excluded.keys().map(|name| name.len()));
    }
    if lengths.iter().any(|length| *length > 256) || lengths.iter().sum::<usize>() > 16_384 {
        return service(wildcard, domains);
    }

    let within =
        |namespace: &str| path(namespace, &name_but(excluded.get(namespace).into_iter().flatten().map(String::as_str)));
    if wildcard != namespace::ALL {
        return id(&within(namespace::split(wildcard).0), domains.into());
    }

    let any = escape("*").to_string();
    let partly = excluded.iter().filter(|(_, names)| !names.contains(&any)).map(|(namespace, _)| within(namespace));
    let ways = Vec::from_iter(partly.chain([path(&name_but(excluded.keys().copied()), SEGMENT)]));
    id(&format!("(?:{})", ways.join("|")), domains.into())
}

fn path(namespace: &str, service: &str) -> String {
    format!("{namespace}/dc/{SEGMENT}/svc/{service}")
}

fn id(path: &str, domains: Domains<'_>) -> String {
    let domain = match domains.alias {
        Some(_) => format!("(?:{})", Vec::from_iter(domains.iter().map(literal)).join("|")),
        None => literal(domains.current),
    };
    format!("^{SCHEME}{domain}/ns/{path}$")
}

/// No name is empty, so the regular expression must exclude the empty path segment too.
fn name_but<'a>(names: impl Iterator<Item = &'a str>) -> String {
    segment_but(names.chain([""]).map(str::as_bytes).collect())
}

/// A regular expression for every path segment except `words`. The expression branches on each byte, because RE2 has no
/// negative lookahead.
fn segment_but(words: Vec<&[u8]>) -> String {
    let mut by_first = BTreeMap::<u8, Vec<&[u8]>>::new();
    for (first, rest) in words.iter().filter_map(|word| word.split_first()) {
        by_first.entry(*first).or_default().push(rest);
    }

    // A segment either starts unlike all words, or starts like some and differs later.
    let first_bytes: String = by_first.keys().map(|byte| format!("\\x{byte:02x}")).collect();
    let mut branches = vec![format!("[^/{first_bytes}][^/]*")];
    for (first, rests) in by_first {
        branches.push(format!("\\x{first:02x}{}", segment_but(rests)));
    }

    // It may also end here, unless a word does.
    if !words.iter().any(|word| word.is_empty()) {
        branches.push(String::new());
    }
    format!("(?:{})", branches.join("|"))
}

/// A regular expression that matches no SPIFFE ID and no path.
#[must_use]
pub fn nothing() -> String {
    "^$".to_owned()
}

/// Escapes a text for use in a regular expression.
#[must_use]
pub fn literal(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    for char in text.chars() {
        if char.is_ascii() && !char.is_ascii_alphanumeric() && !matches!(char, '/' | ':' | '-' | '_' | '%' | ' ' | ',')
        {
            out.push('\\');
        }
        out.push(char);
    }
    out
}

/// Matches the server names with which proxies call a sidecar, and no name that DNS gives to an application.
pub const MESH_SERVER_NAME: &str = r".*\.(internal|external)\.[^.]+\.consul";
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use regex::Regex;

    use super::*;
    use crate::spiffe::{service_id, without_datacenter};

    const DOMAIN: &str = "30976b10-1e07-f80a-d0c2-d985611970e8.consul";

    #[test]
    fn a_name_in_a_pattern_matches_itself_only() {
        let id = |name: &str| service_id(name, "dc1", DOMAIN);
        for (name, others) in [
            ("a.b", ["axb", "a-b", "a.b.c"]),
            ("a+", ["aa", "a", "aaa"]),
            ("a*", ["a", "aa", ""]),
            ("web", ["web2", "xweb", "we"]),
        ] {
            let pattern = Regex::new(&service(name, DOMAIN)).unwrap();
            assert!(pattern.is_match(&id(name)), "{name}");
            for other in others {
                assert!(!pattern.is_match(&id(other)), "{name} {other}");
            }
        }
        let any = Regex::new(&service("*", DOMAIN)).unwrap();
        assert!(any.is_match(&id("web")));
        assert!(!any.is_match(&id("web").replace(".consul", "xconsul")));
        assert!(!any.is_match(&format!("spiffe://{DOMAIN}/agent/client/dc/dc1/id/n1")));
        assert!(!any.is_match(&format!("{}/x", id("web"))));
    }

    #[test]
    fn a_wildcard_excludes_names_only_up_to_a_length() {
        let at_limit = vec!["a".repeat(256); 64];
        let beyond_limit = [at_limit.as_slice(), &["b".to_owned()]].concat();

        for (wildcard, others, is_excluding) in [
            ("*", at_limit.as_slice(), true),
            ("*", &beyond_limit, false),
            ("*", &["a".repeat(257)], false),
            // The names of the namespaces count too.
            ("*/*", &at_limit, false),
            ("*/*", &at_limit[1..], true),
        ] {
            let pattern = services_but(wildcard, others, DOMAIN);
            assert_eq!(pattern != service(wildcard, DOMAIN), is_excluding, "{wildcard} without {}", others.len());
        }
    }

    proptest! {
        #[test]
        fn a_pattern_matches_its_own_id_and_no_other(one in "[a-c.+*()\\[\\]$^|?{}é %-]{1,4}", two in "[a-c.+*()$^|?é -]{1,3}") {
            prop_assume!(one != "*");
            let pattern = Regex::new(&service(&one, DOMAIN)).unwrap();
            prop_assert!(pattern.is_match(&service_id(&one, "dc 1", DOMAIN)));
            let other = service_id(&two, "dc1", DOMAIN);
            prop_assert_eq!(pattern.is_match(&other), one == two);
            let but = Regex::new(&services_but("*", &[one.as_str(), "ab"], DOMAIN)).unwrap();
            prop_assert_eq!(but.is_match(&other), one != two && two != "ab");
            let in_any = service_id(&two, "", DOMAIN);
            prop_assert_eq!(Regex::new(AROUND_DATACENTER).unwrap().replace(&other, "$1$2"), in_any.as_str());
            prop_assert_eq!(without_datacenter(&other), in_any);
        }
    }
}
