//! Tests TLS connections of client agents to the server port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use weft_raft::TransportError;
use weft_raft::peer::{OtherAgents, PeerIdentity, connect_stream, serve};
use weft_settings::Config;
use weft_settings::join_secret::generate;

use super::super::{PeerTls, check, client_tls};
use super::certificate_files::Operator;
use super::support::{Yes, config, meet, peer_tls};

/// Counts the client agents that a server has accepted.
#[derive(Default)]
struct Counter(AtomicUsize);

impl OtherAgents for Counter {
    fn serve_client(&self, _: TlsStream<TcpStream>, _: SocketAddr, _: CancellationToken) -> BoxFuture<'static, ()> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Box::pin(std::future::ready(()))
    }

    fn serve_token(&self, _: TlsStream<TcpStream>, _: SocketAddr, _: CancellationToken) -> BoxFuture<'static, ()> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Box::pin(std::future::ready(()))
    }

    fn serve_datacenter(&self, _: TlsStream<TcpStream>, _: SocketAddr, _: CancellationToken) -> BoxFuture<'static, ()> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Box::pin(std::future::ready(()))
    }
}

/// Connects an agent to a server. Returns the result and the number of agents that the server has accepted.
async fn connect(agent: &PeerTls, server: &PeerTls) -> (Result<(), TransportError>, usize) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let counter = Arc::new(Counter::default());
    let identity = Arc::new(PeerIdentity::new(2, "dc1"));
    let clients: Arc<dyn OtherAgents> = counter.clone();
    let serving = serve(listener, server.tls(), Arc::new(Yes), Some(clients), identity, CancellationToken::new());
    let _serving = AbortOnDropHandle::new(tokio::spawn(serving));
    let reached = connect_stream(&address, &agent.tls()).await.map(drop);
    // The server may accept the client agent a moment after the handshake.
    for _ in 0..100 {
        if reached.is_err() || counter.0.load(Ordering::SeqCst) > 0 {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    (reached, counter.0.load(Ordering::SeqCst))
}

fn agent(config: &Config) -> PeerTls {
    client_tls(config).unwrap()
}

#[tokio::test]
async fn an_agent_with_the_join_secret_is_accepted() {
    let config = config("dc1", &generate());
    assert_eq!(connect(&agent(&config), &peer_tls(&config, 2)).await, (Ok(()), 1));
}

/// The servers have certificates of an operator, the client agents have none: they must be accepted with the join
/// secret, but other servers must not.
#[tokio::test]
async fn with_auto_encrypt_the_join_secret_is_enough_for_agents_but_not_for_servers() {
    let operator = Operator::new();
    let secret = generate();
    let server = |allows: bool| {
        let mut server = operator.server("server");
        server.security.encrypt = Some(secret.as_str().into());
        server.security.auto_encrypt.allows = allows;
        peer_tls(&server, 2)
    };
    let with_server_cas = |secret: &str, ca: &Operator| {
        let mut config = config("dc1", secret);
        config.security.auto_encrypt.servers_of = Some(ca.ca());
        agent(&config)
    };
    assert_eq!(connect(&with_server_cas(&secret, &operator), &server(true)).await, (Ok(()), 1));
    for (agent, server) in [
        (with_server_cas(&secret, &operator), server(false)),
        (with_server_cas(&generate(), &operator), server(true)),
        (with_server_cas(&secret, &Operator::new()), server(true)),
    ] {
        assert!(matches!(connect(&agent, &server).await, (Err(TransportError::Refused(_)), 0)));
    }
    let other = peer_tls(&config("dc1", &secret), 1);
    assert!(meet(other.tls(), server(true).tls()).await.0.is_err(), "a server with only the join secret");
}

#[tokio::test]
async fn another_secret_and_another_datacenter_are_named_as_the_reason() {
    let (secret, server) = (generate(), |secret: &str| peer_tls(&config("dc1", secret), 2));
    for (agent, text) in [
        (agent(&config("dc1", &generate())), "the join secret (encrypt)"),
        (agent(&config("dc2", &secret)), "names server.dc1.consul"),
    ] {
        let (reached, count) = connect(&agent, &server(&secret)).await;
        let Err(TransportError::Refused(why)) = reached else { panic!("{reached:?}") };
        assert!(why.contains(text) && count == 0, "{why}");
    }
}

#[tokio::test]
async fn certificates_of_servers_and_agents_are_not_interchangeable() {
    let config = config("dc1", &generate());
    let server = peer_tls(&config, 1);
    let agent = agent(&config);
    // Each agent uses its own certificate with the ALPN protocol of the other's role, which must be refused.
    for (from, client) in [(&server, &agent), (&agent, &server)] {
        let mut tls = from.tls();
        let mut odd = (*tls.client).clone();
        odd.alpn_protocols.clone_from(&client.tls().client.alpn_protocols);
        tls.client = Arc::new(odd);
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let counter = Arc::new(Counter::default());
        let identity = Arc::new(PeerIdentity::new(2, "dc1"));
        let clients: Arc<dyn OtherAgents> = counter.clone();
        let there = peer_tls(&config, 2).tls();
        let serving = serve(listener, there, Arc::new(Yes), Some(clients), identity, CancellationToken::new());
        let _serving = AbortOnDropHandle::new(tokio::spawn(serving));
        let reached = connect_stream(&address, &tls).await.map(drop);
        assert!(matches!(&reached, Err(TransportError::Refused(_))), "{reached:?}");
        assert_eq!(counter.0.load(Ordering::SeqCst), 0);
    }
}

#[tokio::test]
async fn certificates_may_name_the_configured_domain() {
    let operator = Operator::new();
    let in_lab = |name: &str| {
        let mut config = operator.issue(name, &[name], |_| {});
        config.dns.domain = "Lab.".parse().unwrap();
        config
    };
    let server = peer_tls(&in_lab("server.dc1.lab"), 2);

    for name in ["client.dc1.lab", "client.dc1.consul"] {
        assert_eq!(connect(&agent(&in_lab(name)), &server).await, (Ok(()), 1), "{name}");
    }
    assert!(meet(peer_tls(&in_lab("server.dc1.consul"), 1).tls(), server.tls()).await.0.is_ok());

    for name in ["client.dc1.lab", "server.dc2.lab", "server.dc1.other", "*.dc1.lab"] {
        let refusal = check(&in_lab(name), false).unwrap_err().to_string();
        assert!(refusal.contains("must name server.dc1.lab") && refusal.contains("--domain lab"), "{refusal}");
    }
    let without_domain = peer_tls(&operator.server("other"), 1);
    assert!(meet(without_domain.tls(), server.tls()).await.0.is_err());
}

#[tokio::test]
async fn a_client_agent_connects_with_the_certificate_of_the_servers_and_is_warned() {
    let operator = Operator::new();
    let server = operator.server("shared");
    let mut client = server.clone();
    client.server = false;
    assert_eq!(connect(&agent(&client), &peer_tls(&server, 2)).await, (Ok(()), 1));
    assert!(check(&client, false).unwrap()[0].contains("weft tls cert create --client"));
}
