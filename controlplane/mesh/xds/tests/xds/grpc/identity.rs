//! The source of resource sets receives the identity of the xDS client, and the client receives the reason of a
//! refusal.

use std::sync::{Arc, Mutex};

use tonic::Code;
use weft_model::secret::Secret;
use weft_testkit::grpc_channel;
use weft_xds::StaticSource;
use weft_xds::ads::Config;
use weft_xds::session::Protocol;
use weft_xds::source::{Opening, ResourceSource, StreamRefused};

use super::client::{BOTH, Client, node};
use super::server::Server;
use crate::support::set;

/// A source of resource sets that knows the proxy `web`, and requires its token.
#[derive(Clone, Default)]
struct Guarded {
    inner: StaticSource,
    openings: Arc<Mutex<Vec<Opening>>>,
}

impl ResourceSource for Guarded {
    type Subscription = <StaticSource as ResourceSource>::Subscription;

    async fn open(&self, opening: Opening) -> Result<Self::Subscription, StreamRefused> {
        self.openings.lock().unwrap().push(opening.clone());
        match (opening.node.id.as_str(), opening.token.as_ref().map(Secret::reveal)) {
            ("web", Some("web-token")) => self.inner.open(opening).await,
            ("web", Some(_)) => Err(StreamRefused::Denied("the token belongs to another service".into())),
            ("web", None) => Err(StreamRefused::Unauthenticated("a token is required".into())),
            (id, _) => Err(StreamRefused::UnknownProxy(id.to_owned())),
        }
    }
}

#[tokio::test]
async fn refusals_have_a_status_code_and_a_reason() {
    let server = Server::with(Guarded::default(), Config::default());
    let cases = [
        ("nobody", None, Code::NotFound, "nobody"),
        ("web", None, Code::Unauthenticated, "token is required"),
        ("web", Some("api-token"), Code::PermissionDenied, "another service"),
    ];
    for protocol in BOTH {
        for (id, token, code, text) in cases {
            let channel = grpc_channel(server.address).await;
            let mut client = Client::open(channel, protocol, Some(node(id)), token).await;
            client.subscribe_all("cds").await;
            let told = client.expect_end(code).await;
            assert!(told.contains(text), "{told}");
        }
    }
}

#[tokio::test]
async fn the_source_receives_the_identity_of_the_client() {
    let server = Server::with(Guarded::default(), Config::default());
    server.source.inner.set(set("cds/a=1"));
    for protocol in BOTH {
        let channel = grpc_channel(server.address).await;
        let token = Some("web-token");
        let mut client = Client::open(channel, protocol, Some(node("web")), token).await;
        client.subscribe_all("cds").await;
        client.expect("cds a=1").await;
        let opening = server.source.openings.lock().unwrap().pop().unwrap();
        assert_eq!(opening.token.as_ref().map(Secret::reveal), token);
        assert_eq!(opening.protocol, protocol);
        assert!(opening.peer.unwrap().ip().is_loopback());
    }
}

#[tokio::test]
async fn resources_outside_the_set_do_not_exist() {
    let server = Server::start();
    server.source.set(set("sds/leaf=1"));
    for protocol in BOTH {
        let mut client = Client::connect(server.address, protocol, "web").await;
        client.subscribe("sds", &["*", "../x", "kubernetes://other", "leaf"]).await;
        let expected = match protocol {
            Protocol::Delta => "sds leaf=1 -* -../x -kubernetes://other",
            Protocol::Sotw => "sds leaf=1",
        };
        client.expect(expected).await;
        client.expect_silence().await;
    }
}
