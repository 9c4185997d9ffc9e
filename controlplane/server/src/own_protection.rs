//! Observes for the status whether this agent enforces ACLs, and which of its applications can be called past their sidecars.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use weft_base::tcp_sockets::{self, TcpState};
use weft_host::Host;
use weft_model::catalog::{Service, ServiceKind};
use weft_model::intention::DefaultPolicy;
use weft_policy::status::{Code, Grade, Observation};
use weft_probe::listening_ports;
use weft_settings::AclConfig;
use weft_state::StateView;

const LOOK_EVERY: Duration = Duration::from_secs(5);

pub(crate) fn of_acls(acl: &AclConfig) -> Observation {
    let fault = match (acl.enabled, acl.default_policy) {
        (false, _) => Some("has ACLs disabled"),
        (true, DefaultPolicy::Allow) => Some("has the ACL default policy allow"),
        (true, DefaultPolicy::Deny) => None,
    };
    Observation::of_agent(Code::AclsEnforced, fault.map(str::to_owned))
}

/// Compares the listeners of the machine with the sidecars of this agent. Runs forever.
pub(crate) async fn watch_listeners(host: Host) {
    loop {
        let mut sidecars = StateView::untracked(&host.store.current()).node_services(&host.agent.node.name);
        sidecars.retain(|stored| stored.value.kind == ServiceKind::ConnectProxy);

        let mut observations = Vec::new();
        if !sidecars.is_empty() {
            let listeners = weft_tasks::spawn_blocking(listeners).await.unwrap_or_default();
            observations.extend(sidecars.iter().filter_map(|sidecar| bypass(&sidecar.value, &listeners)));
        }
        host.status.replace(Code::SidecarRequired, observations);
        tokio::time::sleep_until(weft_tasks::next_tick(LOOK_EVERY)).await;
    }
}

/// The TCP listeners, by their ports. Blocks.
fn listeners() -> BTreeSet<(u16, IpAddr)> {
    let entry = |address: SocketAddr| (address.port(), address.ip());
    if let Ok(sockets) = listening_ports::sockets() {
        return sockets.into_iter().map(|socket| entry(socket.address)).collect();
    }

    let sockets = tcp_sockets::read("self").into_iter();
    sockets.filter(|socket| socket.state == TcpState::Listen).map(|socket| entry(socket.local)).collect()
}

/// Whether the application of a sidecar listens on an address other than loopback; `None` if the agent cannot see that.
fn bypass(sidecar: &Service, listeners: &BTreeSet<(u16, IpAddr)>) -> Option<Observation> {
    let proxy = sidecar.proxy.as_ref()?;
    let at_port = |port: u16| {
        let from_port = listeners.range((port, IpAddr::from([0, 0, 0, 0]))..);
        from_port.take_while(move |(other, _)| *other == port).map(|(_, ip)| *ip)
    };

    // A sidecar that does not listen here has a network namespace of its own, and so has its application.
    at_port(sidecar.port).next()?;
    if !proxy.local_service_socket_path.is_empty() {
        return None;
    }

    let called = proxy.local_service_address.parse::<IpAddr>().ok();
    let is_application =
        |ip: &IpAddr| ip.is_unspecified() || called.is_none_or(|called| called.is_loopback() || called == *ip);
    let (grade, evidence) = match at_port(proxy.local_service_port).filter(is_application).find(|ip| !ip.is_loopback())
    {
        Some(ip) => (Grade::Note, format!("listens on {}", SocketAddr::new(ip, proxy.local_service_port))),
        None => (Grade::Holds, String::new()),
    };
    Some(Observation::new(Code::SidecarRequired, proxy.destination_service_id.as_str(), grade, evidence))
}

#[test]
fn only_a_listener_beside_the_sidecar_and_outside_loopback_is_a_bypass() {
    let proxy = weft_model::catalog::Proxy { local_service_port: 80, ..Default::default() };
    let sidecar = Service { port: 21000, proxy: Some(proxy.into()), ..Service::default() };
    let evidence = |listeners: &[&str]| {
        let addresses = listeners.iter().filter_map(|address| address.parse::<SocketAddr>().ok());
        let listeners = addresses.map(|address| (address.port(), address.ip())).collect();
        bypass(&sidecar, &listeners).map(|observation| observation.evidence).unwrap_or_default()
    };

    assert_eq!(evidence(&["0.0.0.0:21000", "[::]:80"]), "listens on [::]:80");
    assert_eq!(evidence(&["0.0.0.0:21000", "127.0.0.1:80", "10.0.0.1:80"]), "listens on 10.0.0.1:80");
    assert_eq!(evidence(&["0.0.0.0:21000", "127.0.0.1:80", "0.0.0.0:81"]), "");
    assert_eq!(evidence(&["0.0.0.0:80"]), "");
}
