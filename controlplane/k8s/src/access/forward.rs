//! A server on the loopback address that forwards the requests of a command or a browser through the API server.
//!
//! Its reports call the endpoints without a proxy by the DNS name of their Service, such as `web.shop.svc`.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use weft_http::{Body, BoxError, Handler, Stop};
use weft_model::secret::Secret;

use super::{Access, TOKEN_HEADER};
use crate::http::{Error, with_causes};
use crate::names::digest;

const CONNECTIONS_MAX: usize = 64;
const REQUEST_BYTES_MAX: usize = 8 << 20;

/// Serves until it is dropped.
pub struct Forwarder {
    pub address: SocketAddr,
    /// The token that its clients send, so that other users of the machine get nothing.
    pub key: Secret,
    _task: JoinSet<()>,
}

impl Forwarder {
    /// Listens on a port, or with 0 on a free one.
    ///
    /// # Errors
    /// The port cannot be opened.
    pub async fn start(access: Arc<Access>, port: u16) -> Result<Self, Error> {
        let failed = |error| Error::Invalid(format!("cannot listen on 127.0.0.1:{port}: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
        let (address, key) =
            (listener.local_addr().map_err(failed)?, Secret::from(uuid::Uuid::new_v4().to_string().as_str()));
        let (mut task, shared) = (JoinSet::new(), Arc::new((access, digest(key.reveal(), 64))));
        weft_tasks::spawn_in(&mut task, async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                let shared = Arc::clone(&shared);
                let handler = Handler::new(move |request| answer(Arc::clone(&shared), request));
                if connections.len() < CONNECTIONS_MAX {
                    weft_tasks::spawn_in(&mut connections, async move {
                        // The errors of a connection are those of its client.
                        let _ = weft_http::serve_connection(
                            &weft_http::builder(),
                            Box::new(stream),
                            handler,
                            Stop::never(),
                        )
                        .await;
                    });
                }
            }
        });
        Ok(Self { address, key, _task: task })
    }
}

async fn answer(shared: Arc<(Arc<Access>, String)>, request: Request<Incoming>) -> Result<Response<Body>, BoxError> {
    let (access, key) = &*shared;
    let sent = request.headers().get(TOKEN_HEADER).and_then(|token| token.to_str().ok());
    // The files of the UI need no token. No path may lead out of the API server's proxy.
    let path = percent_encoding::percent_decode_str(request.uri().path()).decode_utf8_lossy().into_owned();
    let is_file = request.method() == http::Method::GET && (path == "/" || path.starts_with("/ui"));
    let has_key = sent.is_some_and(|sent| digest(sent, 64) == *key);
    let refusal = |status: StatusCode, text: String| Ok(Response::builder().status(status).body(Body::from(text))?);
    if !(is_file || has_key) || path.split('/').any(|segment| segment == "..") {
        return refusal(
            StatusCode::FORBIDDEN,
            "ACL not found: open the address that \"weft ui\" has printed".to_owned(),
        );
    }
    forward(access, request, has_key).await.or_else(|error| refusal(StatusCode::BAD_GATEWAY, with_causes(&*error)))
}

async fn forward(access: &Arc<Access>, request: Request<Incoming>, has_key: bool) -> Result<Response<Body>, BoxError> {
    let (head, body) = request.into_parts();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let has_names = target.starts_with("/v1/weft/");
    let target = if target.starts_with("/v1/") { with_own_names(target, &access.owner) } else { target.to_owned() };
    let mut outer = Request::builder().method(head.method).uri(format!("{}{target}", access.api));
    for (name, value) in &head.headers {
        if name.as_str().starts_with("x-weft-") || [header::ACCEPT, header::CONTENT_TYPE].contains(name) {
            outer = outer.header(name, value);
        }
    }
    if has_key {
        outer = outer.header(TOKEN_HEADER, access.token().await?.reveal());
    }
    let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await?.to_bytes();
    let (mut head, body) = access.kubernetes.http().client.send(outer.body(body.to_vec().into())?).await?.into_parts();
    // The API server writes its own path into redirects and into the links of pages.
    if let Some((_, location)) =
        head.headers.get(header::LOCATION).and_then(|it| it.to_str().ok()?.split_once(&access.api))
    {
        head.headers.insert(header::LOCATION, HeaderValue::from_str(location)?);
    }
    if head.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")) {
        head.headers.remove(header::CONTENT_LENGTH);
        let page = String::from_utf8_lossy(&body.collect().await?.to_bytes()).replace(&access.api, "");
        return Ok(Response::from_parts(head, page.into()));
    }
    if !has_names {
        return Ok(Response::from_parts(head, Body::new(body)));
    }
    head.headers.remove(header::CONTENT_LENGTH);
    let (access, mut unfinished) = (Arc::clone(access), Vec::new());
    let pieces = body.into_data_stream().map(Some).chain(futures::stream::iter([None]));
    let lines = pieces.map(move |piece| {
        let is_last = piece.is_none();
        let piece = piece.transpose()?.unwrap_or_default();
        let end = if is_last { Some(0) } else { piece.iter().rposition(|byte| *byte == b'\n').map(|at| at + 1) };
        let end = end.map_or(0, |end| unfinished.len() + end);
        unfinished.extend_from_slice(&piece);
        let whole: Vec<_> = unfinished.drain(..end).collect();
        Ok::<_, kube::Error>(Bytes::from(with_dns_names(&String::from_utf8_lossy(&whole), &access.owner)))
    });
    Ok(Response::from_parts(head, Body::from_stream(lines)))
}

/// Replaces each word of a text for which `replace` has another one.
fn replace_words(text: &str, replace: impl Fn(&str) -> Option<String>) -> String {
    let is_border = |letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter);
    let mut result = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_border) {
        let word = piece.trim_end_matches(is_border);
        result += replace(word).as_deref().unwrap_or(word);
        result += &piece[word.len()..];
    }
    result
}

fn with_dns_names(text: &str, owner: &str) -> String {
    replace_words(text, |word| {
        let (namespace, rest) = word.strip_prefix(owner)?.strip_prefix('_')?.split_once('_')?;
        let (service, suffix) = rest.split_at(rest.find(['_', '.']).unwrap_or(rest.len()));
        Some(format!("{service}.{namespace}.svc{suffix}"))
    })
}

fn with_own_names(text: &str, owner: &str) -> String {
    replace_words(text, |word| {
        let (name, suffix) =
            word.split_once(".svc").filter(|(_, suffix)| suffix.is_empty() || suffix.starts_with('_'))?;
        let (service, namespace) = name.split_once('.').filter(|(_, namespace)| !namespace.contains('.'))?;
        Some(format!("{owner}_{namespace}_{service}{suffix}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_services_are_those_of_dns() {
        for (own, shown) in [
            (r#"{"To":"k8s_dc1_shop_web-svc","From":"shop/web"}"#, r#"{"To":"web-svc.shop.svc","From":"shop/web"}"#),
            ("?to=k8s_dc1_shop_api_http-80&é", "?to=api.shop.svc_http-80&é"),
            ("k8s_dc1 k8s_dc1_controller k8s_dc12_a_b", "k8s_dc1 k8s_dc1_controller k8s_dc12_a_b"),
        ] {
            assert_eq!([with_dns_names(own, "k8s_dc1"), with_own_names(shown, "k8s_dc1")], [shown, own]);
        }
    }
}
