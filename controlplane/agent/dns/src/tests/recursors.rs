//! Tests of names outside weft's domain, which recursors resolve.

use super::*;

/// A recursor that answers every request with the result of `answer`.
async fn recursor(answer: impl Fn(Message) -> Message + Send + 'static) -> std::net::SocketAddr {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let at = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut request = [0; 4096];
        loop {
            let (length, from) = socket.recv_from(&mut request).await.unwrap();
            let answer = answer(Message::from_vec(&request[..length]).unwrap());
            socket.send_to(&answer.to_vec().unwrap(), from).await.unwrap();
        }
    });
    at
}

fn refuses(request: Message) -> Message {
    Message::error_msg(request.metadata.id, OpCode::Query, ResponseCode::Refused)
}

fn knows(request: Message) -> Message {
    let mut answer = Message::response(request.metadata.id, OpCode::Query);
    let name = request.queries[0].name.clone();
    answer.queries.clone_from(&request.queries);
    answer.answers.push(hickory_proto::rr::Record::from_rdata(name, 60, RData::A(Ipv4Addr::new(192, 0, 2, 1).into())));
    answer
}

#[tokio::test]
async fn recursors_resolve_names_outside_the_domain() {
    let rows = [row("e", "ext", "db.example.com", CheckStatus::Passing)];
    let recursors = vec![recursor(refuses).await, recursor(knows).await];
    let settings = Settings { recursors, ..settings() };
    let servers = Servers(handler(&rows, Settings { node_ttl: 77, ..self::settings() }));
    let agent = Handler::relaying(Arc::new(servers), settings.clone());
    // A server and a client agent must give the same DNS answers.
    for handler in [handler(&rows, settings), agent] {
        let answer = ask(&handler, "example.com.", RecordType::A).await;
        assert_eq!((texts(&answer), answer.metadata.id), (vec!["192.0.2.1".to_owned()], 7));
        let unknown = ask(&handler, "9.9.9.9.in-addr.arpa.", RecordType::PTR).await;
        assert_eq!(texts(&unknown), ["192.0.2.1"]);
        let alias = ask(&handler, "ext.service.consul.", RecordType::A).await;
        assert_eq!(texts(&alias), ["192.0.2.1", "db.example.com."]);
        let node = ask(&handler, "n1.node.consul.", RecordType::A).await;
        assert_eq!(node.answers[0].ttl, 0, "the settings of the agent apply, not those of the servers");
        let ours = ask(&handler, "none.service.consul.", RecordType::A).await;
        assert_eq!(ours.metadata.response_code, ResponseCode::NXDomain);
        for answer in [alias, node, ours] {
            assert!(answer.metadata.recursion_available);
        }
    }
}

/// A recursor whose answer does not fit into a datagram: it is truncated over UDP and complete over TCP.
async fn recursor_with_long_answer(addresses: u8) -> std::net::SocketAddr {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let socket = tokio::net::UdpSocket::bind(at).await.unwrap();
    tokio::spawn(async move {
        let mut request = [0; 4096];
        loop {
            let (length, from) = socket.recv_from(&mut request).await.unwrap();
            let mut answer = knows(Message::from_vec(&request[..length]).unwrap());
            answer.metadata.truncation = true;
            socket.send_to(&answer.to_vec().unwrap(), from).await.unwrap();
        }
    });
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut request).await.unwrap();
            let mut answer = knows(Message::from_vec(&request).unwrap());
            let first = answer.answers[0].clone();
            answer.answers.extend((2..=addresses).map(|number| {
                let address = Ipv4Addr::new(192, 0, 2, number);
                hickory_proto::rr::Record::from_rdata(first.name.clone(), 60, RData::A(address.into()))
            }));
            let answer = answer.to_vec().unwrap();
            stream.write_u16(u16::try_from(answer.len()).unwrap()).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    at
}

#[tokio::test]
async fn truncated_answers_of_recursors_are_requested_again_over_tcp() {
    let rows = [row("e", "ext", "db.example.com", CheckStatus::Passing)];
    let recursors = vec![recursor_with_long_answer(60).await];
    let handler = handler(&rows, Settings { recursors, ..settings() });
    let count = async |name, payload, transport| {
        let answer = handler.respond(&request(name, RecordType::A, payload), transport, None).await.unwrap();
        let answer = Message::from_vec(&answer).unwrap();
        (answer.answers.len(), answer.metadata.truncation)
    };
    assert_eq!(count("example.com.", Some(4096), Transport::Udp).await, (60, false));
    assert_eq!(count("example.com.", None, Transport::Tcp).await, (60, false));
    // Without EDNS, the recursor's complete answer does not fit into a UDP message, so the client gets the truncated
    // one.
    assert_eq!(count("example.com.", None, Transport::Udp).await, (1, true));
    // The client also gets all 60 address records for the target of a CNAME record.
    assert_eq!(count("ext.service.consul.", Some(4096), Transport::Udp).await, (61, false));
}

/// Servers that answer the requests of a client agent with the DNS settings that the agent sends along.
struct Servers(Handler);

impl crate::Relay for Servers {
    fn ask(
        &self,
        request: Vec<u8>,
        transport: Transport,
        from: Option<IpAddr>,
        settings: Settings,
    ) -> BoxFuture<'static, Option<Vec<u8>>> {
        let sent = serde_json::from_str(&serde_json::to_string(&settings).unwrap()).unwrap();
        assert_eq!(sent, Settings { recursors: Vec::new(), ..settings });
        let handler = self.0.with_settings(sent);
        Box::pin(async move { handler.respond(&request, transport, from).await })
    }
}

#[tokio::test]
async fn without_servers_the_answer_is_servfail_and_not_nxdomain() {
    struct Nobody;
    impl crate::Relay for Nobody {
        fn ask(&self, _: Vec<u8>, _: Transport, _: Option<IpAddr>, _: Settings) -> BoxFuture<'static, Option<Vec<u8>>> {
            Box::pin(std::future::ready(None))
        }
    }
    let handler = Handler::relaying(Arc::new(Nobody), settings());
    for (name, code) in [("web.service.consul.", ResponseCode::ServFail), ("example.com.", ResponseCode::Refused)] {
        let answer = ask(&handler, name, RecordType::A).await;
        assert_eq!((answer.metadata.response_code, answer.metadata.id), (code, 7), "{name}");
    }
    assert_eq!(handler.respond(b"noise", Transport::Udp, None).await, None);
}

#[tokio::test]
async fn a_silent_recursor_times_out() {
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let recursors = vec![silent.local_addr().unwrap()];
    let recursor_timeout = Duration::from_millis(50);
    let handler = handler(&[], Settings { recursors, recursor_timeout, ..settings() });
    let answer = ask(&handler, "example.com.", RecordType::A).await;
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
}
