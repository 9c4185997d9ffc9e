//! The admin interface of the proxy, with Envoy's paths and responses. It has no authentication, so only this machine
//! should reach its address.

mod config_dump;
mod log_level;
mod pages;
mod query;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::header::{CONNECTION, CONTENT_TYPE, ORIGIN};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use weft_http::{Body, Handler, Stop};
use weft_proto::envoy::core::Node;

use crate::lifecycle::Lifecycle;
use crate::stats::Stats;

pub use log_level::SetLogLevel;
use pages::Answer;
pub(crate) use view::ProxyView;

/// The pause after the admin interface could not accept a connection.
const PAUSE: Duration = Duration::from_millis(50);

/// The parts of the proxy that the admin interface shows and changes.
pub(crate) struct Admin {
    pub(crate) node: Node,
    pub(crate) threads: usize,
    pub(crate) started: Instant,
    pub(crate) view: watch::Receiver<ProxyView>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) lifecycle: watch::Sender<Lifecycle>,
    pub(crate) set_log_level: Option<SetLogLevel>,
}

impl Admin {
    /// Serves requests to the admin interface forever. Dropping the future closes all connections.
    pub(crate) async fn serve(self, listener: TcpListener) {
        let admin = Arc::new(self);
        let mut connections = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(weft_tasks::spawn_in(&mut connections, connection(Arc::clone(&admin), stream))),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
            while connections.try_join_next().is_some() {}
        }
    }

    fn answer<B>(&self, request: &Request<B>) -> Answer {
        let is_post = request.method() == Method::POST;
        // Browsers add the header `Origin` when a web page sends the request, and no web page may change the proxy.
        if is_post && request.headers().contains_key(ORIGIN) {
            return Answer::refused(StatusCode::FORBIDDEN, "requests from web pages are refused\n");
        }
        pages::answer(self, request.uri().path(), request.uri().query().unwrap_or_default(), is_post)
    }
}

/// Serves one connection to the admin interface.
async fn connection(admin: Arc<Admin>, stream: TcpStream) {
    let quit_requested = Arc::new(AtomicBool::new(false));
    let pages = Arc::clone(&admin);
    let quits = Arc::clone(&quit_requested);
    let answer = Handler::new(move |request| {
        let Answer { status, content_type, text } = pages.answer(&request);
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        if request.uri().path() == pages::QUIT && status.is_success() {
            quits.store(true, Ordering::Relaxed);
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(Ok(response))
    });

    // An error means that the client of the admin interface has closed the connection early.
    let _ =
        weft_http::serve_connection(&weft_http::builder().http1_only(), Box::new(stream), answer, Stop::never()).await;

    // Shut down only now, so that the client has received the response to its request to quit.
    if quit_requested.load(Ordering::Relaxed) {
        admin.lifecycle.send_modify(|lifecycle| lifecycle.is_ending = true);
    }
}

#[cfg(test)]
mod tests;
