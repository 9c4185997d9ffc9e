//! Answers one scrape with the metrics of the application and of its proxy.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::{HeaderValue, Response, StatusCode, header};
use tokio::sync::Semaphore;
use url::Url;
use weft_http::Body;

use super::Probe;
use super::request::{Failure, get};
use crate::pod::ADMIN_PORT;

/// The limits of each of the two answers, and the scrapes that are read at the same time.
const BYTES_MAX: usize = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);
static SCRAPES: Semaphore = Semaphore::const_new(2);

/// A scrape fails with the application's, so that `up` keeps its meaning.
pub(super) async fn merged(probe: &Probe, pod: IpAddr) -> Response<Body> {
    let read = async |port: u16, path: &str| -> Result<_, Failure> {
        let url = Url::parse(&format!("http://{}{path}", SocketAddr::new(pod, port)))?;
        let (head, body) = tokio::time::timeout(TIMEOUT, get(probe, &url, None, BYTES_MAX)).await??.into_parts();
        match body {
            Some(body) if head.status.is_success() => Ok(body),
            _ => Err(format!("{path} has the status {}, or more than {BYTES_MAX} bytes", head.status).into()),
        }
    };

    let _turn = SCRAPES.acquire().await;
    let (status, body) = match tokio::join!(read(probe.port, &probe.path), read(ADMIN_PORT, "/stats/prometheus")) {
        (Ok(own), of_proxy) => (StatusCode::OK, joined(&own, &of_proxy.unwrap_or_default())),
        (Err(why), _) => (StatusCode::SERVICE_UNAVAILABLE, format!("no metrics of the application: {why}\n").into()),
    };

    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4"));
    response
}

/// The last line of the format OpenMetrics would end the whole answer.
fn joined(own: &[u8], of_proxy: &[u8]) -> Vec<u8> {
    let own = own.trim_ascii_end();
    [own.strip_suffix(b"# EOF").unwrap_or(own).trim_ascii_end(), b"\n", of_proxy].concat()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_metrics_of_the_proxy_begin_on_a_new_line() {
        for own in ["up 1", "up 1\n", "up 1\n# EOF\n"] {
            assert_eq!(super::joined(own.as_bytes(), b"envoy_live 1\n"), b"up 1\nenvoy_live 1\n");
        }
    }
}
