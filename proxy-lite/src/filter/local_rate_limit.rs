//! Rate limits for requests, with the semantics of Envoy's filter `local_ratelimit`: a request needs a token from each
//! bucket that applies to it. All worker threads share the buckets.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use weft_names::spiffe::without_datacenter;
use weft_proto::envoy::extension::rate_limit::LocalRateLimitDescriptor;
use weft_proto::envoy::extension::rate_limit_expression::{Descriptor, descriptor::ExprSpecifier};
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::filter::network::local_ratelimit::LocalRateLimit as NetworkRateLimit;
use weft_proto::envoy::kind::TokenBucket;
use weft_proto::envoy::route::RateLimit;
use weft_proto::envoy::route::rate_limit::action::ActionSpecifier;

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration, unpack};
use crate::matcher::{Fraction, HeaderMatcher, RequestAttributes};

/// The only expression that is supported: the SPIFFE ID of the client.
const CALLER: &str = "connection.uri_san_peer_certificate";

/// The default number of buckets for the values of one key, as in Envoy.
const BUCKETS_MAX: u32 = 20;

#[derive(Debug)]
pub(crate) struct RateLimits {
    limits: Vec<Limit>,
    /// The bucket for requests to which no limit applies.
    default: Bucket,
    /// The default bucket also applies to all other requests.
    is_default_for_all: bool,
    /// The lines of headers in the reply to a refused request.
    pub(crate) reply_headers: Vec<u8>,
}

/// The buckets for the values that one part of a request can have.
#[derive(Debug)]
struct Limit {
    part: Part,
    /// The buckets for single values.
    named: Vec<(Vec<u8>, Bucket)>,
    /// The buckets for all other values: each one gets its own.
    each: Option<Each>,
}

/// The part of a request that selects the bucket.
#[derive(Debug)]
enum Part {
    /// The value is always this one.
    Constant(String),
    /// The value is the text if the request fulfils all conditions.
    Match {
        text: String,
        headers: Vec<HeaderMatcher>,
        is_expected: bool,
    },
    Header(String),
    /// The SPIFFE ID of the client. Unlike in Envoy, its datacenter is ignored.
    Caller,
}

#[derive(Debug)]
struct Each {
    rate: Rate,
    max: usize,
    /// The buckets by a hash of their value: values can be long.
    buckets: Mutex<HashMap<u64, Bucket>>,
    hasher: RandomState,
}

/// How fast a bucket is filled.
#[derive(Clone, Copy, Debug)]
struct Rate {
    /// The time until the bucket gets the next token, in nanoseconds.
    every: u64,
    /// The time until an empty bucket is full, in nanoseconds.
    full: u64,
}

/// A bucket that gets tokens evenly over time.
#[derive(Debug)]
struct Bucket {
    rate: Rate,
    /// The tokens in the bucket are those that it got since this time. Times are in nanoseconds since an arbitrary one.
    empty_at: AtomicU64,
}

/// The limit for the new connections of a TCP listener.
#[derive(Debug)]
pub(crate) struct ConnectionRate(Bucket);

impl ConnectionRate {
    pub(crate) fn read(wire: &NetworkRateLimit) -> Result<Self, Fault> {
        refuse!(wire, runtime_enabled, share_key);
        Bucket::read(wire.token_bucket.as_ref()).map(Self)
    }

    /// Takes a token. `false`: the bucket is empty. `now` is the time since an arbitrary one.
    pub(crate) fn admit(&self, now: Duration) -> bool {
        self.0.take(bucket_time(now))
    }
}

/// The time in the nanoseconds that buckets count. They are full at the time 0.
fn bucket_time(now: Duration) -> u64 {
    u64::try_from(now.as_nanos()).unwrap_or(u64::MAX / 2).saturating_add(u64::MAX / 2)
}

impl RateLimits {
    /// Converts Envoy's HTTP filter `local_ratelimit`. Returns `None` if the filter is switched off.
    pub(crate) fn read(wire: &LocalRateLimit) -> Result<Option<Self>, Fault> {
        refuse!(wire, status, request_headers_to_add_when_not_enforced, local_rate_limit_per_downstream_connection);
        refuse!(wire, local_cluster_rate_limit, enable_x_ratelimit_headers, rate_limited_as_resource_exhausted);
        refuse!(wire, enable_retry_after_header);

        // Envoy can apply the filter to a share of the requests. This proxy supports only all or none.
        for share in [&wire.filter_enabled, &wire.filter_enforced] {
            let share = share.as_ref().map(Fraction::read_default).transpose()?;
            match share {
                Some(share) if share.is_whole() => {}
                Some(share) if share.is_empty() => return Ok(None),
                _ => return Err("filter_enabled and filter_enforced have to be 0 % or 100 %".to_owned()),
            }
        }

        let mut limits = Vec::new();
        for limit in &wire.rate_limits {
            limits.push(Limit::read(limit, &wire.descriptors, buckets_max(wire))?);
        }

        Ok(Some(Self {
            limits,
            default: Bucket::read(wire.token_bucket.as_ref())?,
            is_default_for_all: wire.always_consume_default_token_bucket.is_none_or(|always| always.value),
            reply_headers: reply_headers(wire)?,
        }))
    }

    /// Takes a token from each bucket that applies to the request. `false`: one of them is empty. `caller` is the SPIFFE
    /// ID of the client, and `now` the time since an arbitrary one.
    pub(crate) fn admit(&self, request: &dyn RequestAttributes, caller: Option<&str>, now: Duration) -> bool {
        let now = bucket_time(now);
        let mut applies = false;
        for limit in &self.limits {
            let Some(value) = limit.part.value(request, caller) else { continue };
            match limit.take(&value, now) {
                Some(true) => applies = true,
                Some(false) => return false,
                None => {}
            }
        }
        (applies && !self.is_default_for_all) || self.default.take(now)
    }
}

fn reply_headers(wire: &LocalRateLimit) -> Result<Vec<u8>, Fault> {
    let mut lines = Vec::new();
    for header in wire.response_headers_to_add.iter().filter_map(|header| header.header.as_ref()) {
        if header.value.contains(['%', '\r', '\n']) {
            return Err(format!("the header {} has no constant value", header.key));
        }
        lines.extend_from_slice(format!("{}: {}\r\n", header.key, header.value).as_bytes());
    }
    Ok(lines)
}

fn buckets_max(wire: &LocalRateLimit) -> usize {
    wire.max_dynamic_descriptors.map_or(BUCKETS_MAX, |max| max.value).max(1) as usize
}

/// The limits for each client of a gateway, by the key with which routes name them.
#[derive(Debug)]
pub(crate) struct ClientLimits {
    by_key: HashMap<String, Each>,
    /// The lines of headers in the reply to a refused request.
    pub(crate) reply_headers: Vec<u8>,
}

impl ClientLimits {
    pub(crate) fn read(wire: &LocalRateLimit) -> Result<Self, Fault> {
        let mut by_key = HashMap::new();
        for descriptor in &wire.descriptors {
            let [key, _address] = descriptor.entries.as_slice() else {
                return Err("expected a key and an address for each descriptor".to_owned());
            };
            let rate = Bucket::read(descriptor.token_bucket.as_ref())?.rate;
            by_key.insert(key.value.clone(), Each::new(rate, buckets_max(wire)));
        }
        Ok(Self { by_key, reply_headers: reply_headers(wire)? })
    }

    /// Takes a token from the bucket of a client. `false`: it is empty. The addresses of an IPv6 network share a bucket.
    pub(crate) fn admit(&self, key: &str, client: Option<IpAddr>, now: Duration) -> bool {
        let network = match client.map(|address| address.to_canonical()) {
            Some(IpAddr::V4(address)) => address.octets().to_vec(),
            Some(IpAddr::V6(address)) => address.octets()[..8].to_vec(),
            None => Vec::new(),
        };
        self.by_key.get(key).is_none_or(|each| each.take(&network, bucket_time(now)))
    }
}

impl Limit {
    /// Reads one rate limit: the part of a request that it looks at, and the buckets of the `descriptors` with its key.
    /// A descriptor without a value gives every other value its own bucket, up to `max` of them.
    fn read(wire: &RateLimit, descriptors: &[LocalRateLimitDescriptor], max: usize) -> Result<Self, Fault> {
        refuse!(wire, disable_key, limit, hits_addend);
        let [action] = wire.actions.as_slice() else {
            return Err("expected one action for each rate limit".to_owned());
        };
        let (key, part) = Part::read(action.action_specifier.as_ref())?;

        let mut named = Vec::new();
        let mut each = None;
        for descriptor in descriptors {
            refuse!(descriptor, shadow_mode);
            let [entry] = descriptor.entries.as_slice() else {
                return Err("expected one entry for each descriptor".to_owned());
            };
            let bucket = Bucket::read(descriptor.token_bucket.as_ref())?;
            if entry.key != key {
                continue;
            }

            match entry.value.as_str() {
                "" => each = Some(Each::new(bucket.rate, max)),
                value if matches!(part, Part::Caller) => named.push((without_datacenter(value).into_bytes(), bucket)),
                value => named.push((value.into(), bucket)),
            }
        }
        Ok(Self { part, named, each })
    }

    /// Takes a token from the bucket for this value; `None`: there is no bucket.
    fn take(&self, value: &[u8], now: u64) -> Option<bool> {
        if let Some((_, bucket)) = self.named.iter().find(|(known, _)| known == value) {
            return Some(bucket.take(now));
        }
        self.each.as_ref().map(|each| each.take(value, now))
    }
}

impl Part {
    /// Reads the part of a request that an action describes, and the key of its buckets.
    fn read(wire: Option<&ActionSpecifier>) -> Result<(String, Self), Fault> {
        let key_or = |key: &str, default: &str| if key.is_empty() { default.to_owned() } else { key.to_owned() };

        match wire {
            Some(ActionSpecifier::GenericKey(wire)) => {
                refuse!(wire, default_value);
                Ok((key_or(&wire.descriptor_key, "generic_key"), Self::Constant(wire.descriptor_value.clone())))
            }
            Some(ActionSpecifier::HeaderValueMatch(wire)) => {
                refuse!(wire, default_value);
                let headers = wire.headers.iter().map(HeaderMatcher::read).collect::<Result<_, _>>()?;
                let is_expected = wire.expect_match.is_none_or(|wanted| wanted.value);
                let part = Self::Match { text: wire.descriptor_value.clone(), headers, is_expected };
                Ok((key_or(&wire.descriptor_key, "header_match"), part))
            }
            Some(ActionSpecifier::RequestHeaders(wire)) => {
                Ok((wire.descriptor_key.clone(), Self::Header(wire.header_name.to_ascii_lowercase())))
            }
            // A CEL expression. Only the one for the caller's identity is understood.
            Some(ActionSpecifier::Extension(wire)) => {
                let expression: Descriptor =
                    unpack(wire.typed_config.as_ref().ok_or("an action has no typed_config")?)?;
                match expression.expr_specifier {
                    Some(ExprSpecifier::Text(text)) if text == CALLER => Ok((expression.descriptor_key, Self::Caller)),
                    _ => Err(format!("the only supported expression is {CALLER}")),
                }
            }
            _ => Err("a type of rate limit action is not supported".to_owned()),
        }
    }

    /// The value of this part; `None`: the request does not have it.
    fn value<'a>(&'a self, request: &'a dyn RequestAttributes, caller: Option<&'a str>) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Constant(text) => Some(text.as_bytes().into()),
            Self::Match { text, headers, is_expected } => {
                let holds = headers.iter().all(|header| header.holds(request));
                (holds == *is_expected).then(|| text.as_bytes().into())
            }
            // As in Envoy, only the first of several values counts.
            Self::Header(name) => {
                let mut first = None;
                request.each_value(name, &mut |value| {
                    first.get_or_insert_with(|| value.to_vec());
                });
                first.map(Cow::Owned)
            }
            Self::Caller => caller.map(|caller| without_datacenter(caller).into_bytes().into()),
        }
    }
}

impl Each {
    fn new(rate: Rate, max: usize) -> Self {
        Self { rate, max, buckets: Mutex::default(), hasher: RandomState::new() }
    }

    fn take(&self, value: &[u8], now: u64) -> bool {
        let value = self.hasher.hash_one(value);
        let mut buckets = self.buckets.lock();
        if let Some(bucket) = buckets.get(&value) {
            return bucket.take(now);
        }

        if buckets.len() >= self.max {
            // A full bucket is the same as a new one.
            buckets.retain(|_, bucket| !bucket.is_full(now));
        }
        if buckets.len() >= self.max {
            // Forget the fuller half: new buckets instead of these allow the fewest requests more.
            let mut times: Vec<_> = buckets.values().map(|bucket| bucket.empty_at.load(Ordering::Relaxed)).collect();
            let mut left = (times.len() / 2).max(1);
            let middle = *times.select_nth_unstable(left - 1).1;
            buckets.retain(|_, bucket| {
                let is_forgotten = left > 0 && bucket.empty_at.load(Ordering::Relaxed) <= middle;
                left -= usize::from(is_forgotten);
                !is_forgotten
            });
        }
        buckets.entry(value).or_insert_with(|| Bucket::new(self.rate)).take(now)
    }
}

impl Bucket {
    fn read(wire: Option<&TokenBucket>) -> Result<Self, Fault> {
        let wire = wire.ok_or("a rate limit has no token_bucket")?;
        let interval = wire.fill_interval.map(duration).filter(|time| !time.is_zero());
        let interval = interval.ok_or("a token_bucket has no fill_interval")?.as_nanos();
        let tokens = u128::from(wire.tokens_per_fill.map_or(1, |tokens| tokens.value).max(1));
        let time = |tokens_now: u128| u64::try_from(interval * tokens_now / tokens).unwrap_or(u64::MAX / 4);
        Ok(Self::new(Rate { every: time(1), full: time(wire.max_tokens.into()) }))
    }

    const fn new(rate: Rate) -> Self {
        Self { rate, empty_at: AtomicU64::new(0) }
    }

    fn take(&self, now: u64) -> bool {
        let taken = |empty_at: u64| {
            let next = empty_at.max(now.saturating_sub(self.rate.full)) + self.rate.every;
            (next <= now).then_some(next)
        };
        self.empty_at.try_update(Ordering::Relaxed, Ordering::Relaxed, taken).is_ok()
    }

    fn is_full(&self, now: u64) -> bool {
        self.empty_at.load(Ordering::Relaxed) <= now.saturating_sub(self.rate.full)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use weft_proto::message;

    fn rate(per_second: u32, burst: u32) -> Rate {
        let fill_interval = Some(message!(weft_proto::google::protobuf::Duration { seconds: 1, nanos: 0 }));
        let tokens_per_fill = Some(message!(weft_proto::google::protobuf::UInt32Value { value: per_second }));
        Bucket::read(Some(&message!(TokenBucket { max_tokens: burst, tokens_per_fill, fill_interval }))).unwrap().rate
    }

    #[test]
    fn a_bucket_allows_its_burst_and_then_its_rate() {
        const START: u64 = u64::MAX / 2;
        let bucket = Bucket::new(rate(10, 20));
        let take = |milliseconds: u64, tries| {
            (0..tries).map(|_| usize::from(bucket.take(START + milliseconds * 1_000_000))).sum::<usize>()
        };
        assert_eq!(take(0, 100), 20);
        assert_eq!([take(99, 5), take(100, 5), take(350, 5)], [0, 1, 2]);
        assert_eq!(take(1_000_000, 100), 20);
    }

    #[test]
    fn each_value_has_a_bucket_of_its_own() {
        const START: u64 = u64::MAX / 2;
        let each = Each { rate: rate(1, 2), max: 100, buckets: Mutex::default(), hasher: RandomState::new() };
        let take = |value: usize, now| each.take(&value.to_be_bytes(), now);
        for _ in 0..2 {
            assert!((0..50).all(|value| take(value, START)));
        }
        assert!(!(0..50).any(|value| take(value, START)));
        // More values than buckets do not lift the limit of a value that is used again and again.
        let allowed = (100..10_000).filter(|value| {
            assert!(take(*value, START));
            take(7, START)
        });
        assert_eq!(allowed.count(), 0);
        assert!(each.buckets.lock().len() <= 100);
    }

    #[test]
    fn only_half_of_equally_empty_buckets_are_forgotten() {
        let each = Each { rate: rate(1, 1), max: 6, buckets: Mutex::default(), hasher: RandomState::new() };
        let sizes = [0, 1, 2, 3, 4, 5, 6].map(|value| {
            assert!(each.take(&[value], bucket_time(Duration::ZERO)));
            each.buckets.lock().len()
        });
        assert_eq!(sizes, [1, 2, 3, 4, 5, 6, 4]);
    }
}
