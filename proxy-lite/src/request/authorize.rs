//! The phase `authorize`: asks authorization services whether a request is allowed, as Envoy's filter `ext_authz` does.
//! The TCP proxy asks them about connections.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use weft_proto::Decode as _;
use weft_proto::Message as _;
use weft_proto::envoy::authorization::attribute_context::{HttpRequest, Peer, Request};
use weft_proto::envoy::authorization::check_response::HttpResponse;
use weft_proto::envoy::authorization::{AttributeContext, CheckRequest, CheckResponse, DeniedHttpResponse};
use weft_proto::envoy::core::socket_address::PortSpecifier;
use weft_proto::envoy::core::{Address, HeaderValueOption, SocketAddress, address};
use weft_proto::google::protobuf::Timestamp;
use weft_proto::message;

use super::exchange::Done;
use super::failure::Failure;
use super::forward::Forwarding;
use super::local_request::LocalRequest;
use super::reply::LocalReply;
use super::route_check;
use super::wait::unless_gone;
use crate::address::NetAddr;
use crate::filter::{AuthorizationService, HeaderNames, SharedLimit};
use crate::http1::body::{Body, Framing};
use crate::http1::head::{Head, add, remove, set, set_path, value};
use crate::http1::request::line;
use crate::listener::{ActiveListener, Authorizer};
use crate::routes::Timeouts;
use crate::upstream::{Pools, Target};
use crate::{clock, tls};

/// The length of the prefix of a gRPC message.
const PREFIX: usize = 5;

/// The headers that belong to a connection or to a body, and not to the message for the authorization service or the
/// client.
const HOP_HEADERS: [&str; 7] =
    ["connection", "content-length", "expect", "keep-alive", "te", "transfer-encoding", "upgrade"];

impl Forwarding<'_> {
    /// Asks each authorization service in turn. Each one sees the header changes of those before it.
    pub(super) async fn authorize(&mut self) -> Result<(), Failure> {
        while let Some(state) = &mut self.state
            && !state.checks.is_empty()
        {
            let check = state.checks.remove(0);
            let allowed = unless_gone(self.client, Box::pin(check.ask(&self.request.head, self.pools))).await??;
            allowed.apply(&mut self.request.head);
            state.authorized.extend(allowed.of_response);
        }
        Ok(())
    }
}

/// The questions about a request that its route answers itself, with a redirect, a fixed response or an injected fault.
pub(super) struct Guard {
    pub(super) checks: Vec<Check>,
    pub(super) shared_limit: Option<Arc<SharedLimit>>,
    pub(super) head: Vec<u8>,
}

impl Guard {
    pub(super) async fn ask(mut self, pools: &Rc<Pools>) -> Result<(), Failure> {
        for check in &self.checks {
            check.ask(&self.head, pools).await?.apply(&mut self.head);
        }
        if let Some(limit) = &self.shared_limit {
            super::limit::ask(limit).await?;
        }
        Ok(())
    }
}

/// The question whether a request or a connection is allowed.
pub(crate) struct Check {
    service: Arc<AuthorizationService>,
    /// The cluster of the authorization service; `None`: it is not known.
    target: Option<Arc<Target>>,
    caller: Peer,
    /// The address that the caller has connected to, and the identity of this proxy.
    called: Peer,
    /// The protocol of a request: `HTTP/1.1` or `HTTP/2`.
    protocol: &'static str,
    /// The certificate of a gateway's client.
    pub(super) certificate: Option<Arc<tls::ClientCertificate>>,
}

/// One side of the caller's connection.
fn peer(address: Option<&NetAddr>, principal: &str) -> Peer {
    let address = if let Some(NetAddr::Ip(ip)) = address {
        let port_specifier = Some(PortSpecifier::PortValue(ip.port().into()));
        let socket = message!(SocketAddress { address: ip.ip().to_canonical().to_string(), port_specifier });
        Some(message!(Address { address: Some(address::Address::SocketAddress(socket)) }))
    } else {
        None
    };
    message!(Peer { address, principal: principal.to_owned() })
}

/// The header changes of an allowed request.
#[derive(Default)]
pub(super) struct Allowed {
    pub(super) set: Vec<(String, Vec<u8>)>,
    /// Further values of headers that the request has.
    pub(super) added: Vec<(String, Vec<u8>)>,
    /// Further lines, also of headers that the request does not have.
    pub(super) appended: Vec<(String, Vec<u8>)>,
    pub(super) removed: Vec<String>,
    /// The headers that are added to the response.
    pub(super) of_response: Vec<(String, Vec<u8>)>,
}

impl Allowed {
    /// Changes the head of the request.
    fn apply(&self, head: &mut Vec<u8>) {
        for name in &self.removed {
            remove(head, name);
        }
        for (name, value) in &self.set {
            set(head, name, value);
        }

        let to_existing: Vec<_> = self.added.iter().filter(|(name, _)| value(head, name).is_some()).collect();
        for (name, value) in to_existing.into_iter().chain(&self.appended) {
            add(head, name, value);
        }
    }
}

impl Check {
    /// `addresses` are the remote and the local one of the client's connection, and `identity` is that of the client.
    pub(crate) fn new(
        (service, target): Authorizer<'_>,
        listener: &ActiveListener,
        addresses: Option<&(NetAddr, NetAddr)>,
        identity: Option<&tls::Peer>,
        protocol: &'static str,
    ) -> Self {
        let mut caller = peer(addresses.map(|(remote, _)| remote), identity.map_or("", |identity| &identity.id));
        if service.sends_certificate
            && let Some(leaf) = identity.and_then(|identity| identity.chain.first())
        {
            caller.certificate = tls::percent_encoded_pem(leaf);
        }

        let proxy_id = listener.secured.as_ref().map_or("", |(_, identity)| &identity.own.id);
        let called = peer(addresses.map(|(_, local)| local), proxy_id);
        Self { service: Arc::clone(service), target: target.cloned(), caller, called, protocol, certificate: None }
    }

    /// Asks a gRPC service about a TCP connection.
    pub(crate) async fn allows_connection(&self, pools: &Rc<Pools>) -> bool {
        let response = self.send(self.grpc_request(None), pools).await;
        let decision = response.and_then(|(done, body)| grpc_decision(&done, &body));
        decision.map_or(self.service.fails_open, |decision| decision.is_ok())
    }

    /// Asks about a request with this head.
    async fn ask(&self, head: &[u8], pools: &Rc<Pools>) -> Result<Allowed, Failure> {
        let request = if self.service.is_grpc {
            self.grpc_request(Some(self.attributes(head)))
        } else if let Some(check) = &self.service.of_route {
            (route_check::request(check, head, self.caller_address(), self.certificate.as_deref()), Vec::new())
        } else {
            (self.http_request(head), Vec::new())
        };
        let response = self.send(request, pools).await;

        match response.and_then(|(done, body)| self.decision(head, &done, &body)) {
            Some(decision) => decision.map_err(|reply| Failure::Unauthorized(Box::new(reply))),
            None if self.service.fails_open => Ok(Allowed::default()),
            None => Err(Failure::AuthorizerFailed(self.service.error_status)),
        }
    }

    /// Interprets the response to the check of a request with this head. Returns `None` if the service has failed.
    fn decision(&self, head: &[u8], done: &Done, body: &[u8]) -> Option<Result<Allowed, LocalReply>> {
        if self.service.is_grpc {
            return grpc_decision(done, body);
        }
        // If a check has the content type of gRPC, a proxy on its way reports an error with status 200.
        if done.status >= 500 || done.grpc_status().is_some() {
            return None;
        }

        Some(match &self.service.of_route {
            Some(check) => route_check::decision(check, head, done, body),
            None => self.http_decision(done, body),
        })
    }

    fn caller_address(&self) -> &str {
        let address = self.caller.address.as_ref().and_then(|address| address.address.as_ref());
        if let Some(address::Address::SocketAddress(socket)) = address { &socket.address } else { "" }
    }

    async fn send(&self, (mut head, input): (Vec<u8>, Vec<u8>), pools: &Rc<Pools>) -> Option<(Done, Vec<u8>)> {
        for (name, value) in &self.service.added {
            set(&mut head, name, value.as_bytes());
        }

        let body = if input.is_empty() { Body::Done } else { Body::Length(input.len() as u64) };
        let timeouts = Timeouts { response: Some(self.service.timeout), attempt: None, idle: None, caller_max: None };
        let target = Arc::clone(self.target.as_ref()?.member());
        LocalRequest { target, head, body: (body, Framing::Same), timeouts }.send(input, true, pools).await
    }

    fn grpc_request(&self, request: Option<Request>) -> (Vec<u8>, Vec<u8>) {
        let source = Some(self.caller.clone());
        let destination = Some(self.called.clone());
        let attributes = message!(AttributeContext { source, destination, request });
        let message = message!(CheckRequest { attributes: Some(attributes) }).encode_to_vec();

        // gRPC's framing: a flag for "not compressed", and the length of the message.
        let mut input = vec![0];
        input.extend(u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes());
        input.extend(message);

        let head = format!(
            "POST /envoy.service.auth.v3.Authorization/Check HTTP/1.1\r\nhost: {}\r\ncontent-type: application/grpc\r\n\
             te: trailers\r\ncontent-length: {}\r\n\r\n",
            self.service.authority,
            input.len()
        );
        (head.into_bytes(), input)
    }

    /// Describes the request with this head for a gRPC authorization service.
    fn attributes(&self, head: &[u8]) -> Request {
        let header = |name: &str| String::from_utf8_lossy(Head(head).header(name).unwrap_or_default()).into_owned();

        // The service expects HTTP/2's form: pseudo-headers, names in lower case, and no `host`. The values of a
        // repeated header are joined with commas.
        let mut headers: HashMap<String, String> = HashMap::new();
        for name in [":method", ":path", ":authority", ":scheme"] {
            headers.insert(name.to_owned(), header(name));
        }
        for (name, value) in lines(head) {
            let joined = headers.entry(name.to_ascii_lowercase()).or_default();
            if !joined.is_empty() {
                joined.push(',');
            }
            joined.push_str(&String::from_utf8_lossy(value));
        }
        headers.remove("host");

        let request = message!(HttpRequest {
            id: header("x-request-id"),
            method: header(":method"),
            path: header(":path"),
            host: header(":authority"),
            scheme: header(":scheme"),
            size: header("content-length").parse().unwrap_or(-1),
            protocol: self.protocol.to_owned(),
            headers,
        });
        message!(Request { time: Some(now()), http: Some(request) })
    }

    /// The request to an HTTP service: the head without the body.
    fn http_request(&self, original: &[u8]) -> Vec<u8> {
        let mut head = original.to_vec();
        for (name, _) in lines(original) {
            let is_wanted = is_among(name, &["host", "authorization"]) || self.service.sent.contains(name);
            if is_hop_header(name) || !is_wanted {
                remove(&mut head, name);
            }
        }

        // The client may get the body of the response, which has to be text.
        remove(&mut head, "accept-encoding");
        add(&mut head, "content-length", b"0");
        set_path(&mut head, &[self.service.path_prefix.as_bytes(), Head(original).path()].concat());
        head
    }

    /// Interprets the response of an HTTP authorization service. Status 200 allows the request, and another status
    /// denies it with the service's response as the reply.
    fn http_decision(&self, done: &Done, body: &[u8]) -> Result<Allowed, LocalReply> {
        let service = &self.service;
        if done.status == 200 {
            return Ok(Allowed {
                set: selected_headers(&done.head, &service.replacing),
                appended: selected_headers(&done.head, &service.appended),
                of_response: selected_headers(&done.head, &service.of_approval),
                ..Allowed::default()
            });
        }

        let mut headers = Vec::new();
        for (name, value) in lines(&done.head) {
            let is_for_client = is_among(name, &["www-authenticate", "location"])
                || service.of_refusal.as_ref().is_none_or(|names| names.contains(name));
            if is_for_client && !is_hop_header(name) {
                line(&mut headers, name, value);
            }
        }
        Err(LocalReply { headers, ..LocalReply::new(done.status, &String::from_utf8_lossy(body)) })
    }
}

/// Copies the headers with these names from a head, except for hop headers.
fn selected_headers(head: &[u8], names: &HeaderNames) -> Vec<(String, Vec<u8>)> {
    let selected = lines(head).filter(|(name, _)| !is_hop_header(name) && names.contains(name));
    selected.map(|(name, value)| (name.to_ascii_lowercase(), value.to_vec())).collect()
}

/// Interprets the response of a gRPC authorization service: the header changes for an allowed request, or the reply
/// to a denied one. Returns `None` if the service has failed.
fn grpc_decision(done: &Done, body: &[u8]) -> Option<Result<Allowed, LocalReply>> {
    if done.grpc_status() != Some(0) {
        return None;
    }
    let response = CheckResponse::from_slice(body.get(PREFIX..)?).ok()?;

    let is_allowed = response.status.is_none_or(|status| status.code == 0);
    if is_allowed {
        let Some(HttpResponse::OkResponse(changes)) = response.http_response else {
            return Some(Ok(Allowed::default()));
        };
        let (added, set) = changes.headers.iter().partition(|header| appends(header));
        let mut removed = changes.headers_to_remove;
        removed.retain(|name| !is_hop_header(name) && !name.eq_ignore_ascii_case("host"));
        return Some(Ok(Allowed {
            set: values(set),
            added: values(added),
            appended: Vec::new(),
            removed,
            of_response: values(changes.response_headers_to_add.iter().collect()),
        }));
    }

    let denied = match response.http_response {
        Some(HttpResponse::DeniedResponse(denied)) => denied,
        Some(HttpResponse::ErrorResponse(_)) => return None,
        Some(_) | None => DeniedHttpResponse::default(),
    };
    let status = denied.status.and_then(|status| u16::try_from(status.code).ok()).filter(|code| *code >= 200);
    let mut headers = Vec::new();
    for (name, value) in values(denied.headers.iter().collect()) {
        line(&mut headers, &name, &value);
    }
    Some(Err(LocalReply { headers, ..LocalReply::new(status.unwrap_or(403), &denied.body) }))
}

/// The headers in the lines of a head.
pub(super) fn lines(head: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    head.split(|byte| *byte == b'\n').skip(1).filter_map(|line| {
        let colon = line.iter().position(|byte| *byte == b':')?;
        Some((std::str::from_utf8(&line[..colon]).ok()?, line[colon + 1..].trim_ascii()))
    })
}

pub(super) fn is_hop_header(name: &str) -> bool {
    is_among(name, &HOP_HEADERS)
}

fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}

/// Whether a header is added to those of the request with the same name, and does not replace them.
fn appends(header: &HeaderValueOption) -> bool {
    // Authorization services still use the deprecated field.
    #[allow(deprecated)]
    header.append.is_some_and(|appends| appends.value)
}

/// The names and values of headers. Those that could change the form of the message are left out.
fn values(headers: Vec<&HeaderValueOption>) -> Vec<(String, Vec<u8>)> {
    let name_and_value = |header: &HeaderValueOption| {
        let header = header.header.clone()?;
        let value = if header.raw_value.is_empty() { header.value.into_bytes() } else { header.raw_value };
        let name =
            http::HeaderName::from_bytes(header.key.as_bytes()).ok().filter(|name| !is_hop_header(name.as_str()))?;
        http::HeaderValue::from_bytes(&value).ok()?;
        Some((name.as_str().to_owned(), value))
    };
    headers.into_iter().filter_map(name_and_value).collect()
}

fn now() -> Timestamp {
    let now = clock::since_1970();
    let nanos = i32::try_from(now.subsec_nanos()).unwrap_or_default();
    message!(Timestamp { seconds: i64::try_from(now.as_secs()).unwrap_or_default(), nanos })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
