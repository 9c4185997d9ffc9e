//! The rate limits of a service, which its sidecars enforce.

use weft_model::ServiceName;
use weft_model::config_entry::{self, RouteRateLimit};
use weft_model::names::WILDCARD;
use weft_model::re2;
use weft_names::patterns;
use weft_state::StateView;

use super::ListenerForm;
use crate::text::{Form, Text};

/// The limits for the requests to one instance. A request needs a token of each limit that applies to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RateLimits(pub Vec<RateLimit>);

/// The rate limit that all instances of a service share; `None`: there is none. Proxies ask their agent about each
/// request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharedLimit(pub Option<String>);

impl SharedLimit {
    /// The name of a service's limit in questions to the agent. It contains a key, so that nobody else can use up the limit.
    pub(super) fn of(view: &StateView<'_>, service: &ServiceName) -> Self {
        Self(view.rate_limit_keys(service).first().map(|key| format!("{service}/{key}")))
    }
}

/// A limit: a bucket that gets new tokens each second.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RateLimit {
    pub limited: Limited,
    pub per_second: u32,
    /// The number of tokens in the full bucket.
    pub burst: u32,
}

/// The requests that take tokens from a bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Limited {
    /// The requests whose path matches `path`, but none of `others`. `None`: all paths.
    Path { path: Option<Text>, others: Vec<Text> },
    /// The requests of this service.
    Caller(ServiceName, CallerKey),
    /// The requests of each service without a limit of its own have a bucket of their own.
    EachCaller(CallerKey),
    /// The requests with each value of the header have a bucket of their own.
    EachValue { header: String },
}

/// What selects the bucket of a caller. As in intentions, a name stands for the service in all datacenters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CallerKey {
    /// The SPIFFE ID. It is enough without other datacenters, and for the built-in proxy, which ignores the datacenter in it.
    SpiffeId,
    /// The SPIFFE ID without its datacenter, which costs Envoy a regular expression for each request.
    WithoutDatacenter,
}

impl CallerKey {
    fn of(view: &StateView<'_>, form: ListenerForm) -> Self {
        if form == ListenerForm::BuiltInProxy || view.datacenters().is_empty() {
            Self::SpiffeId
        } else {
            Self::WithoutDatacenter
        }
    }
}

impl RateLimits {
    /// Converts the `RateLimits` of a config entry into token buckets for paths, callers and header values.
    pub(super) fn of(view: &StateView<'_>, settings: &config_entry::RateLimits, form: ListenerForm) -> Self {
        let mut limits = Vec::new();
        let mut add = |limited, per_second: u32, burst: u32| {
            limits.push(RateLimit { limited, per_second, burst: burst.max(per_second) });
        };

        // A request counts for the first route that matches its path, or else for the limit of the instance.
        if let Some(instance) = &settings.instance_level {
            let mut others = Vec::new();
            for route in &instance.routes {
                let path = path(route);
                let limited = Limited::Path { path: Some(path.clone()), others: others.clone() };
                add(limited, route.requests_per_second, route.requests_max_burst);
                others.push(path);
            }
            if instance.requests_per_second > 0 {
                add(Limited::Path { path: None, others }, instance.requests_per_second, instance.requests_max_burst);
            }
        }

        for caller in &settings.callers {
            let key = CallerKey::of(view, form);
            let limited = match caller.name.as_str() {
                WILDCARD => Limited::EachCaller(key),
                name => Limited::Caller(name.into(), key),
            };
            add(limited, caller.requests_per_second, caller.requests_max_burst);
        }

        for header in &settings.headers {
            let limited = Limited::EachValue { header: header.name.to_ascii_lowercase() };
            add(limited, header.requests_per_second, header.requests_max_burst);
        }
        Self(limits)
    }
}

/// The match of a path. The matched text includes the query.
fn path(route: &RouteRateLimit) -> Text {
    if !route.path_prefix.is_empty() {
        return Text::of(Form::Prefix, &route.path_prefix);
    }
    let pattern = if route.path_exact.is_empty() {
        re2::translate(&route.path_regex).unwrap_or_else(patterns::nothing)
    } else {
        patterns::literal(&route.path_exact)
    };
    Text::regex(format!("(?:{pattern})(?:\\?.*)?"))
}
