//! Handles DNS requests: parses a request, answers it from the state, and forwards names outside weft's domain to
//! recursors.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};
use weft_model::Datacenter;
use weft_model::intention::DefaultPolicy;
use weft_model::prepared_query::ServiceQuery;
use weft_state::{FailoverResult, State, StateView};

use crate::answer::Question;
use crate::elsewhere::OtherDatacenters;
use crate::question::{ParsedName, parse_name, parse_name_in};
use crate::relay::Relay;
use crate::response_cache::{Basis, Context, ResponseCache};
use crate::settings::{Settings, Staleness};
use crate::source::{AccessControl, Readable, Source};
use crate::truncate::{PAYLOAD_MAX, SizeLimit, Transport, truncate};
use crate::{record, recursor};

/// The RA flag (recursion available) in the fourth byte of a DNS message (RFC 1035, 4.1.1).
const RECURSION_AVAILABLE: u8 = 0x80;

/// The maximum number of CNAME records within weft's domain that an answer follows. The client has to resolve the rest.
const ALIASES_MAX: u8 = 3;

/// Handles DNS requests. Cheap to clone.
#[derive(Clone)]
pub struct Handler {
    backend: Backend,
    settings: Arc<ArcSwap<Settings>>,
    metrics: Option<Arc<dyn Metrics>>,
    datacenters: Option<Arc<dyn OtherDatacenters>>,
    default_policy: DefaultPolicy,
}

/// Records the response times for names in weft's domain and for reverse lookups.
pub trait Metrics: Send + Sync {
    /// Records the response time for a name in weft's domain, also if the lookup failed.
    fn name(&self, took: Duration);

    /// Records the response time for a reverse lookup.
    fn address(&self, took: Duration);
}

/// Where names in weft's domain are resolved: in the local state, or by servers.
#[derive(Clone)]
enum Backend {
    State(Source),
    Servers(Arc<dyn Relay>),
}

/// The result of handling a DNS request as far as possible without waiting.
pub(crate) enum Next {
    /// The finished response; `None` if the received bytes are not a DNS request.
    Done(Option<Vec<u8>>),
    /// The finished response, which may be cached: equal requests get it as long as the settings, permissions and state
    /// in its [`Basis`] are unchanged.
    Cacheable(Vec<u8>, Basis),
    /// The response has to wait for the leader, a server or a recursor.
    Pending(Box<Pending>),
}

/// A DNS request that cannot be answered immediately.
pub(crate) struct Pending {
    request: Message,
    transport: Transport,
    reason: Reason,
    timing: Option<Timer>,
}

impl Pending {
    pub(crate) const fn needs_recursor(&self) -> bool {
        matches!(self.reason, Reason::Recurse { .. } | Reason::Alias { .. })
    }
}

/// Records the response time of a DNS request in the metrics: from the creation of this timer until it is dropped.
struct Timer {
    metrics: Arc<dyn Metrics>,
    begun: Instant,
    is_address: bool,
}

impl Drop for Timer {
    fn drop(&mut self) {
        let took = self.begun.elapsed();
        if self.is_address { self.metrics.address(took) } else { self.metrics.name(took) }
    }
}

/// A DNS answer from the state.
struct Response {
    message: Message,
    /// Whether each answer record stands for a service instance.
    lists_instances: bool,
    /// What the DNS answer depends on; `None` if it must not be cached.
    basis: Option<Basis>,
    /// A prepared query that must be run in its failover datacenters first.
    failover: Option<ServiceQuery>,
}

/// What a pending request waits for. `bytes` is the request to forward, and `from` is the client's address.
enum Reason {
    /// This server's state is too old and has to catch up with the leader.
    StaleState { source: Source, from: Option<IpAddr> },
    /// This client agent has to ask the servers.
    Relay { relay: Arc<dyn Relay>, bytes: Vec<u8>, from: Option<IpAddr> },
    /// The named datacenter has to answer.
    Datacenter { name: Datacenter, source: Source, bytes: Vec<u8>, from: Option<IpAddr> },
    /// A prepared query has to be run in its failover datacenters.
    Failover { query: Box<ServiceQuery>, source: Source, from: Option<IpAddr> },
    /// A recursor has to answer.
    Recurse { bytes: Vec<u8> },
    /// The answer ends with a CNAME record whose target `host` a recursor has to resolve.
    Alias { answer: Box<Message>, host: Name },
}

impl Handler {
    /// Creates a DNS handler that answers from this server's state.
    #[must_use]
    pub fn new(source: Source, settings: Settings) -> Self {
        Self::with(Backend::State(source), settings)
    }

    /// Creates a DNS handler for a client agent. It forwards requests for names in weft's domain to servers, and sends
    /// other requests to recursors itself.
    #[must_use]
    pub fn relaying(relay: Arc<dyn Relay>, settings: Settings) -> Self {
        Self::with(Backend::Servers(relay), settings)
    }

    fn with(backend: Backend, settings: Settings) -> Self {
        Self {
            backend,
            settings: Arc::new(ArcSwap::from_pointee(settings)),
            metrics: None,
            datacenters: None,
            default_policy: DefaultPolicy::Deny,
        }
    }

    /// Lets other datacenters answer their own names, and the failover of prepared queries.
    #[must_use]
    pub fn with_datacenters(self, datacenters: Arc<dyn OtherDatacenters>) -> Self {
        Self { datacenters: Some(datacenters), ..self }
    }

    /// Records the response times of DNS requests in `metrics`.
    #[must_use]
    pub fn with_metrics(self, metrics: Arc<dyn Metrics>) -> Self {
        Self { metrics: Some(metrics), ..self }
    }

    /// Sets the agent's policy for calls without an intention, by which machines resolve the services that they may call.
    #[must_use]
    pub fn with_default_policy(self, default_policy: DefaultPolicy) -> Self {
        Self { default_policy, ..self }
    }

    /// Replaces the DNS settings of this handler and all its clones. The domains, the datacenter and the node name
    /// stay.
    pub fn configure(&self, settings: Settings) {
        let known = self.settings.load();
        let domain = known.domain.clone();
        let alt_domain = known.alt_domain.clone();
        let datacenter = known.datacenter.clone();
        let node = known.node.clone();
        let kubernetes_zones = known.kubernetes_zones.clone();
        self.settings.store(Arc::new(Settings { domain, alt_domain, kubernetes_zones, datacenter, node, ..settings }));
    }

    /// A copy of the DNS handler that uses other read permissions.
    #[must_use]
    pub fn with_access(&self, access: Arc<dyn AccessControl>) -> Self {
        let backend = match &self.backend {
            Backend::State(source) => Backend::State(Source { access, ..source.clone() }),
            Backend::Servers(relay) => Backend::Servers(Arc::clone(relay)),
        };
        Self { backend, ..self.clone() }
    }

    /// A copy of the DNS handler with its own settings.
    #[must_use]
    pub fn with_settings(&self, settings: Settings) -> Self {
        Self { settings: Arc::new(ArcSwap::from_pointee(settings)), ..self.clone() }
    }

    /// Handles a DNS request as far as possible without waiting.
    pub(crate) fn begin(&self, request: &[u8], transport: Transport, from: Option<IpAddr>) -> Next {
        let message = match Message::from_vec(request) {
            Ok(message) if message.metadata.message_type == MessageType::Query => message,
            Ok(_) => return Next::Done(None),
            Err(_) => return Next::Done(malformed(request)),
        };
        if let Some(code) = refusal(&message) {
            return self.done(&message, self.empty(&message, code), transport);
        }

        let asked = message.queries.first().map(|query| parse_name(&query.name, &self.settings.load()));
        let timing = self.timing(asked.as_ref());
        let mut next = self.dispatch(asked.as_ref(), message, request, transport, from);
        if let Next::Pending(pending) = &mut next {
            pending.timing = timing;
        }
        next
    }

    /// The cached response to a DNS request over UDP; `None` if there is none, or if the state, settings or permissions
    /// from which it was computed have changed.
    pub(crate) fn cached<'a>(&self, cache: &'a mut ResponseCache, request: &[u8]) -> Option<&'a [u8]> {
        let Backend::State(source) = &self.backend else { return None };
        if self.is_too_old(source) {
            return None;
        }
        let begun = Instant::now();
        let response = cache.get(request, |basis| {
            let state = source.store.current();
            basis.is_unchanged(state.changed_at(&basis.topic), &self.context(source, &state))
        })?;
        if let Some(metrics) = &self.metrics {
            metrics.name(begun.elapsed());
        }
        Some(response)
    }

    fn context(&self, source: &Source, state: &State) -> Context {
        let authorizer = source.access.authorizer(state);
        Context { settings: self.settings.load_full(), authorizer, serial: serial() }
    }

    /// A timer for the response time of names in weft's domain and of reverse lookups. Other requests have none,
    /// because their response time depends on the recursors.
    fn timing(&self, asked: Option<&ParsedName>) -> Option<Timer> {
        let asked = asked.filter(|asked| !matches!(asked, ParsedName::OutsideDomain))?;
        let metrics = Arc::clone(self.metrics.as_ref()?);
        Some(Timer { metrics, begun: Instant::now(), is_address: matches!(asked, ParsedName::Reverse(_)) })
    }

    /// Decides who answers a valid request, and answers it if the local state can.
    fn dispatch(
        &self,
        asked: Option<&ParsedName>,
        message: Message,
        request: &[u8],
        transport: Transport,
        from: Option<IpAddr>,
    ) -> Next {
        let reason = match (asked, &self.backend) {
            (Some(ParsedName::OutsideDomain), _) => Reason::Recurse { bytes: request.to_vec() },
            (_, Backend::Servers(relay)) => Reason::Relay { relay: Arc::clone(relay), bytes: request.to_vec(), from },
            (Some(ParsedName::Unknown), Backend::State(source))
                if self.datacenters.is_some()
                    && let Some(name) = self.datacenter_of(source, &message) =>
            {
                Reason::Datacenter { name, source: source.clone(), bytes: request.to_vec(), from }
            }
            (_, Backend::State(source)) if self.is_too_old(source) => {
                Reason::StaleState { source: source.clone(), from }
            }
            (_, Backend::State(source)) => return self.answer(source, message, request, transport, from, None),
        };
        self.defer(message, transport, reason)
    }

    /// Handles a DNS request, and waits for the response if necessary. `from` is the client's address: prepared queries
    /// with `Near` set to `_ip` sort by the distance from it.
    pub async fn respond(&self, request: &[u8], transport: Transport, from: Option<IpAddr>) -> Option<Vec<u8>> {
        self.end(self.begin(request, transport, from)).await
    }

    /// Performs the step that a deferred request needs: catches up with the leader, or asks a server, another
    /// datacenter or a recursor. Returns the response, or the request with its next step: a server's answer may still
    /// need a recursor. `Done(None)` means that no response is sent.
    pub(crate) async fn advance(&self, pending: Pending) -> Next {
        let Pending { request, transport, reason, timing } = pending;

        let mut next = match reason {
            Reason::StaleState { source, from } if source.freshness.catch_up().await => {
                let Ok(bytes) = request.to_vec() else { return Next::Done(None) };
                // This server's state is current now, so the request can be answered from it.
                self.answer(&source, request, &bytes, transport, from, None)
            }
            Reason::StaleState { .. } => Next::Done(self.server_failure(&request, transport)),

            // This is a client agent, which forwards the request to the servers.
            Reason::Relay { relay, bytes, from } => {
                let settings = Settings::clone(&self.settings.load());
                let response = relay.ask(bytes.clone(), transport, from, settings).await;
                self.complete_forwarded(request, &bytes, transport, response)
            }

            Reason::Datacenter { name, source, bytes, from } => {
                let settings = Settings { datacenter: name.to_string(), ..Settings::clone(&self.settings.load()) };
                let Some(datacenters) = &self.datacenters else { return Next::Done(None) };
                let response = datacenters.ask(bytes.clone(), transport, from, settings, source.access.token()).await;
                self.complete_forwarded(request, &bytes, transport, response)
            }

            Reason::Failover { query, source, from } => {
                let Some(datacenters) = &self.datacenters else { return Next::Done(None) };
                let failover_result = datacenters.fail_over(*query, source.access.token()).await;
                let Ok(bytes) = request.to_vec() else { return Next::Done(None) };
                self.answer(&source, request, &bytes, transport, from, Some(&failover_result))
            }

            Reason::Recurse { bytes } => {
                let size_limit = self.size_limit(&request, transport).length;
                let response = recursor::ask(&self.settings.load_full(), &bytes, transport, size_limit).await;
                Next::Done(response.or_else(|| self.server_failure(&request, transport)))
            }

            // The answer ends with a CNAME record, whose target `host` a recursor has to resolve.
            Reason::Alias { mut answer, host } => {
                let kind = request.queries.first().map_or(RecordType::A, |query| query.query_type);
                answer.answers.extend(recursor::resolve(&self.settings.load_full(), host, kind).await);
                Next::Done(self.truncate(*answer, &request, transport))
            }
        };

        // Dropping the timer records the response time, so it stays with a request that is still pending.
        if let Next::Pending(later) = &mut next {
            later.timing = timing;
        }
        next
    }

    async fn end(&self, mut next: Next) -> Option<Vec<u8>> {
        loop {
            next = match next {
                Next::Done(response) => return response,
                Next::Cacheable(response, _) => return Some(response),
                Next::Pending(pending) => self.advance(*pending).await,
            };
        }
    }

    fn server_failure(&self, request: &Message, transport: Transport) -> Option<Vec<u8>> {
        self.truncate(self.empty(request, ResponseCode::ServFail), request, transport)
    }

    /// Defers a DNS request until the leader, a server or a recursor has answered. Names outside weft's domain are
    /// refused if there are no recursors.
    fn defer(&self, request: Message, transport: Transport, reason: Reason) -> Next {
        if matches!(reason, Reason::Recurse { .. }) && self.settings.load().recursors.is_empty() {
            return self.done(&request, self.empty(&request, ResponseCode::Refused), transport);
        }
        Next::Pending(Box::new(Pending { request, transport, reason, timing: None }))
    }

    /// The other datacenter to which the name in a request belongs.
    fn datacenter_of(&self, source: &Source, request: &Message) -> Option<Datacenter> {
        let query = request.queries.first()?;
        let settings = self.settings.load();
        let others = StateView::new(&source.store.current()).datacenters();
        others.keys().find(|name| parse_name_in(&query.name, &settings, name.as_str()) != ParsedName::Unknown).cloned()
    }

    fn is_too_old(&self, source: &Source) -> bool {
        match self.settings.load().staleness {
            Staleness::Refused => true,
            allowed if allowed == Staleness::default() => false,
            Staleness::Allowed(most) => source.freshness.since_leader_contact() > most,
        }
    }

    /// Answers a request from the state, or defers it if the answer needs other datacenters or a recursor.
    /// `failover_result` is `None` until the failover datacenters of a prepared query have been asked.
    fn answer(
        &self,
        source: &Source,
        request: Message,
        bytes: &[u8],
        transport: Transport,
        from: Option<IpAddr>,
        failover_result: Option<&FailoverResult>,
    ) -> Next {
        let Some(query) = request.queries.first() else { return Next::Done(None) };
        let Response { message, lists_instances, basis, failover } =
            self.reply_to(source, &request, query, from, failover_result);

        if let Some(query) = failover
            && self.datacenters.is_some()
        {
            let reason = Reason::Failover { query: Box::new(query), source: source.clone(), from };
            return self.defer(request, transport, reason);
        }
        if let Some(reason) = self.needs_recursion(&message, bytes) {
            return self.defer(request, transport, reason);
        }

        let response = truncate(message, self.size_limit(&request, transport), lists_instances, &self.settings.load());
        match (response, basis) {
            (Some(response), Some(basis)) => Next::Cacheable(response, basis),
            (response, _) => Next::Done(response),
        }
    }

    /// Completes the response that this client agent got from a server: if a part needs a recursor, the agent asks its
    /// own recursors, because servers do not ask them. `None`: no server has answered.
    fn complete_forwarded(
        &self,
        request: Message,
        bytes: &[u8],
        transport: Transport,
        response: Option<Vec<u8>>,
    ) -> Next {
        let Some(mut response) = response else { return Next::Done(self.server_failure(&request, transport)) };
        if self.settings.load().recursors.is_empty() {
            return Next::Done(Some(response));
        }

        if let Some(flags) = response.get_mut(3) {
            *flags |= RECURSION_AVAILABLE;
        }
        match Message::from_vec(&response).ok().and_then(|message| self.needs_recursion(&message, bytes)) {
            Some(reason) => self.defer(request, transport, reason),
            None => Next::Done(Some(response)),
        }
    }

    /// The part of an answer that needs a recursor: an unknown address in a reverse lookup, or the target of the last
    /// CNAME record.
    fn needs_recursion(&self, message: &Message, bytes: &[u8]) -> Option<Reason> {
        let query = message.queries.first()?;
        // Servers without recursors answer reverse lookups of unknown addresses with REFUSED.
        let unknown = matches!(message.metadata.response_code, ResponseCode::NXDomain | ResponseCode::Refused);
        if unknown && matches!(parse_name(&query.name, &self.settings.load()), ParsedName::Reverse(_)) {
            return Some(Reason::Recurse { bytes: bytes.to_vec() });
        }
        self.unresolved_alias(message).map(|host| Reason::Alias { answer: Box::new(message.clone()), host })
    }

    /// Builds the untruncated answer to a DNS question from the current state, filtered by ACLs. The `basis` of the
    /// result says what a cached copy depends on, and is `None` if the answer must not be cached.
    fn reply_to(
        &self,
        source: &Source,
        request: &Message,
        query: &Query,
        from: Option<IpAddr>,
        failover: Option<&FailoverResult>,
    ) -> Response {
        let state = source.store.current();
        let context = self.context(source, &state);
        let question = Question {
            name: &query.name,
            kind: query.query_type,
            settings: &context.settings,
            serial: context.serial,
            view: &StateView::new(&state),
            readable: Readable(context.authorizer.as_deref()),
            client: subnet(request).map(ClientSubnet::addr).or(from),
            aliases: ALIASES_MAX,
            default_policy: self.default_policy,
            failover,
        };
        let reply = question.answer(&parse_name(&query.name, &context.settings));

        let mut message = self.empty(request, reply.code());
        message.metadata.authoritative = true;
        // A negative answer has an SOA record, which contains the TTL for caching it (RFC 2308).
        if reply.answers.is_empty() {
            let mut soa = record::soa(&context.settings, context.serial);
            if let Some(zone) = context.settings.kubernetes_zone_of(&query.name) {
                soa.name = zone.name.clone();
            }
            message.authorities.push(soa);
        }
        message.authorities.extend(reply.authorities);
        message.answers = reply.answers;
        message.additionals = reply.additionals;
        if reply.depends_on_client
            && let Some(edns) = &mut message.edns
        {
            limit_to_client_subnet(edns);
        }

        // An answer that depends on a single topic (a part of the state) can be cached until that topic changes.
        let basis = reply.source.map(|(topic, is_random)| {
            let changed = state.changed_at(&topic);
            Basis { context, topic, changed, is_random }
        });
        Response { message, lists_instances: reply.lists_instances, basis, failover: reply.failover }
    }

    /// The target of the last CNAME record, if it is outside weft's domain and has to be resolved.
    fn unresolved_alias(&self, message: &Message) -> Option<Name> {
        if self.settings.load().recursors.is_empty() {
            return None;
        }
        let wants_alias = message.queries.first().is_some_and(|query| query.query_type == RecordType::CNAME);
        let Some(RData::CNAME(host)) = message.answers.last().map(|record| &record.data) else { return None };
        if wants_alias || parse_name(&host.0, &self.settings.load()) != ParsedName::OutsideDomain {
            return None;
        }
        Some(host.0.clone())
    }

    fn done(&self, request: &Message, response: Message, transport: Transport) -> Next {
        Next::Done(self.truncate(response, request, transport))
    }

    fn truncate(&self, response: Message, request: &Message, transport: Transport) -> Option<Vec<u8>> {
        truncate(response, self.size_limit(request, transport), false, &self.settings.load())
    }

    fn size_limit(&self, request: &Message, transport: Transport) -> SizeLimit {
        SizeLimit::new(transport, request.edns.as_ref().map(Edns::max_payload), &self.settings.load())
    }

    /// A DNS response without records.
    fn empty(&self, request: &Message, code: ResponseCode) -> Message {
        let mut message = Message::response(request.metadata.id, request.metadata.op_code);
        message.metadata.recursion_desired = request.metadata.recursion_desired;
        message.metadata.recursion_available = !self.settings.load().recursors.is_empty();
        message.metadata.response_code = code;
        message.queries.clone_from(&request.queries);
        message.edns = request.edns.as_ref().map(response_edns);
        message
    }
}

/// The DNS response code for a request that is not supported; `None` if the request is supported.
fn refusal(request: &Message) -> Option<ResponseCode> {
    if request.metadata.op_code != OpCode::Query {
        return Some(ResponseCode::NotImp);
    }
    let [query] = request.queries.as_slice() else { return Some(ResponseCode::FormErr) };
    if request.edns.as_ref().is_some_and(|edns| edns.version() != 0) {
        return Some(ResponseCode::BADVERS);
    }
    if query.query_class != DNSClass::IN && query.query_class != DNSClass::ANY {
        return Some(ResponseCode::Refused);
    }
    matches!(query.query_type, RecordType::AXFR | RecordType::IXFR).then_some(ResponseCode::NotImp)
}

/// The EDNS record of a response: the maximum size of requests, and a client subnet with scope 0, which marks the
/// answer as valid for all networks (RFC 7871, 7.2.1).
fn response_edns(asked: &Edns) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(asked.max_payload().clamp(512, PAYLOAD_MAX));
    if let Some(subnet) = subnet_of(asked) {
        let of_all = ClientSubnet::new(subnet.addr(), subnet.source_prefix(), 0);
        edns.options_mut().insert(EdnsOption::Subnet(of_all));
    }
    edns
}

fn subnet(request: &Message) -> Option<&ClientSubnet> {
    request.edns.as_ref().and_then(subnet_of)
}

fn subnet_of(edns: &Edns) -> Option<&ClientSubnet> {
    match edns.option(EdnsCode::Subnet) {
        Some(EdnsOption::Subnet(subnet)) => Some(subnet),
        Some(_) | None => None,
    }
}

/// Marks the answer as valid only for the client subnet of the request (EDNS scope).
fn limit_to_client_subnet(edns: &mut Edns) {
    if let Some(subnet) = subnet_of(edns).copied() {
        let of_these = ClientSubnet::new(subnet.addr(), subnet.source_prefix(), subnet.source_prefix());
        edns.options_mut().remove(EdnsCode::Subnet);
        edns.options_mut().insert(EdnsOption::Subnet(of_these));
    }
}

/// A FORMERR response with the id of the request; `None` if the header is incomplete.
fn malformed(request: &[u8]) -> Option<Vec<u8>> {
    let header: &[u8; 12] = request.first_chunk()?;
    let is_response = header[2] & 0x80 != 0;
    if is_response {
        return None;
    }
    let id = u16::from_be_bytes([header[0], header[1]]);
    Message::error_msg(id, OpCode::Query, ResponseCode::FormErr).to_vec().ok()
}

/// The serial number of the SOA record: the Unix time in seconds, truncated to 32 bits.
fn serial() -> u32 {
    weft_model::Timestamp::from(std::time::SystemTime::now()).seconds() as u32
}
