//! The phase `route`: follows the route of a request, which forwards the request to a cluster or has a local reply.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weft_names::detection::Detected;
use weft_resilience::health::Criteria;

use super::admit::Caller;
use super::authorize::{Check, Guard};
use super::failure::Failure;
use super::forward::ForwardRequest;
use super::mirror::SampledMirror;
use super::record::{Record, protocol};
use super::replay::Replay;
use super::reply::LocalReply;
use super::retry::Retries;
use super::route_changes::{RouteChanges, rewrite};
use super::route_state::RouteState;
use super::serve::{Next, Reply};
use crate::access_log::{Entry, Flags};
use crate::address::NetAddr;
use crate::config::Protocol;
use crate::http1::body::Framing;
use crate::http1::grpc_web::{self, Encoding};
use crate::http1::head::Head;
use crate::http1::request::{ForwardedRequest, Request};
use crate::http1::response::RequestInfo;
use crate::http1::websocket::Handshake;
use crate::listener::Http;
use crate::routes::{Action, Expired, Forward, HashPolicy, Random, RequestHash, Route, Timeouts, WeightedCluster};
use crate::upstream::Choice;
use crate::{buffer, clock};

/// A request of a client, before it is decided where it goes.
pub(super) struct Incoming<'r> {
    pub(super) caller: &'r Caller,
    pub(super) http: &'r Http,
    pub(super) request: &'r Request<'r, 'r>,
    pub(super) sent: &'r ForwardedRequest<'r>,
    pub(super) record: Record,
    /// How long an injected fault delays the request.
    pub(super) delay: Duration,
}

impl Incoming<'_> {
    /// Applies the matched route: the request is forwarded to one of its clusters, redirected, or answered directly. A
    /// missing route, a forbidden WebSocket upgrade and an injected abort get an error reply instead.
    ///
    /// Nothing is sent yet. Replies made with `respond` still have to pass the authorization services.
    pub(super) fn route(mut self, route: Option<&Arc<Route>>, random: &Random) -> Next {
        let Some(route) = route else {
            return self.reply(Failure::NoRoute.reply());
        };
        self.record.set_route(route);

        // A route's own setting for WebSockets overrides the listener's.
        let takes_websockets = match &route.action {
            Action::Forward(forward) => forward.takes_websockets,
            Action::Redirect(_) | Action::Respond(_) => None,
        };
        if self.request.is_upgrade() && !takes_websockets.unwrap_or(self.http.settings.takes_websockets) {
            return self.reply(Failure::UpgradeRefused.reply());
        }

        // `inject` also notes an injected delay, for which a later phase waits.
        if let Some(reply) = self.inject(route) {
            return self.respond(route, reply);
        }

        match &route.action {
            Action::Forward(forward) => {
                let hash = match forward.hash_policies.as_slice() {
                    [] => RequestHash::default(),
                    policies => HashPolicy::hash(policies, self.sent, self.source(), rand::random::<u64>),
                };
                match forward.clusters.select(hash.hash, random) {
                    Some(cluster) => self.forward(route, forward, cluster, hash, random),
                    None => self.reply_for(Some(route), Failure::NoCluster.reply()),
                }
            }
            Action::Redirect(redirect) => {
                let location = Some(redirect.location(self.sent));
                self.respond(route, LocalReply { location, ..LocalReply::new(redirect.status, "") })
            }
            Action::Respond(response) => self.respond(route, LocalReply::new(response.status, &response.body)),
        }
    }

    /// Injects the faults of a route. Returns the reply if the request is aborted.
    fn inject(&mut self, route: &Route) -> Option<LocalReply> {
        if !self.http.settings.has_faults {
            return None;
        }

        let faults = route.faults.as_ref()?;
        let (delay, abort) = faults.inject(self.sent, rand::random::<u64>);
        if let Some(delay) = delay {
            self.delay = delay;
            self.record.add_flag(Flags::DELAY_INJECTED);
        }
        abort.map(|abort| LocalReply {
            grpc_status: abort.grpc_status,
            flags: Flags::FAULT_INJECTED,
            details: "fault_filter_abort",
            ..LocalReply::new(abort.status, &abort.body)
        })
    }

    /// Prepares the request for forwarding to `cluster`: writes the head for the endpoint, and collects what the later
    /// phases need. Replies with an error if the cluster is unknown or cannot take the request's host.
    fn forward(
        mut self,
        route: &Arc<Route>,
        forward: &Forward,
        cluster: &WeightedCluster,
        hash: RequestHash,
        random: &Random,
    ) -> Next {
        let Some(configured) = self.http.target(cluster.index) else {
            return self.reply_for(Some(route), Failure::UnknownCluster.reply());
        };
        // For an aggregate cluster, this selects the member that gets the first attempt.
        let target = configured.member();
        self.record.set_target(target);

        // An Envoy endpoint would close the whole HTTP/2 connection, with all other requests on it.
        let request = self.request;
        if target.speaks() == Protocol::Http2 && !request.has_valid_authority() {
            return self.reply_for(Some(route), Failure::InvalidRequest("the host is not valid for HTTP/2").reply());
        }

        if route.body_limit.is_some_and(|limit| request.announces_more_than(limit)) {
            return self.reply_for(Some(route), Failure::BodyTooLarge.reply());
        }

        let upgrades = request.is_upgrade();
        let mut head = buffer::take();
        self.sent.write(upgrades, &mut head);
        self.record.propagate(target, &mut head);

        let may_translate = route.translates_grpc_web && !upgrades && target.speaks() == Protocol::Http2;
        let web_call = if may_translate { grpc_web::translate_request(&mut head) } else { None };
        let is_base64 = web_call.is_some_and(|call| call.request == Encoding::Text);
        let framing = if is_base64 { Framing::FromBase64 } else { request.framing };

        let is_head = request.method == "HEAD";
        let is_grpc = request.is_grpc();
        let is_on_stream = request.is_on_stream();
        if target.is_detected {
            target.stats.detected(if is_grpc { Detected::Grpc } else { Detected::Http2 });
        }
        let is_bridged = is_grpc && !is_on_stream && target.speaks() == Protocol::Http2;
        let timeouts = forward.timeouts;
        let deadline = self.deadline(timeouts);
        let body = (request.body.clone(), framing);

        // Most routes only forward. State is allocated for those that change, authorize, retry or mirror requests.
        let checks = self.checks(route);
        let shared_limit = self.http.shared_limit().cloned();
        let needs_state = !route.is_plain || !checks.is_empty() || shared_limit.is_some();
        let state = needs_state.then(|| {
            let retries = forward.retries.as_ref().filter(|policy| policy.applies(self.sent)).map(Retries::new);
            let mirrors = if upgrades { Vec::new() } else { self.sampled_mirrors(forward, random) };
            Box::new(RouteState {
                changes: Some(RouteChanges::new(route, cluster)),
                delay: self.delay,
                body_limit: route.body_limit,
                checks,
                shared_limit,
                authorized: Vec::new(),
                cookies: hash.cookies,
                choice: Choice { hash: hash.hash, ..Choice::default() },
                attempt_timeout: timeouts.attempt,
                replay: (retries.is_some() || !mirrors.is_empty()).then(Replay::default),
                retries,
                mirrors,
                waiting: Vec::new(),
                resumed: None,
            })
        });

        let aggregate = (!Arc::ptr_eq(configured, target)).then(|| Arc::clone(configured));
        let has_alternatives = target.endpoints.list.len() > 1 || aggregate.is_some();
        let is_repeatable = has_alternatives
            && target.cluster.resilience.criteria == Some(Criteria::All)
            && forward.retries.is_none()
            && (is_head || request.method == "GET")
            && request.body.is_done()
            && !upgrades;

        let websocket = upgrades.then(|| Handshake::begin(&mut head));
        let Request { is_old, keeps_alive, .. } = *request;
        Next::Forward(Box::new(ForwardRequest {
            record: self.record,
            head,
            length: request.length,
            body,
            info: RequestInfo {
                is_head,
                websocket,
                expects_continue: request.expects_continue(),
                is_old,
                keeps_alive,
                is_on_stream,
                is_bridged,
                grpc_web: web_call.map(|call| call.response),
                // Exempts the body from the minimum upload rate.
                may_pause: self.caller.peer.is_some() || (is_grpc && target.speaks() == Protocol::Http2),
                // Strips the response header that names a denying RBAC rule.
                is_inbound: self.caller.peer.is_some() || self.http.routes.hides_rules,
                mark: None,
                deadline,
            },
            is_grpc,
            may_repeat: request.may_repeat(),
            is_repeatable,
            has_alternatives,
            aggregate,
            takes_endpoint_host: forward.takes_endpoint_host,
            target: Arc::clone(target),
            // A deadline replaces the response timeout. That of a WebSocket ends with the response that accepts it.
            timeouts: if deadline.is_some() { Timeouts { response: None, ..timeouts } } else { timeouts },
            state,
        }))
    }

    /// When the whole call must end: at the deadline that a gRPC client has sent, or else at the route's limit.
    #[inline]
    fn deadline(&self, timeouts: Timeouts) -> Option<(Instant, Expired)> {
        let limit_of_caller = self.request.deadline().and_then(|requested| timeouts.of_caller(requested));
        let (limit, expired) = match limit_of_caller {
            Some(limit) => (limit, Expired::Caller),
            None => (timeouts.of_call()?, Expired::Call),
        };
        Some((clock::now().checked_add(limit)?, expired))
    }

    /// The mirrors that sample the request and whose cluster is known.
    fn sampled_mirrors(&self, forward: &Forward, random: &Random) -> Vec<SampledMirror> {
        let mut sampled = Vec::new();
        for (position, mirror) in forward.mirrors.iter().enumerate() {
            let is_sampled = mirror.share.is_none_or(|share| share.includes(**random));
            if is_sampled && let Some(target) = self.http.target(mirror.cluster) {
                sampled.push(SampledMirror { position, target: Arc::clone(target.member()) });
            }
        }
        sampled
    }

    /// The address of the client: the one that trusted proxies have named, or that of the connection.
    fn source(&self) -> Option<IpAddr> {
        if let Some(NetAddr::Ip(named)) = self.record.remote.as_deref() {
            Some(named.ip())
        } else {
            self.caller.source()
        }
    }

    /// The questions to the authorization services: that of the route, and then those of the listener.
    fn checks(&self, route: &Route) -> Vec<Check> {
        let check = |authorizer| {
            let named = self.record.remote.as_deref().cloned();
            let ends = self.caller.addresses.clone().map(|(remote, local)| (named.unwrap_or(remote), local));
            let protocol = protocol(self.request.is_on_stream());
            let identity = self.caller.peer.as_deref();

            let mut check = Check::new(authorizer, self.record.listener(), ends.as_ref(), identity, protocol);
            check.certificate = self.caller.tls.as_ref().and_then(|session| session.client.clone());
            check
        };
        let of_route = route.authorizer.as_ref().map(|(service, cluster)| (service, self.http.target(*cluster)));
        of_route.into_iter().chain(self.http.authorizers()).map(check).collect()
    }

    /// Sends the reply of a route, once the authorization services have allowed the request. As in Envoy, a shared limit
    /// counts only the requests of routes that forward.
    fn respond(self, route: &Arc<Route>, reply: LocalReply) -> Next {
        let checks = self.checks(route);
        let sent = self.sent;
        let shared_limit = match route.action {
            Action::Forward(_) => self.http.shared_limit().cloned(),
            Action::Redirect(_) | Action::Respond(_) => None,
        };
        let needs_guard = !checks.is_empty() || shared_limit.is_some();

        let mut next = self.reply_for(Some(route), reply);
        if needs_guard && let Next::Reply(reply) = &mut next {
            let mut head = Vec::new();
            sent.write(false, &mut head);
            reply.guard = Some(Guard { checks, shared_limit, head });
        }
        next
    }

    /// Sends a local reply with the header changes of a route.
    pub(super) fn reply_for(self, route: Option<&Arc<Route>>, mut reply: LocalReply) -> Next {
        if let Some(route) = route.filter(|route| !route.response_changes.is_empty()) {
            // Command operators in the new headers can refer to headers of the request.
            let mut head = buffer::take();
            self.sent.write(false, &mut head);
            if let Action::Redirect(redirect) = &route.action
                && let Some(path) = redirect.rewrite()
            {
                rewrite(&mut head, path);
            }
            let entry = Entry { request: Some(&Head(&head)), ..self.entry() };
            reply.headers.extend(RouteChanges::of_route(route).reply_headers(&entry));
            buffer::put_back(head);
        }
        self.reply(reply)
    }

    /// The data of the request for command operators in headers.
    fn entry(&self) -> Entry<'_> {
        Entry { protocol: Some(protocol(self.request.is_on_stream())), ..self.record.entry(self.caller) }
    }

    pub(super) fn reply(self, reply: LocalReply) -> Next {
        let request = self.request;
        let is_head = request.method == "HEAD";
        let is_grpc = request.is_grpc();
        let delay = self.delay;
        let reply = LocalReply { is_head, is_grpc, delay, ..reply };
        // The connection only stays open if the request has no body: nothing would read the body, and it would be taken
        // for the next request.
        let stays = request.keeps_alive && request.body.is_done();
        let length = if stays { request.length } else { 0 };
        Next::Reply(Box::new(Reply { reply, length, record: self.record, guard: None }))
    }
}
