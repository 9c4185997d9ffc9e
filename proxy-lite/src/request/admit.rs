//! The phase `admit`: verifies the JWTs of a request, and applies the RBAC rules and the local rate limits. The decision of
//! RBAC about the client is kept for the next requests of its connection.

use std::cell::{LazyCell, OnceCell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use super::failure::Failure;
use super::record::Record;
use super::reply::LocalReply;
use super::route::Incoming;
use super::serve::Next;
use crate::access_log::Entry;
use crate::access_log::agent::{self, RequestLine};
use crate::address::NetAddr;
use crate::clock;
use crate::config::ClientCert;
use crate::conn::{Conn, Ends};
use crate::filter::jwt::InvalidToken;
use crate::filter::{ClientAddresses, RateLimits, Verdict};
use crate::http1::request::{ForwardedRequest, Request, line};
use crate::listener::{ActiveListener, Http, ListenerHandle, Service};
use crate::routes::Random;
use crate::tls::{Peer, TlsSession};

/// The client of an HTTP connection, and the decisions about it.
pub(crate) struct Caller {
    pub(super) peer: Option<Rc<Peer>>,
    /// The remote and the local address of the connection.
    pub(super) ends: Option<Ends>,
    /// The same for the access log.
    pub(super) addresses: Option<(NetAddr, NetAddr)>,
    pub(super) bound_source: Option<IpAddr>,
    /// The same for address lists.
    client_addresses: Option<ClientAddresses>,
    /// The remote IP address as text, for the headers of a gateway.
    source_text: OnceCell<String>,
    pub(super) tls: Option<TlsSession>,
    known: RefCell<CachedDecision>,
}

struct CachedDecision {
    /// The value of the request header `x-forwarded-client-cert`, which describes the client; `None`: the header is not
    /// sent.
    forwarded_cert: Option<Rc<str>>,
    /// The RBAC decision about the client, by the rules of the listener configuration `judged_by`.
    verdict: Verdict,
    /// The decision about the client by the rules that only count their result.
    audited: Verdict,
    /// An idle connection does not keep a former configuration in memory.
    judged_by: Weak<ActiveListener>,
}

impl Caller {
    /// `conn` is the connection of the client, and `peer` its identity.
    pub(crate) fn new(conn: &Conn, peer: Option<Rc<Peer>>) -> Rc<Self> {
        let addresses = conn.ends.map(|(remote, local)| (NetAddr::Ip(remote), NetAddr::Ip(local)));
        let known = CachedDecision {
            forwarded_cert: None,
            verdict: Verdict::Denied,
            audited: Verdict::Denied,
            judged_by: Weak::new(),
        };
        Rc::new(Self {
            peer,
            ends: conn.ends,
            bound_source: conn.bound_source,
            addresses,
            client_addresses: conn.client_addresses(),
            source_text: OnceCell::new(),
            tls: conn.tls().cloned(),
            known: RefCell::new(known),
        })
    }

    /// Checks a request against the listener's address lists, JWT requirements, RBAC rules and local rate limits. The
    /// first check that fails refuses it with a local reply; otherwise the request continues with the phase `route`.
    pub(super) fn admit(&self, live: &Arc<ActiveListener>, http: &Http, request: &Request<'_, '_>) -> Next {
        // What RBAC says about the client's identity is cached until the listener's configuration changes.
        let mut cached = self.known.borrow_mut();
        if cached.judged_by.as_ptr() != Arc::as_ptr(live) {
            *cached = self.evaluate(live, http);
        }

        // Routes and rules see the request as it will be sent to the endpoint, not as it was received.
        let forwarded_cert = cached.forwarded_cert.as_deref();
        let mut sent = ForwardedRequest::new(request, &http.settings, forwarded_cert, self.tls.is_some());
        sent.reserved = http.reserved_headers();
        let source = || self.source().map(|ip| ip.to_canonical().to_string()).unwrap_or_default();
        let forwarded_for = sent.set_remote(|| self.source_text.get_or_init(source));
        let random: Random = LazyCell::new(rand::random::<u64>);
        let route = http.routes.find(&sent, &random);

        let addresses = || self.client_addresses.map(|known| ClientAddresses { forwarded: forwarded_for, ..known });
        let is_listed =
            http.settings.sources.as_ref().is_none_or(|rules| rules.allows_client(addresses(), Some(&sent)));

        // JWTs are verified next, because RBAC rules can match their claims.
        let jwt_requirement = match route.and_then(|route| route.jwt_requirement.as_deref()) {
            _ if !is_listed => None,
            // Until the requirement has arrived, the request has no claims, so the route's rules deny it.
            Some(name) => http.jwt_requirement(name),
            None => http.jwt_authn(),
        };
        let jwt_error = jwt_requirement.and_then(|required| sent.authenticate(required, seconds_since_1970()).err());
        let is_allowed = match &http.routes.rules {
            Some(rules) => rules.allows_request(&cached.verdict, &sent),
            None => cached.verdict == Verdict::Allowed,
        };

        // A request with an invalid JWT does not count in the RBAC statistics.
        let mut record = Record::begin(live, Some(&sent));
        record.remote = forwarded_for.map(|ip| NetAddr::Ip((ip, 0).into()).into());
        if jwt_error.is_none() {
            // Audit rules are Envoy's shadow rules: their result is recorded, but not enforced.
            if let Some(audit) = &http.routes.audit {
                let would_allow = audit.allows_request(&cached.audited, &sent);
                live.stats.audited(would_allow);
                record.set_shadow_result(http.routes.audit_prefix.as_ref(), would_allow);
            }
            if http.settings.has_rbac {
                live.stats.judged(is_allowed);
            }
        }

        let incoming = Incoming { caller: self, http, request, sent: &sent, record, delay: Duration::ZERO };
        if jwt_error == Some(InvalidToken::UNKNOWN_KEY) {
            agent::unknown_key();
        }
        if let Some(InvalidToken { status, text }) = jwt_error {
            return incoming.reply_for(route, Failure::InvalidJwt(status, text).reply());
        }
        // If the listener logs refusals, `refuse` also names the denying rule in the reply and reports it to the agent.
        if !is_allowed {
            return self.refuse(live, incoming);
        }
        // A route can have RBAC rules in addition to those of its virtual host.
        if !is_listed || route.is_some_and(|route| !route.allows(&sent, addresses)) {
            live.stats.judged(false);
            return incoming.reply_for(route, Failure::Denied.reply());
        }
        // Fail closed with 503 while the proxy has rejected the xDS settings of one of the listener's filters.
        if http.has_rejected_filter() {
            return incoming.reply(Failure::RejectedFilter.reply());
        }
        if let Some(key) = route.and_then(|route| route.client_limit.as_deref())
            && let Some(limits) = http.client_limits()
        {
            let is_within = limits.admit(key, forwarded_for.or(self.source()), clock::since_start());
            live.stats.limited(!is_within);
            if !is_within {
                let headers = limits.reply_headers.clone();
                return incoming.reply_for(route, LocalReply { headers, ..Failure::LocalRateLimit.reply() });
            }
        }
        if let Some(limits) = http.rate_limits()
            && !self.is_within(limits, live, &sent)
        {
            let headers = limits.reply_headers.clone();
            return incoming.reply_for(route, LocalReply { headers, ..Failure::LocalRateLimit.reply() });
        }

        incoming.route(route, &random)
    }

    /// Replies to a request that RBAC denies with the name of the rule, and reports it to the agent.
    fn refuse(&self, live: &ActiveListener, mut incoming: Incoming<'_>) -> Next {
        let mut reply = Failure::Denied.reply();
        if live.logs.has_refusals {
            let caller = self.peer.as_ref().map_or("", |peer| &peer.id);
            let named =
                incoming.http.routes.denials.as_ref().and_then(|denials| denials.first_match(caller, incoming.sent));
            let rule = named.unwrap_or(agent::DEFAULT_RULE);
            line(&mut reply.headers, agent::RULE_HEADER, rule.as_bytes());

            let status = Some(reply.status);
            let details = Some(reply.details);
            let entry = Entry { status, details, ..self.entry(live, SystemTime::now()) };
            agent::refused_request(&entry, &RequestLine::of(incoming.sent), rule);
            incoming.record.set_rule(rule);
        }
        incoming.reply(reply)
    }

    /// Whether the rate limits allow another request of the client.
    fn is_within(&self, limits: &RateLimits, live: &ActiveListener, request: &ForwardedRequest<'_>) -> bool {
        let caller = self.peer.as_ref().map(|peer| peer.id.as_str());
        let is_within = limits.admit(request, caller, clock::since_start());
        live.stats.limited(!is_within);
        is_within
    }

    /// The IP address of the client.
    pub(super) fn source(&self) -> Option<IpAddr> {
        match &self.addresses {
            Some((NetAddr::Ip(remote), _)) => Some(remote.ip()),
            _ => None,
        }
    }

    /// An access log entry with the data of the client's connection.
    pub(super) fn entry<'a>(&'a self, live: &'a ActiveListener, started: SystemTime) -> Entry<'a> {
        let (remote, local) = self.addresses.as_ref().map(|(remote, local)| (remote, local)).unzip();
        Entry {
            remote,
            local: local.or(Some(&live.address)),
            peer: self.peer.as_deref(),
            client: self.tls.as_ref().and_then(|tls| tls.client.as_deref()),
            own: live.secured.as_ref().map(|(_, identity)| &identity.own),
            server_name: self.tls.as_ref().and_then(|tls| tls.server_name.as_deref()),
            tls_version: self.tls.as_ref().map(|tls| if tls.is_tls_13 { "TLSv1.3" } else { "TLSv1.2" }),
            ..Entry::begun(started)
        }
    }

    fn verdict(&self, http: &Http) -> Verdict {
        match (&http.routes.rules, &self.peer) {
            (Some(rules), Some(peer)) => rules.of(&peer.id),
            (Some(_), None) => Verdict::Denied,
            (None, _) if http.settings.has_rbac => Verdict::Denied,
            (None, _) => Verdict::Allowed,
        }
    }

    /// Waits until the newest RBAC rules deny every request of the client, or the listener is removed.
    pub(super) async fn until_denied(&self, current: &ListenerHandle) {
        loop {
            let Some(live) = current.get() else { return };
            let Service::Http(http) = &live.service else { return };

            // Look up the next expiry of a rule before the verdict, so that none can pass unnoticed in between.
            let next_expiry = match (&http.routes.rules, &self.peer) {
                (Some(rules), Some(peer)) => rules.next_end(&peer.id),
                _ => None,
            };
            if self.verdict(http) == Verdict::Denied {
                return;
            }
            current.changed_within(next_expiry).await;
        }
    }

    /// Evaluates the newest RBAC rules for the client.
    fn evaluate(&self, live: &Arc<ActiveListener>, http: &Http) -> CachedDecision {
        let forwarded_cert = match (&live.secured, &self.peer) {
            (Some((_, identity)), Some(peer)) => match http.settings.client_cert {
                ClientCert::Drop | ClientCert::Unchanged => None,
                ClientCert::Set => Some(peer.header(&identity.own).into()),
                ClientCert::SetWithChain => Some(peer.header_with_chain(&identity.own).into()),
            },
            _ => None,
        };
        let audited = match (&http.routes.audit, &self.peer) {
            (Some(audit), Some(peer)) => audit.of(&peer.id),
            _ => Verdict::Denied,
        };

        CachedDecision { forwarded_cert, verdict: self.verdict(http), audited, judged_by: Arc::downgrade(live) }
    }
}

fn seconds_since_1970() -> i64 {
    i64::try_from(clock::since_1970().as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_proto::envoy::cluster::cluster::LbPolicy;

    use super::*;
    use crate::config::Protocol;
    use crate::conn::{LocalClient, Stream};
    use crate::listener::TestConfig;

    #[test]
    fn a_log_entry_describes_the_tls_session() {
        let mut test = TestConfig::default();
        test.listen_http();
        test.route("api");
        test.cluster("api", Protocol::Http1, LbPolicy::RoundRobin);
        test.endpoints("api", &[1]);
        let live = &test.config.listeners["web"];
        let conn = Conn::new(Stream::Local(LocalClient { has_end: false, response: None }));

        for (is_tls_13, version) in [(true, "TLSv1.3"), (false, "TLSv1.2")] {
            let mut caller = Rc::into_inner(Caller::new(&conn, None)).unwrap();
            caller.tls = Some(TlsSession {
                server_name: Some("api".to_owned()),
                protocol: None,
                suite: None,
                is_tls_13,
                client: None,
            });

            let entry = caller.entry(live, SystemTime::UNIX_EPOCH);
            assert_eq!((entry.server_name, entry.tls_version), (Some("api"), Some(version)));
            assert_eq!((entry.remote, entry.local), (None, Some(&live.address)));
        }
    }
}
