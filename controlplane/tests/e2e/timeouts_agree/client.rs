//! Makes the call of a case, and describes what the client sees.

use std::any::Any;
use std::error::Error;
use std::io;

use futures::{StreamExt as _, stream};
use http::{HeaderMap, Response, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use weft_testkit::{AnyError, HttpConnection, chunks, one_chunk};

use super::application::{PIECES, endless};
use super::cases::{Call, Case, Sends};
use super::{CONNECT_LIMIT, SLOW};

/// Returns the description, and the connection, which the client has not closed.
pub(super) async fn call(port: u16, case: &Case) -> (String, Box<dyn Any>) {
    let version = match case.call {
        Call::Http(version) => version,
        Call::Grpc => Version::HTTP_2,
        Call::WebSocket => Version::HTTP_11,
        Call::Tcp => {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            stream.write_all(format!("{}\n", case.name).as_bytes()).await.unwrap();
            let seen = in_time(case, until_closed(&mut stream, case.sends)).await;
            // If no application is reached, the built-in proxy may reset a connection that Envoy closes.
            let is_refused = case.time.start == CONNECT_LIMIT && matches!(seen.as_str(), "closed" | "reset");
            return (if is_refused { "refused".to_owned() } else { seen }, Box::new(stream));
        }
    };
    let mut connection = HttpConnection::open(port, version).await.unwrap();
    let mut upgraded = None;
    let seen = in_time(case, async {
        let response = request(&mut connection, case).await?;
        if response.status() != 101 {
            return Ok(describe(response).await);
        }
        until_closed(upgraded.insert(TokioIo::new(hyper::upgrade::on(response).await?)), case.sends).await
    })
    .await;
    (seen, Box::new((connection, upgraded)))
}

async fn in_time(case: &Case, call: impl Future<Output = Result<String, AnyError>>) -> String {
    let ended = timeout(case.time.end, call).await;
    ended.map_or_else(|_| "no end".to_owned(), |seen| seen.unwrap_or_else(|error| cut(&*error)))
}

async fn request(connection: &mut HttpConnection, case: &Case) -> Result<Response<Incoming>, AnyError> {
    let mut headers = vec![("x-case", case.name.as_str())];
    headers.extend(case.header.iter().map(|(name, value)| (*name, value.as_str())));
    match case.call {
        Call::Grpc => headers.extend([("content-type", "application/grpc"), ("te", "trailers")]),
        Call::WebSocket => headers.extend(weft_testkit::websocket::HEADERS),
        Call::Http(_) | Call::Tcp => {}
    }
    let body = match case.sends {
        _ if case.call == Call::WebSocket => None,
        Sends::AtOnce => (case.call == Call::Grpc).then(|| one_chunk(&[0; 5][..])),
        Sends::Slowly => Some(chunks(endless().take(PIECES as usize))),
        Sends::Part => Some(chunks(endless().take(1).chain(stream::pending()))),
    };
    connection.send(case.path, &headers, body).await
}

async fn describe(response: Response<Incoming>) -> String {
    let grpc = |headers: &HeaderMap| {
        let shown = |name| Some(format!(" {name}: {}", headers.get(name)?.to_str().unwrap()));
        String::from_iter(["grpc-status", "grpc-message"].into_iter().filter_map(shown))
    };
    let (head, mut body) = response.into_parts();
    let mut text = String::new();
    let mut end = "complete".to_owned();
    while let Some(frame) = body.frame().await {
        match frame.map(|frame| frame.into_data()) {
            Ok(Ok(data)) => text += &String::from_utf8_lossy(&data),
            Ok(Err(trailers)) => text += &trailers.trailers_ref().map(grpc).unwrap_or_default(),
            Err(error) => {
                end = cut(&error);
                break;
            }
        }
    }
    // The number of pieces before a timeout varies.
    format!("{}{} {:?} {end}", head.status.as_u16(), grpc(&head.headers), text.trim_start_matches('.'))
}

/// How a stream or a connection has ended early.
fn cut(error: &(dyn Error + 'static)) -> String {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let known = causes.find_map(|cause| match cause.downcast_ref::<h2::Error>() {
        Some(error) => Some(format!("reset with {:?}", error.reason()?)),
        None => {
            (cause.downcast_ref::<io::Error>()?.kind() == io::ErrorKind::ConnectionReset).then(|| "reset".to_owned())
        }
    });
    known.unwrap_or_else(|| "closed".to_owned())
}

/// Uses a TCP connection or a WebSocket for a while if the client sends slowly, and then waits for its end.
async fn until_closed(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), sends: Sends) -> Result<String, AnyError> {
    for _ in 0..if sends == Sends::Slowly { PIECES } else { 0 } {
        sleep(SLOW / PIECES).await;
        stream.write_all(b".").await?;
        stream.read_u8().await?;
    }
    stream.read_to_end(&mut Vec::new()).await?;
    Ok("closed".to_owned())
}
