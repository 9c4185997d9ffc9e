//! The local server to which an OpenID provider sends the browser back.

use std::pin::pin;
use std::time::Duration;

use http::{Response, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use weft_client::failure::{Failure, plain_io};
use weft_host::documents::acl::OidcCallbackRequest;
use weft_http::{Body, Handler, Loopback, Server};

const PATH: &str = "/oidc/callback";

/// Servers refuse a login that takes longer.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// How long the browser may take to receive its last page.
const GRACE: Duration = Duration::from_millis(500);

pub(super) struct RedirectListener {
    listener: TcpListener,
    /// The redirect URI that leads here.
    pub(super) uri: String,
}

impl RedirectListener {
    pub(super) async fn bind(address: &str) -> Result<Self, Failure> {
        let failed = |error: std::io::Error| {
            Failure::new(format!("--oidc-callback-listen-addr: cannot listen on {address}: {}", plain_io(&error)))
        };
        let listener = TcpListener::bind(address).await.map_err(failed)?;

        let port = listener.local_addr().map_err(failed)?.port();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Ok(Self { listener, uri: format!("http://{host}:{port}{PATH}") })
    }

    /// Waits until the browser returns from `auth_url`, and returns the fields that it has brought.
    pub(super) async fn receive(self, auth_url: &str) -> Result<OidcCallbackRequest, Failure> {
        let state = parameter(auth_url.split_once('?').unwrap_or_default().1, "state");
        let (sender, mut queries) = mpsc::channel::<String>(1);
        let mut server = Server::new(weft_http::builder(), GRACE);
        let mut deadline = pin!(tokio::time::sleep(WAIT_MAX));

        let query = loop {
            let (stream, _) = tokio::select! {
                accepted = weft_http::accept(&self.listener) => accepted,
                Some(query) = queries.recv() => break query,
                () = &mut deadline => return Err(Failure::new("The browser has not returned within ten minutes")),
            };
            let state = state.clone();
            let sender = sender.clone();
            let handler = Handler::new(move |request| std::future::ready(Ok(answer(request.uri(), &state, &sender))));
            server.spawn(Box::new(stream), handler);
        };
        server.close().await;

        let error = parameter(&query, "error");
        if !error.is_empty() {
            let reason = format!("{error} {}", parameter(&query, "error_description"));
            return Err(Failure::new(format!("The provider has refused the login: {:?}", reason.trim_end())));
        }
        let code = parameter(&query, "code").as_str().into();
        Ok(OidcCallbackRequest { state, code, issuer: parameter(&query, "iss"), ..OidcCallbackRequest::default() })
    }
}

/// Any page can send the browser here, so a request without the login's `state` must not end the wait.
fn answer(uri: &Uri, state: &str, queries: &mpsc::Sender<String>) -> Response<Body> {
    let query = uri.query().unwrap_or_default();
    if uri.path() != PATH || parameter(query, "state") != state {
        return Loopback::error(StatusCode::NOT_FOUND, "This is not the login that weft is waiting for.".to_owned());
    }

    // Only the first redirect counts.
    drop(queries.try_send(query.to_owned()));
    Response::new(Body::from("You can close this tab. The terminal shows the result of the login."))
}

/// The decoded value of a query parameter; empty if it is absent.
fn parameter(query: &str, name: &str) -> String {
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    percent_decode_str(&value.unwrap_or_default().replace('+', " ")).decode_utf8_lossy().into_owned()
}
