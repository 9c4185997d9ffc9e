//! The hash policies of a route: which requests belong together, and go to the same cluster or endpoint.

use std::fmt::Write as _;
use std::net::IpAddr;

use twox_hash::XxHash64;
use weft_names::CONSTANT_HASH_HEADER;
use weft_proto::envoy::route::route_action::HashPolicy as Wire;
use weft_proto::envoy::route::route_action::hash_policy::{Cookie as WireCookie, PolicySpecifier};

use super::rewrite::{encoded, visible};
use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration};
use crate::matcher::{RequestAttributes, cookie, query_parameter};

#[derive(Clone, Debug)]
pub(crate) struct HashPolicy {
    hashed: Hashed,
    /// If this policy or one before it has a value, the next ones are ignored.
    is_terminal: bool,
}

/// The part of a request that is hashed.
#[derive(Clone, Debug)]
enum Hashed {
    Header(String),
    Cookie(Cookie),
    SourceIp,
    /// The same hash for all requests.
    Constant(u64),
    QueryParameter(String),
}

#[derive(Clone, Debug)]
struct Cookie {
    name: String,
    /// What follows the value when the proxy sets the cookie; `None`: the proxy only reads it.
    attributes: Option<String>,
}

/// The hash of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestHash {
    /// `None`: the request has none of the hashed parts.
    pub(crate) hash: Option<u64>,
    /// The values of `set-cookie` in the response. The next requests of the client then have the same hash.
    pub(crate) cookies: Vec<String>,
}

impl HashPolicy {
    pub(super) fn read(wire: &Wire) -> Result<Self, Fault> {
        let hashed = match &wire.policy_specifier {
            Some(PolicySpecifier::Header(header)) => {
                refuse!(header, regex_rewrite);
                let name = header.header_name.to_ascii_lowercase();
                name.strip_prefix(CONSTANT_HASH_HEADER).map(digest).map_or(Hashed::Header(name), Hashed::Constant)
            }
            Some(PolicySpecifier::Cookie(cookie)) => Hashed::Cookie(Cookie::read(cookie)),
            Some(PolicySpecifier::ConnectionProperties(properties)) if properties.source_ip => Hashed::SourceIp,
            Some(PolicySpecifier::QueryParameter(parameter)) => Hashed::QueryParameter(parameter.name.clone()),
            Some(_) | None => {
                return Err("a type of hash_policy is not supported".to_owned());
            }
        };
        Ok(Self { hashed, is_terminal: wire.terminal })
    }

    /// Combines the hashes of the parts of a request that the policies name, skipping parts that it lacks. `source` is
    /// the client's address, and `new_value` makes the value of a cookie that the client does not have yet.
    pub(crate) fn hash(
        policies: &[Self],
        request: &dyn RequestAttributes,
        source: Option<IpAddr>,
        new_value: impl Fn() -> u64,
    ) -> RequestHash {
        let mut combined = None;
        let mut cookies = Vec::new();
        for policy in policies {
            let hash = match &policy.hashed {
                Hashed::Header(name) => hash_of_header(request, name),
                Hashed::QueryParameter(name) => query_parameter(request, name).map(digest),
                Hashed::Constant(hash) => Some(*hash),
                Hashed::SourceIp => source.map(hash_of_source),
                Hashed::Cookie(cookie) => cookie.hash(request, &new_value, &mut cookies),
            };

            // As in Envoy, the rotation keeps two equal hashes from cancelling each other.
            if let Some(hash) = hash {
                combined = Some(combined.unwrap_or(0_u64).rotate_left(1) ^ hash);
            }
            if policy.is_terminal && combined.is_some() {
                break;
            }
        }
        RequestHash { hash: combined, cookies }
    }
}

/// Envoy's hash of a value.
fn digest(value: impl AsRef<[u8]>) -> u64 {
    XxHash64::oneshot(0, value.as_ref())
}

/// Hashes all values of a header, regardless of their order. Each hash is the seed of the next one.
fn hash_of_header(request: &dyn RequestAttributes, name: &str) -> Option<u64> {
    let mut values = Vec::new();
    request.each_value(name, &mut |value| values.push(value.to_vec()));
    values.sort_unstable();
    values.iter().fold(None, |seed, value| Some(XxHash64::oneshot(seed.unwrap_or(0), value)))
}

pub(crate) fn hash_of_source(source: IpAddr) -> u64 {
    digest(source.to_canonical().to_string())
}

impl Cookie {
    /// Hashes this cookie. If the request lacks it and the proxy may set it, a new one is hashed and added to `to_set`.
    fn hash(
        &self,
        request: &dyn RequestAttributes,
        new_value: impl Fn() -> u64,
        to_set: &mut Vec<String>,
    ) -> Option<u64> {
        if let Some(value) = cookie(request, &self.name)
            && !value.is_empty()
        {
            return Some(digest(value));
        }

        let attributes = self.attributes.as_ref()?;
        let value = format!("{:016x}", new_value());
        to_set.push(format!("{}=\"{value}\"{attributes}", self.name));
        Some(digest(value))
    }

    fn read(wire: &WireCookie) -> Self {
        let mut attributes = String::new();
        // Writing to a string cannot fail.
        if let Some(seconds) = wire.ttl.map(|ttl| duration(ttl).as_secs()).filter(|seconds| *seconds > 0) {
            let _ = write!(attributes, "; Max-Age={seconds}");
        }

        let path = encoded(&wire.path);
        let path_attribute = Some(("Path", path.as_str())).filter(|(_, path)| !path.is_empty());
        let others = wire.attributes.iter().map(|attribute| (attribute.name.as_str(), attribute.value.as_str()));
        for (name, value) in path_attribute.into_iter().chain(others) {
            let both = visible("a cookie attribute", name).zip(visible("a cookie attribute", value));
            let Some((name, value)) = both else { continue };
            let _ = write!(attributes, "; {name}{}{value}", if value.is_empty() { "" } else { "=" });
        }
        attributes.push_str("; HttpOnly");

        // The proxy can read a cookie with an invalid name, but not set it.
        let is_set = wire.ttl.is_some() && visible("the lifetime of a cookie", &wire.name).is_some();
        Self { name: wire.name.clone(), attributes: is_set.then_some(attributes) }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::borrow::Cow;
    use weft_proto::message;

    use weft_proto::envoy::route::route_action::hash_policy::{
        ConnectionProperties, CookieAttribute, Header, QueryParameter,
    };
    use weft_proto::google::protobuf::Duration;

    use super::*;

    struct Get(Option<&'static str>, Option<&'static str>);

    impl RequestAttributes for Get {
        fn path(&self) -> &[u8] {
            b"/"
        }

        fn header(&self, name: &str) -> Option<Cow<'_, [u8]>> {
            let value = match name {
                "x-user" => self.0,
                "cookie" => self.1,
                _ => Some("/?q=1"),
            };
            value.map(|value| value.as_bytes().into())
        }
    }

    fn read(specifier: PolicySpecifier, terminal: bool) -> HashPolicy {
        HashPolicy::read(&message!(Wire { terminal, policy_specifier: Some(specifier) })).unwrap()
    }

    fn hash(policies: &[HashPolicy], request: &Get) -> RequestHash {
        HashPolicy::hash(policies, request, Some([10, 0, 0, 1].into()), || 0xab)
    }

    fn cookie(ttl: Option<i64>) -> PolicySpecifier {
        let secure = message!(CookieAttribute { name: "Secure".to_owned(), value: String::new() });
        PolicySpecifier::Cookie(message!(WireCookie {
            name: "sid".to_owned(),
            ttl: ttl.map(|seconds| message!(Duration { seconds, nanos: 0 })),
            path: "/p".to_owned(),
            attributes: vec![secure],
        }))
    }

    #[test]
    fn requests_with_the_same_value_have_the_same_hash() {
        let header = PolicySpecifier::Header(message!(Header { header_name: "X-User".to_owned() }));
        let user = |user| Get(user, None);
        let by_header = [read(header.clone(), false)];
        assert_eq!(hash(&by_header, &user(Some("a"))).hash, Some(digest(b"a")));
        assert_eq!(hash(&by_header, &user(None)), RequestHash::default());
        assert_eq!(digest(b"a"), 0xd24e_c4f1_a98c_6e5b, "the hash is xxHash64");

        let source = PolicySpecifier::ConnectionProperties(message!(ConnectionProperties { source_ip: true }));
        let query = PolicySpecifier::QueryParameter(message!(QueryParameter { name: "q".to_owned() }));
        let all = |terminal| [read(header.clone(), terminal), read(source.clone(), false), read(query.clone(), false)];
        let both = |one: &[u8], other: &[u8]| digest(one).rotate_left(1) ^ digest(other);
        assert_eq!(hash(&all(false), &user(None)).hash, Some(both(b"10.0.0.1", b"1")));
        assert_eq!(hash(&all(true), &user(Some("a"))).hash, Some(digest(b"a")));
    }

    #[test]
    fn a_missing_cookie_is_set_if_it_has_a_lifetime() {
        let with = |ttl| [read(cookie(ttl), false)];
        let new = hash(&with(Some(3600)), &Get(None, Some("sid=")));
        assert_eq!(new.cookies, ["sid=\"00000000000000ab\"; Max-Age=3600; Path=/p; Secure; HttpOnly"]);
        assert_eq!(
            hash(&with(Some(0)), &Get(None, None)).cookies,
            ["sid=\"00000000000000ab\"; Path=/p; Secure; HttpOnly"]
        );
        let next = hash(&with(Some(3600)), &Get(None, Some("a=b; sid=\"00000000000000ab\"")));
        assert_eq!(next, RequestHash { hash: new.hash, cookies: Vec::new() });
        assert_eq!(hash(&with(None), &Get(None, None)), RequestHash::default());
    }
}
