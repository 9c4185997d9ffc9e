//! The messages that an agent sends to systemd (`Type=notify`), received on a test socket.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use weft_testkit::{Cluster, Server, Setup};

/// The time limit for a message to systemd. The first one arrives after the agent's start.
const TIMEOUT: Duration = Duration::from_secs(40);

struct NotifySocket(UnixDatagram);

impl NotifySocket {
    /// Creates the test socket, and the environment variables with which the agent finds the socket.
    fn new(path: &Path, more: &[(&str, &str)]) -> (Self, Vec<(String, String)>) {
        let socket = UnixDatagram::bind(path).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let more = more.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let environment = [("NOTIFY_SOCKET".to_owned(), path.to_str().unwrap().to_owned())];
        (Self(socket), environment.into_iter().chain(more).collect())
    }

    fn receive(&self) -> String {
        let mut message = [0; 512];
        let length = self.0.recv(&mut message).expect("expected a message");
        String::from_utf8(message[..length].to_vec()).unwrap()
    }

    /// The agent's next message to systemd other than a watchdog ping.
    fn receive_state(&self) -> String {
        std::iter::repeat_with(|| self.receive()).find(|message| message != "WATCHDOG=1\n").unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_notifies_systemd_of_its_state() {
    let mut cluster = Cluster::start(0);
    let net = cluster.subnet();
    let (unit, environment) = NotifySocket::new(&cluster.path().join("client.sock"), &[]);
    let client = Setup {
        name: "c1".to_owned(),
        address: format!("{net}.101"),
        data_dir: cluster.path().join("c1"),
        is_server: false,
        expect: 0,
        retry_join: vec![format!("{net}.1")],
        environment,
        ..cluster.alone(1)
    };
    let client = Server::start(client, cluster.path());
    client.get("/v1/agent/services").await;
    // A client agent that has not reached a server is not ready, even after a reload.
    client.signal("HUP");
    unit.0.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert!(unit.0.recv(&mut [0; 512]).is_err(), "expected no message before the agent has joined");
    unit.0.set_read_timeout(Some(TIMEOUT)).unwrap();

    let (of_server, environment) =
        NotifySocket::new(&cluster.path().join("server.sock"), &[("WATCHDOG_USEC", "200000")]);
    let place = cluster.add(Setup { expect: 1, environment, ..cluster.setup(1) });
    assert_eq!(of_server.receive(), "READY=1\n");
    assert_eq!(of_server.receive(), "WATCHDOG=1\n");
    assert_eq!(of_server.receive(), "WATCHDOG=1\n");
    assert_eq!(unit.receive(), "READY=1\n");

    cluster.servers[place].signal("HUP");
    let reloading = of_server.receive_state();
    let since = reloading.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").expect(&reloading);
    assert!(since.trim().parse::<u64>().is_ok_and(|since| since > 0), "{reloading}");
    assert_eq!(of_server.receive_state(), "READY=1\n");
    cluster.servers[place].terminate().await;
    assert_eq!(of_server.receive_state(), "STOPPING=1\n");
}
