//! A proxy between the controller and the API server, which injects faults.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// What the API server seems to do. Each change also closes all connections, and with them the watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// Connections are closed at once.
    Away,
    /// Each response takes this long.
    Slow(Duration),
    /// Each request gets status 429.
    Throttling,
    /// Each watch ends with the error that its version is too old.
    Expired,
}

/// Starts a proxy for the API server at this local port. Returns its own port, and the switch for its fault.
pub(super) async fn start(server: u16) -> (u16, watch::Sender<Fault>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (switch, faults) = watch::channel(Fault::None);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut faults = faults.clone();
            let fault = *faults.borrow_and_update();
            stream.set_nodelay(true).unwrap();
            let served = http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service_fn(move |request| answer(server, fault, request)));
            if fault != Fault::Away {
                tokio::spawn(async move {
                    tokio::select! { _ = served => {}, _ = faults.changed() => {} }
                });
            }
        }
    });
    (port, switch)
}

async fn answer(
    server: u16,
    fault: Fault,
    mut request: Request<Incoming>,
) -> Result<Response<Either<Incoming, Full<Bytes>>>, String> {
    let status = |code: u16, reason: &str| {
        format!(
            r#"{{"kind":"Status","apiVersion":"v1","status":"Failure","code":{code},"reason":"{reason}","message":"{reason}"}}"#
        )
    };
    let own = |code: u16, body: String| {
        Ok(Response::builder().status(code).header("retry-after", "1").body(Either::Right(body.into())).unwrap())
    };
    match fault {
        Fault::Throttling => return own(429, status(429, "TooManyRequests")),
        Fault::Expired if request.uri().query().is_some_and(|query| query.contains("watch=true")) => {
            tokio::time::sleep(Duration::from_millis(300)).await;
            return own(200, format!("{{\"type\":\"ERROR\",\"object\":{}}}\n", status(410, "Expired")));
        }
        Fault::Slow(delay) => tokio::time::sleep(delay).await,
        Fault::None | Fault::Away | Fault::Expired => {}
    }
    *request.uri_mut() = format!("http://127.0.0.1:{server}{}", request.uri()).parse().unwrap();
    let response = Client::builder(TokioExecutor::new()).build_http().request(request).await;
    response.map(|response| response.map(Either::Left)).map_err(|error| error.to_string())
}
