//! The phase `record`: the statistics, the access log entry and the span of a request.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::admit::Caller;
use super::exchange::Done;
use super::reply::LocalReply;
use super::spans::Trace;
use crate::access_log::agent::{self, RequestLine, ShadowResult};
use crate::access_log::{Entry, Flags, Headers};
use crate::address::NetAddr;
use crate::clock;
use crate::conn::Conn;
use crate::http1::head::{Head, value};
use crate::http1::request::ForwardedRequest;
use crate::listener::{ActiveListener, Service};
use crate::matcher::RequestAttributes;
use crate::routes::Route;
use crate::stats::{Active, ListenerStats};
use crate::upstream::{PooledConn, Target};

/// The statistics and the access log data of an active request.
pub(super) struct Record {
    live: Arc<ActiveListener>,
    begun: Instant,
    _active: Active<ListenerStats>,
    /// The data for the access log; `None`: the listener has no access log.
    logged: Option<Box<Logged>>,
    trace: Option<Box<Trace>>,
    /// The client that the trusted proxies before a gateway have named.
    pub(super) remote: Option<Box<NetAddr>>,
}

struct Logged {
    started: SystemTime,
    request: Headers,
    route: Option<Arc<Route>>,
    target: Option<Arc<Target>>,
    /// The response flags of injected faults.
    flags: Flags,
    /// `None`: the request is not sent to the agent's tap.
    tapped: Option<RequestLine>,
    /// The rule by which this proxy has refused the request.
    rule: Option<String>,
    shadow: Option<ShadowResult>,
}

/// The result of an HTTP request, for the statistics and the access log.
#[derive(Default)]
pub(super) struct RequestSummary {
    /// The status of the response, if one began.
    pub(super) status: Option<u16>,
    pub(super) flags: Flags,
    pub(super) details: Option<&'static str>,
    /// The last endpoint that was tried for the request, if the access log or the route needs it.
    pub(super) upstream: Option<Box<Upstream>>,
    /// Why the last attempt to connect to an endpoint failed.
    pub(super) upstream_failure: Option<Box<str>>,
    pub(super) attempts: u32,
    /// The length of the body of a local reply.
    reply_bytes: u64,
    pub(super) done: Option<Done>,
}

/// A connection to an endpoint, for the access log and for headers.
pub(super) struct Upstream {
    pub(super) address: NetAddr,
    /// The address of this proxy, if a log format refers to it.
    local: Option<NetAddr>,
    protocol: &'static str,
}

impl RequestSummary {
    pub(super) fn of_reply(reply: &LocalReply) -> Self {
        let mut summary = Self::default();
        summary.set_reply(reply);
        summary
    }

    pub(super) fn without_reply(flags: Flags) -> Self {
        Self { flags, ..Self::default() }
    }

    /// Records a local reply as the result of the request.
    pub(super) const fn set_reply(&mut self, reply: &LocalReply) {
        self.status = Some(reply.status);
        self.flags = reply.flags;
        self.details = Some(reply.details);
        self.reply_bytes = reply.body().len() as u64;
    }

    /// Records the response of an endpoint as the result of the request.
    pub(super) fn done(&mut self, done: Done) {
        self.status = Some(done.status_sent);
        self.details = Some("via_upstream");
        self.done = Some(done);
    }
}

impl Record {
    /// The listener that has received the request.
    pub(super) fn listener(&self) -> &ActiveListener {
        &self.live
    }

    /// Begins to record a request for the statistics and the access log. `request` is `None` if the request could not
    /// be parsed.
    pub(super) fn begin(live: &Arc<ActiveListener>, request: Option<&ForwardedRequest<'_>>) -> Self {
        // While a tap is on, a sample of the requests is logged to the agent, even without an access log.
        let tapped = match request {
            Some(request) if live.logs.has_tap && agent::is_sampled(live.detected_cluster()) => {
                Some(RequestLine::of(request))
            }
            _ => None,
        };
        let logged = (live.logs.is_on() || tapped.is_some()).then(|| {
            let value = |name: &str| RequestAttributes::header(request?, name);
            let request = live.logs.request_headers(value);
            Box::new(Logged {
                started: SystemTime::now(),
                request,
                route: None,
                target: None,
                flags: Flags::NONE,
                tapped,
                rule: None,
                shadow: None,
            })
        });

        let trace = match (&live.service, request) {
            (Service::Http(http), Some(request)) => Trace::begin(http, request),
            (Service::Http(_) | Service::Tcp(_), _) => None,
        };
        Self { live: Arc::clone(live), begun: clock::now(), _active: live.stats.request(), logged, trace, remote: None }
    }

    pub(super) fn set_route(&mut self, route: &Arc<Route>) {
        if let Some(logged) = &mut self.logged {
            logged.route = Some(Arc::clone(route));
        }
    }

    pub(super) fn set_target(&mut self, target: &Arc<Target>) {
        if let Some(logged) = &mut self.logged {
            logged.target = Some(Arc::clone(target));
        }
    }

    pub(super) fn set_rule(&mut self, rule: &str) {
        if let Some(logged) = &mut self.logged {
            logged.rule = Some(rule.to_owned());
        }
    }

    pub(super) fn set_shadow_result(&mut self, prefix: Option<&Arc<str>>, is_allowed: bool) {
        if let Some(logged) = &mut self.logged {
            logged.shadow = prefix.map(|prefix| ShadowResult { prefix: Arc::clone(prefix), is_allowed });
        }
    }

    /// Writes the trace headers into the head for an endpoint of `target`.
    pub(super) fn propagate(&mut self, target: &Target, head: &mut Vec<u8>) {
        if let Some(trace) = &mut self.trace {
            trace.forward(target, head);
        }
    }

    /// Adds a response flag, whatever the result of the request is.
    pub(super) fn add_flag(&mut self, flag: Flags) {
        if let Some(logged) = &mut self.logged {
            logged.flags = logged.flags | flag;
        }
    }

    /// Records the request as it is sent to the endpoint, after its route has changed the head.
    pub(super) fn update_request(&mut self, head: &[u8]) {
        if let Some(logged) = &mut self.logged {
            logged.request = self.live.logs.request_headers(|name| Head(head).header(name));
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        clock::now() - self.begun
    }

    pub(super) const fn is_logged(&self) -> bool {
        self.logged.is_some()
    }

    pub(super) fn upstream(&self, pooled: &PooledConn) -> Upstream {
        let local = if self.live.logs.has_upstream_local { pooled.conn.local_address() } else { None };
        Upstream {
            address: pooled.address().clone(),
            local: local.map(NetAddr::Ip),
            protocol: protocol(pooled.conn.stream().is_some()),
        }
    }

    /// An access log entry with the data of the client's connection.
    pub(super) fn entry<'a>(&'a self, caller: &'a Caller) -> Entry<'a> {
        let started = self.logged.as_ref().map(|logged| logged.started);
        let entry =
            caller.entry(&self.live, started.unwrap_or_else(|| SystemTime::now() - (clock::now() - self.begun)));
        Entry { remote: self.remote.as_deref().or(entry.remote), ..entry }
    }

    /// Finishes the request: updates the listener's statistics, ends the trace span, and writes the access log entry.
    pub(super) fn end(mut self, client: &mut Conn, caller: &Caller, summary: &RequestSummary) {
        let duration = self.elapsed();
        if let Some(status) = summary.status.or(client.interrupted.map(|(status, _)| status)) {
            self.live.stats.answered(status, duration);
        }
        self.live.stats.received(std::mem::take(&mut client.received));
        self.live.stats.sent(std::mem::take(&mut client.sent));

        if let Some(trace) = self.trace.take() {
            trace.end(duration, summary);
        }
        if let Some(logged) = &self.logged {
            self.log(logged, duration, client, caller, summary);
        }
    }

    /// Writes the access log entry of a finished request, and sends it to the agent if the request is tapped.
    fn log(&self, logged: &Logged, duration: Duration, client: &mut Conn, caller: &Caller, summary: &RequestSummary) {
        let logs = &self.live.logs;
        let done = summary.done.as_ref();
        let upstream = summary.upstream.as_ref();

        // Only the headers and trailers that a log format refers to are copied.
        let response = logs.response_headers(|name: &str| response_header(done?, name));
        let trailers = logs.trailers(|name: &str| value(done?.trailers.as_deref()?, name));

        // A response that broke off is logged with its status and the bytes that were forwarded.
        let (partial_status, partial_bytes) = client.interrupted.take().unzip();
        let since_start = |time: Instant| time.saturating_duration_since(self.begun);
        let entry = Entry {
            duration,
            request_duration: done.and_then(|done| done.received).map(since_start),
            request_tx_duration: done.and_then(|done| done.sent).map(since_start),
            response_duration: done.map(|done| since_start(done.begun)),
            bytes_received: done.map_or(0, |done| done.request_bytes),
            bytes_sent: done.map_or(partial_bytes.unwrap_or(summary.reply_bytes), |done| done.answer_bytes),
            protocol: Some(protocol(client.stream().is_some())),
            upstream_protocol: upstream.map(|upstream| upstream.protocol),
            status: summary.status.or(partial_status),
            details: summary.details,
            flags: summary.flags | logged.flags,
            request: Some(&logged.request),
            response: Some(&response),
            trailers: Some(&trailers),
            route: logged.route.as_ref().map(|route| route.name.as_str()),
            cluster: logged.target.as_ref().map(|target| target.cluster.name.as_str()),
            upstream: upstream.map(|upstream| &upstream.address),
            upstream_local: upstream.and_then(|upstream| upstream.local.as_ref()),
            attempts: summary.attempts,
            upstream_failure: summary.upstream_failure.as_deref(),
            ..self.entry(caller)
        };
        logs.write(&entry);

        if let Some(request) = &logged.tapped {
            // The rule that has refused the request is either this proxy's, or named in the endpoint's response.
            let rule_of_endpoint = || str::from_utf8(value(&done?.head, agent::RULE_HEADER)?).ok();
            agent::tapped(&entry, request, logged.rule.as_deref().or_else(rule_of_endpoint), logged.shadow.as_ref());
        }
    }
}

/// The value of a response header for the access log.
fn response_header<'a>(done: &'a Done, name: &str) -> Option<Cow<'a, [u8]>> {
    // Envoy sends the endpoint's response time in this header, so log formats refer to the time by this name.
    if name == "x-envoy-upstream-service-time" {
        return Some(done.waited.as_millis().to_string().into_bytes().into());
    }
    value(&done.head, name).map(Cow::Borrowed)
}

/// The protocol of an HTTP message in Envoy's form. `is_on_stream`: it came on an HTTP/2 stream.
pub(super) const fn protocol(is_on_stream: bool) -> &'static str {
    if is_on_stream { "HTTP/2" } else { "HTTP/1.1" }
}
