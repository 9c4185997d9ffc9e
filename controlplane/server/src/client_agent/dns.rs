//! DNS of a client agent: servers answer the queries for weft's domain, with the DNS settings of this agent.

use std::net::IpAddr;
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use tokio::time::timeout;
use weft_agent_link::connection::SendError;
use weft_agent_link::message::{DNS, DNS_CLIENT, DNS_SETTINGS, DNS_TRANSPORT, TOKEN};
use weft_dns::{Relay, Settings, Transport};

use super::cluster::ClientCluster;

/// The time limit for a server's DNS response. It is shorter than the five seconds after which DNS clients retry.
const ANSWER_MAX: Duration = Duration::from_secs(4);

/// The size limit of a server's DNS response in bytes: a DNS message has at most 65,535.
const RESPONSE_MAX: usize = 1 << 16;

/// How many times a DNS query is sent to a server if the connection is lost.
const TRIES: u32 = 3;

impl Relay for ClientCluster {
    fn ask(
        &self,
        request: Vec<u8>,
        way: Transport,
        from: Option<IpAddr>,
        settings: Settings,
    ) -> BoxFuture<'static, Option<Vec<u8>>> {
        let this = self.clone();
        async move {
            let answered = timeout(ANSWER_MAX, this.look_up(request, way, from, &settings)).await;
            let answered = answered.unwrap_or_else(|_| Err("no server answered in time".to_owned()));
            answered.inspect_err(|why| tracing::debug!(%why, "cannot forward a DNS query")).ok()
        }
        .boxed()
    }
}

impl ClientCluster {
    /// Sends a DNS query to a server and returns its response. Tries again if the connection is lost.
    async fn look_up(
        &self,
        query: Vec<u8>,
        transport: Transport,
        from: Option<IpAddr>,
        settings: &Settings,
    ) -> Result<Vec<u8>, String> {
        let settings = weft_codec::json::to_vec(settings).map_err(|error| error.to_string())?;
        let settings = HeaderValue::from_maybe_shared(settings).map_err(|error| error.to_string())?;
        let transport = match transport {
            Transport::Udp => "udp",
            Transport::Tcp => "tcp",
        };

        for _ in 0..TRIES {
            let connection = self.servers.connection().await.map_err(|error| error.to_string())?;
            let mut request = Request::post(format!("https://server{DNS}"))
                .header(TOKEN, self.acl.dns_token().reveal())
                .header(DNS_TRANSPORT, transport)
                .header(DNS_SETTINGS, settings.clone());
            if let Some(from) = from {
                request = request.header(DNS_CLIENT, from.to_string());
            }
            let request = request.body(Body::from(query.clone())).map_err(|error| error.to_string())?;

            let (head, body) = match connection.send(request).await {
                Ok(response) => response.into_parts(),
                Err(SendError::NotSent(_) | SendError::ConnectionLost(_)) => {
                    self.servers.retire(&connection);
                    continue;
                }
            };

            let body = Limited::new(body, RESPONSE_MAX).collect().await.map_err(|error| error.to_string())?.to_bytes();
            return match head.status {
                StatusCode::OK => Ok(body.to_vec()),
                status => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
            };
        }

        Err(format!("lost the connections to {TRIES} servers in a row"))
    }
}
