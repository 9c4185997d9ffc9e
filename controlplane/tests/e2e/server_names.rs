//! Applications that speak TLS themselves: the server name selects the upstream, and the sidecars pass their TLS through.

use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use weft_testkit::{
    Agent, BuiltInProxy, OtherAuthority, SECOND, Scratch, Sidecar, any_server, callee, caller, free_port, until_ok,
};

/// A server that speaks TLS and sends its name.
async fn tls_server(name: &'static str) -> u16 {
    let identity = OtherAuthority::identity("spiffe://other/server");
    let chain = CertificateDer::pem_slice_iter(identity.chain.as_bytes()).collect::<Result<_, _>>().unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config.with_no_client_auth().with_single_cert(chain, key).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                // The client may be gone.
                let _ = stream.write_all(name.as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        }
    });
    port
}

/// What the server with this name sends.
async fn ask(config: &Arc<ClientConfig>, port: u16, name: &'static str) -> Result<String, String> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())?;
    let connecting = TlsConnector::from(Arc::clone(config)).connect(ServerName::try_from(name).unwrap(), stream);
    let mut stream = connecting.await.map_err(|error| error.to_string())?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await.map_err(|error| error.to_string())?;
    Ok(text)
}

async fn server_names_select_the_upstream(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let mut sidecars = Vec::new();
    for name in ["shop", "bank"] {
        agent.register(&callee(name, name, tls_server(name).await, free_port())).await;
        sidecars.push(Sidecar::built_in_sidecar_for(&scratch, &agent, name).await);
    }
    let port = free_port();
    let upstreams = json!([
        { "DestinationName": "shop", "LocalBindPort": port, "Config": { "server_names": ["shop.test", "*.shop.test"] } },
        { "DestinationName": "bank", "LocalBindPort": port, "Config": { "server_names": ["bank.test"] } },
    ]);
    agent.register(&caller("web", free_port(), &upstreams)).await;
    let _web = own.sidecar_for(&scratch, &agent, "web").await;
    let config = Arc::new(any_server(None));
    for (name, wanted) in [("shop.test", "shop"), ("a.shop.test", "shop"), ("bank.test", "bank")] {
        until_ok(name, SECOND, async || {
            let answer = ask(&config, port, name).await?;
            if answer == wanted { Ok(()) } else { Err(answer) }
        })
        .await;
    }
    assert!(ask(&config, port, "other.test").await.is_err(), "an unknown name leads nowhere");
    agent.intend("web", "bank", "deny").await;
    until_ok("the intention holds", SECOND, async || match ask(&config, port, "bank.test").await {
        Ok(answer) => Err(answer),
        Err(_) => Ok(()),
    })
    .await;
    assert_eq!(ask(&config, port, "shop.test").await.as_deref(), Ok("shop"));
}

#[tokio::test]
async fn envoy_selects_upstreams_by_server_name() {
    server_names_select_the_upstream(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_selects_upstreams_by_server_name() {
    server_names_select_the_upstream(BuiltInProxy::Both).await;
}
