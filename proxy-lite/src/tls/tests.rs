//! The handshake and the records, with rustls's own record layer on the other side, and with invalid records.

mod certificates;
mod settings;

use std::io;
use std::sync::Arc;

use rand::RngExt as _;
use rustls::CipherSuite::{self, *};
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{AlertDescription, ClientConfig, Error, RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::records::{HEADER, record_length};
use super::{TlsStream, handshake, provider};
use crate::buffer::Reader;

const SUITES: [CipherSuite; 6] = [
    TLS13_AES_128_GCM_SHA256,
    TLS13_AES_256_GCM_SHA384,
    TLS13_CHACHA20_POLY1305_SHA256,
    TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// The settings of both sides. rustls sends records of at most `fragment` bytes, also in the handshake.
fn configs(suite: CipherSuite, fragment: Option<usize>) -> (Arc<ClientConfig>, Arc<ServerConfig>) {
    let made = rcgen::generate_simple_self_signed(["api".into()]).unwrap();
    let provider = Arc::new(provider(&[suite]));
    let versions = [provider.cipher_suites[0].version()];
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&versions).unwrap();
    let mut client = client.with_root_certificates(roots).with_no_client_auth();
    let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let mut server = server.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    (client.enable_secret_extraction, client.max_fragment_size) = (true, fragment);
    (server.enable_secret_extraction, server.max_fragment_size) = (true, fragment);
    (client.alpn_protocols, server.alpn_protocols) = (vec![b"h2".into()], vec![b"h2".into()]);
    (Arc::new(client), Arc::new(server))
}

fn name() -> ServerName<'static> {
    ServerName::try_from("api").unwrap()
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let server = listener.accept().await.unwrap().0;
    [&client, &server].into_iter().for_each(|socket| socket.set_nodelay(true).unwrap());
    (client, server)
}

/// An own client and an own server, which has sent no session tickets.
async fn pair(suite: CipherSuite) -> (TlsStream, TlsStream) {
    let (client, mut server) = configs(suite, None);
    let (calling, called) = sockets().await;
    Arc::make_mut(&mut server).send_tls13_tickets = 0;
    let both = tokio::try_join!(handshake::connect(calling, client, name(), vec![]), handshake::accept(called, server));
    both.map(|(client, server)| (client.0, server.0)).unwrap()
}

/// All data until the end of a connection, and how that has ended.
async fn read_all(stream: &mut TlsStream) -> (Vec<u8>, io::Result<()>) {
    let mut input = Vec::new();
    let mut reader = Reader::default();
    loop {
        match std::future::poll_fn(|cx| stream.poll_fill(cx, &mut reader, &mut input)).await {
            Ok(1..) => {}
            end => return (input, end.map(drop)),
        }
    }
}

#[tokio::test]
async fn rustls_gets_its_data_back_with_each_suite_and_with_new_keys() {
    let mut rng = weft_testkit::seeded();
    for (suite, is_client) in SUITES.into_iter().flat_map(|suite| [(suite, false), (suite, true)]) {
        let fragment = rng.random_bool(0.5).then(|| rng.random_range(32..2000));
        let (client, server) = configs(suite, fragment);
        let (own, other) = sockets().await;
        let mut parts = Vec::from_iter((0..8).map(|_| vec![0; 1 << rng.random_range(0..18)]));
        parts.iter_mut().for_each(|part| rng.fill(part.as_mut_slice()));
        let ours = async {
            let (mut own, _) = match is_client {
                true => handshake::connect(own, Arc::clone(&client), name(), vec![b"h2".into()]).await,
                false => handshake::accept(own, Arc::clone(&server)).await,
            }?;
            assert_eq!(own.session.server_name.as_deref(), (!is_client).then_some("api"));
            assert_eq!((own.session.protocol.as_deref(), own.session.suite), (Some(&b"h2"[..]), Some(suite)));
            if own.session.is_tls_13 {
                own.records.encrypted_max = 20_000;
            }
            let (data, end) = read_all(&mut own).await;
            let mut rest = end.map(|()| data.as_slice())?;
            while !rest.is_empty() {
                rest = &rest[std::future::poll_fn(|cx| own.poll_write(cx, rest)).await?..];
            }
            std::future::poll_fn(|cx| own.poll_shutdown(cx)).await
        };
        let theirs = async {
            let mut other: tokio_rustls::TlsStream<_> = if is_client {
                TlsAcceptor::from(Arc::clone(&server)).accept(other).await?.into()
            } else {
                TlsConnector::from(Arc::clone(&client)).connect(name(), other).await?.into()
            };
            for part in &parts {
                other.write_all(part).await?;
                // TLS 1.2 has no new keys.
                let _ = match &mut other {
                    tokio_rustls::TlsStream::Client(stream) => stream.get_mut().1.refresh_traffic_keys(),
                    tokio_rustls::TlsStream::Server(stream) => stream.get_mut().1.refresh_traffic_keys(),
                };
            }
            other.shutdown().await?;
            let mut echoed = Vec::new();
            other.read_to_end(&mut echoed).await.map(|_| echoed)
        };
        assert!(tokio::try_join!(ours, theirs).unwrap().1 == parts.concat(), "{suite:?}");
    }
}

#[tokio::test]
async fn changed_repeated_swapped_and_missing_records_end_the_connection_with_an_error() {
    let mut rng = weft_testkit::seeded();
    for (suite, damage) in SUITES.into_iter().flat_map(|suite| (0..12).map(move |damage| (suite, damage))) {
        let (mut client, mut server) = pair(suite).await;
        let mut records = vec![Vec::new(); 4];
        for (record, data) in records.iter_mut().zip(["one", "two", "three"]) {
            client.records.seal(data.as_bytes(), record).unwrap();
        }
        client.records.close(&mut records[3]).unwrap();
        let length = records[1].len();
        match damage {
            0 => records[1] = records[0].clone(),
            1 => records.swap(1, 2),
            2 => drop(records.remove(1)),
            3 => records.truncate(1),
            4 => records[1] = vec![21, 3, 3, 0, 2, 1, 0],
            5..10 => records[1][damage - 5] ^= 1 << rng.random_range(0..8),
            _ => records[1][rng.random_range(HEADER..length)] ^= 1 << rng.random_range(0..8),
        }
        client.tcp.write_all(&records.concat()).await.unwrap();
        client.tcp.shutdown().await.unwrap();
        let (data, end) = read_all(&mut server).await;
        assert!(data == b"one" && end.is_err(), "{suite:?}, damage {damage}: {data:?}, {end:?}");
        assert!(read_all(&mut server).await.1.is_err(), "the error stays");
        if damage < 3 {
            assert!(read_all(&mut client).await.1.unwrap_err().to_string().contains("BadRecordMac"));
        }
    }
}

#[tokio::test]
async fn only_expected_contents_are_accepted() {
    type Content<'a> = (u8, &'a [u8]);
    let update: &[u8] = &[24, 0, 0, 1, 0];
    let ticket: &[u8] = &[4, 0, 0, 1, 9];
    let tickets = [ticket, ticket].concat();
    let updates = [update, update].concat();
    // The version, whether the server sends, the records, and whether they are valid.
    let cases: [(usize, bool, &[Content<'_>], bool); 14] = [
        (0, true, &[(22, &tickets), (22, &ticket[..2]), (22, &ticket[2..]), (21, &[1, 90])], true),
        (0, true, &[(23, &[][..]); 32], true),
        (0, true, &[(0, &[23, 0, 0, 0])], true),
        (0, true, &[(23, &[][..]); 33], false),
        (0, false, &[(22, ticket)], false),
        (0, true, &[(22, &ticket[..2])], false),
        (0, true, &[(22, &updates)], false),
        (0, true, &[(22, &[24, 0, 0, 1, 2])], false),
        (0, true, &[(22, &[4, 1, 0, 1])], false),
        (0, true, &[(0, &[0, 0])], false),
        (0, true, &[(20, &[1])], false),
        (0, true, &[(23, &[7; (16 << 10) + 1])], false),
        (3, true, &[(22, &[0, 0, 0, 0])], false),
        (3, false, &[(21, &[2, 40])], false),
    ];
    for (index, (suite, server_sends, contents, is_valid)) in cases.into_iter().enumerate() {
        let (client, server) = pair(SUITES[suite]).await;
        let (mut from, mut to) = if server_sends { (server, client) } else { (client, server) };
        let mut wire = vec![];
        for (kind, content) in contents.iter().chain([&(23, &b"data"[..])]) {
            from.records.seal_record(*kind, content, &mut wire).unwrap();
        }
        let (data, _) = to.records.open(&mut wire);
        assert_eq!((&wire[..data] == b"data", to.records.end.is_none()), (is_valid, is_valid), "case {index}");
    }
}

#[tokio::test]
async fn of_random_records_in_random_pieces_only_the_data_arrives() {
    let mut rng = weft_testkit::seeded();
    let common = [0, 0, 0, 1, 1, 4, 24, 90];
    for round in 0..60 {
        let (mut client, mut server) = pair(SUITES[round % 6]).await;
        let mut wire = vec![];
        let mut sent = vec![];
        for _ in 0..4 {
            let content = Vec::from_iter((0..rng.random_range(0..8)).map(|_| common[rng.random_range(0..8)]));
            let kind = [21, 22, 22, 23, 23, 23][rng.random_range(0..6)];
            sent.extend(content.iter().filter(|_| kind == 23));
            server.records.seal_record(kind, &content, &mut wire).unwrap();
        }
        let mut waiting = Vec::new();
        let mut received = Vec::<u8>::new();
        for piece in wire.chunks(rng.random_range(1..60)) {
            waiting.extend_from_slice(piece);
            let (data, taken) = client.records.open(&mut waiting);
            received.extend(waiting.drain(..taken).take(data));
        }
        assert!(if client.records.end.is_some() { sent.starts_with(&received) } else { sent == received });
    }
}

#[tokio::test]
async fn a_key_is_replaced_at_its_limit_and_on_request_or_encrypts_nothing_more() {
    let first_length = |stream: &mut TlsStream| {
        let mut wire = Vec::new();
        stream.records.seal(&[0; 100], &mut wire).map(|()| record_length(&wire).unwrap())
    };
    let (mut client, mut server) = pair(SUITES[0]).await;
    let mut request = Vec::new();
    client.records.seal_record(22, &[24, 0, 0, 1, 1], &mut request).unwrap();
    server.records.open(&mut request);
    server.records.encrypted_max = 200;
    assert_eq!([(); 4].map(|()| first_length(&mut server).unwrap()), [27, 122, 27, 122]);
    let (mut client, _server) = pair(SUITES[3]).await;
    assert_eq!(client.records.encrypted_max, 256 << 30);
    client.records.encrypted_max = 100;
    assert!(!client.is_near_key_limit());
    assert_eq!([(); 2].map(|()| first_length(&mut client).ok()), [Some(129), None]);
    assert!(client.is_near_key_limit() && !server.is_near_key_limit());
}

#[tokio::test]
async fn a_failed_handshake_ends_at_once_with_an_alert() {
    let (client, _) = configs(SUITES[0], None);
    let (_, server) = configs(SUITES[0], None);
    let (calling, called) = sockets().await;
    let both = tokio::join!(
        handshake::connect(calling, client, name(), vec![]),
        handshake::accept(called, Arc::clone(&server))
    );
    let cause = |error: Option<io::Error>| *error.unwrap().into_inner().unwrap().downcast::<Error>().unwrap();
    assert!(matches!(cause(both.0.err()), Error::InvalidCertificate(_)));
    assert_eq!(cause(both.1.err()), Error::AlertReceived(AlertDescription::DecryptError));

    let (mut calling, called) = sockets().await;
    calling.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    assert!(matches!(cause(handshake::accept(called, server).await.err()), Error::InvalidMessage(_)));
    assert_eq!(calling.read_u8().await.unwrap(), 21);
}

#[tokio::test]
async fn a_handshake_message_may_not_fill_more_than_128_kib_with_its_records() {
    for (records, reason) in [
        (14_000, "the peer has closed the connection in the TLS handshake"),
        (15_000, "the TLS handshake is too large"),
    ] {
        // A ClientHello that announces 65,000 bytes, in records of 9 bytes with 4 bytes of content.
        let mut sent = vec![22, 3, 1, 0, 4, 1, 0, 0xfd, 0xe8];
        sent.extend([22, 3, 1, 0, 4, 0, 0, 0, 0].repeat(records));
        let (_, server) = configs(SUITES[0], None);
        let (mut calling, called) = sockets().await;

        let send = async move { calling.write_all(&sent).await };
        let (_, accepted) = tokio::join!(send, handshake::accept(called, server));
        assert_eq!(accepted.err().unwrap().to_string(), reason);
    }
}
