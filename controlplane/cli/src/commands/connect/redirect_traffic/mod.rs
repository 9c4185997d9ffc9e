//! `weft connect redirect-traffic`: lets the kernel redirect the connections of applications to a transparent proxy.

#[cfg(feature = "k8s")]
mod pod;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::{Client, HttpFlags, encode_segment};
use weft_launcher::nftables::{self, MARK, ROUTES, Rules, TABLE, is_network, removal};
use weft_model::catalog::{ConfigKey, ProxyMode, ServiceKind, TransparentProxy};
use weft_state::wire::service::AgentService;

use super::lookup;
use crate::output;

/// Redirect the TCP connections of applications to their transparent proxy
///
/// The command writes rules of nftables for this machine, or for a network namespace. It needs root and the program nft.
/// Run the proxy as a user of its own, whose connections are not redirected.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft connect redirect-traffic --proxy-id web-sidecar-proxy --proxy-uid 5678
  weft connect redirect-traffic --proxy-id web-sidecar-proxy --proxy-uid 5678 --exclude-outbound-port 5432 --print
  weft connect redirect-traffic --remove")]
pub(crate) struct RedirectTraffic {
    /// ID of the proxy, whose registration has its ports and the ports that anybody may call
    #[arg(long, value_name = "ID", required_unless_present_any = ["proxy_inbound_port", "remove"])]
    proxy_id: Option<String>,
    /// Numeric ID of the user that runs the proxy
    #[arg(long, value_name = "UID", required_unless_present = "remove")]
    proxy_uid: Option<u32>,
    /// Port of the proxy for inbound connections [default: that of the registration]
    #[arg(long, value_name = "PORT")]
    proxy_inbound_port: Option<u16>,
    /// Port of the proxy for inbound connections to one port of the application; may be given several times [default:
    /// the named ports of the registration]
    #[arg(long, value_name = "PORT:PROXY PORT", value_parser = port_pair)]
    inbound_port: Vec<(u16, u16)>,
    /// Port of the proxy for outbound connections [default: that of the registration, else 15001]
    #[arg(long, value_name = "PORT")]
    proxy_outbound_port: Option<u16>,
    /// Port whose inbound connections are not redirected; may be given several times
    #[arg(long, value_name = "PORT", value_delimiter = ',')]
    exclude_inbound_port: Vec<u16>,
    /// Address whose inbound connections are not redirected; may be given several times
    #[arg(long, value_name = "IP")]
    exclude_inbound_address: Vec<IpAddr>,
    /// Port to which outbound connections are not redirected; may be given several times
    #[arg(long, value_name = "PORT")]
    exclude_outbound_port: Vec<u16>,
    /// Network to which connections are not redirected, such as 10.0.0.0/8; may be given several times
    #[arg(long, value_name = "NETWORK")]
    exclude_outbound_cidr: Vec<String>,
    /// Numeric ID of another user whose connections are not redirected; may be given several times
    #[arg(long, value_name = "UID")]
    exclude_uid: Vec<u32>,
    /// IP address of the agent's DNS, to which queries are redirected
    #[arg(long, value_name = "IP")]
    consul_dns_ip: Option<IpAddr>,
    /// Port of the agent's DNS, to which queries are redirected [default: 8600 with --consul-dns-ip]
    #[arg(long, value_name = "PORT")]
    consul_dns_port: Option<u16>,
    /// Drop inbound connections over IPv6, which would reach the application without the proxy; with --remove, also
    /// remove this rule
    #[arg(long)]
    refuse_ipv6: bool,
    /// Redirect IPv6 like IPv4 [default: with listen_ipv6 in the registration]
    #[arg(long, conflicts_with = "proxy_id")]
    ipv6: bool,
    /// Refuse the outgoing packets that the proxy does not see: UDP except DNS, and IPv6 unless it is redirected
    #[arg(long)]
    refuse_unproxied: bool,
    /// Network namespace in which to write the rules
    #[arg(long, value_name = "FILE")]
    netns: Option<PathBuf>,
    /// Print the rules for nft instead of writing them
    #[arg(long)]
    print: bool,
    /// Remove all rules of this command
    #[arg(long, conflicts_with_all = ["proxy_id", "proxy_uid", "proxy_inbound_port"])]
    remove: bool,
    #[command(flatten)]
    http: HttpFlags,
}

impl RedirectTraffic {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let rules = if self.remove { None } else { Some(self.rules(env).await?) };
        let script = rules.as_ref().map_or_else(|| removal(self.refuse_ipv6), Rules::script);
        if self.print {
            return output::finish(&script);
        }
        self.run_with("nft", &["-f", "-"], Some(&script))?;
        // Former rules may have redirected IPv6. An error means that they have not.
        if rules.as_ref().is_none_or(|rules| !rules.has_ipv6)
            && self.run_with("nft", &["list", "chain", "ip6", TABLE, "outbound"], None).is_ok()
        {
            self.run_with("nft", &["delete", "table", "ip6", TABLE], None)?;
        }
        if !self.refuse_unproxied || self.remove {
            // An error means that there is no such table.
            let _ = self.run_with("nft", &["delete", "table", nftables::UNPROXIED], None);
        }
        // Errors mean that there is no such rule and no such route.
        let _ = self.run_with("ip", &["rule", "del", "fwmark", MARK, "lookup", ROUTES], None);
        let _ = self.run_with("ip", &["route", "flush", "table", ROUTES], None);
        if rules.is_some_and(|rules| rules.uses_tproxy) {
            self.run_with("ip", &["rule", "add", "fwmark", MARK, "lookup", ROUTES], None)?;
            self.run_with("ip", &["route", "add", "local", "default", "dev", "lo", "table", ROUTES], None)?;
        }
        Ok(DONE)
    }

    async fn rules(&self, env: &Env) -> Result<Rules, Failure> {
        self.with_flags(match &self.proxy_id {
            Some(id) => Some(registered(&self.http.client(env)?.with_service_tokens().await?, id).await?),
            None => None,
        })
    }

    fn with_flags(&self, registered: Option<Rules>) -> Result<Rules, Failure> {
        if let Some(wrong) = self.exclude_outbound_cidr.iter().find(|network| !is_network(network)) {
            return Err(Failure::new(format!("--exclude-outbound-cidr: {wrong:?} is not a network")));
        }
        let registered =
            registered.unwrap_or_else(|| Rules { outbound_port: TransparentProxy::PORT, ..Rules::default() });
        let dns = match (self.consul_dns_ip, self.consul_dns_port) {
            (None, None) => None,
            (ip, port) => Some(SocketAddr::new(ip.unwrap_or([127, 0, 0, 1].into()), port.unwrap_or(8600))),
        };
        if dns.is_some_and(|dns| dns.is_ipv6()) {
            return Err(Failure::new("--consul-dns-ip: only IPv4 is supported"));
        }
        Ok(Rules {
            uids: self.proxy_uid.iter().chain(&self.exclude_uid).copied().collect(),
            outbound_port: self.proxy_outbound_port.unwrap_or(registered.outbound_port),
            inbound_port: self.proxy_inbound_port.or(registered.inbound_port),
            inbound_ports: registered.inbound_ports.into_iter().chain(self.inbound_port.iter().copied()).collect(),
            excluded_inbound_ports: [&self.exclude_inbound_port[..], &registered.excluded_inbound_ports].concat(),
            excluded_outbound_ports: self.exclude_outbound_port.clone(),
            excluded_cidrs: self.exclude_outbound_cidr.clone(),
            excluded_callers: self.exclude_inbound_address.clone(),
            has_ipv6: self.ipv6 || registered.has_ipv6,
            dns,
            refuses_ipv6: self.refuse_ipv6,
            refuses_unproxied: self.refuse_unproxied,
            ..registered
        })
    }

    /// Runs a program with this input, in the network namespace if one is given.
    fn run_with(&self, program: &str, arguments: &[&str], input: Option<&str>) -> Result<(), Failure> {
        let mut command = match &self.netns {
            Some(namespace) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net={}", namespace.display())).arg(program);
                command
            }
            None => Command::new(program),
        };
        nftables::run(command.args(arguments), input.unwrap_or_default()).map(drop)
    }
}

/// The ports in the registration of a proxy.
async fn registered(client: &Client, id: &str) -> Result<Rules, Failure> {
    let service = async |id: &str| {
        client.get(format!("/v1/agent/service/{}", encode_segment(id))).read::<AgentService<'static>>().await
    };
    let registered = service(id).await.context(format!("cannot read the registration of {id}"))?;
    let mut sidecar = effective(client, id).await.unwrap_or(registered);
    let own = sidecar.proxy.take().unwrap_or_default();
    if !sidecar.kind.is(ServiceKind::ConnectProxy) {
        return Err(Failure::new(format!("--proxy-id: {id} is no proxy, such as {id}-sidecar-proxy")));
    }
    if own.mode != Some(ProxyMode::Transparent.into()) {
        return Err(Failure::new(format!(
            "--proxy-id: {id} does not have mode = \"transparent\" in its proxy settings"
        )));
    }
    let settings = own.transparent_proxy.unwrap_or_default();
    let config = own.config.unwrap_or_default();
    // A port of the application that has a listener of its own in the proxy.
    let application = service(own.destination_service_id.unwrap_or_default().as_str()).await.unwrap_or_default();
    let named = |service: &AgentService<'_>| {
        let all = service.ports.iter().filter(|one| !one.default && one.port != 0);
        all.map(|one| (one.name.clone(), one.port)).collect::<BTreeMap<_, _>>()
    };
    let listeners = named(&sidecar);
    let inbound_ports = named(&application).into_iter().filter_map(|(name, port)| Some((port, *listeners.get(&name)?)));
    let exposed = own.expose.paths.iter().map(|path| path.listener_port).filter(|port| *port != 0);
    let of_admin = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_ready_bind_addr"];
    let of_admin = of_admin.iter().filter_map(|key| config.get(*key)?.as_str()?.rsplit(':').next()?.parse().ok());
    let bind_port = ConfigKey::BindPort.port(&config);
    Ok(Rules {
        outbound_port: settings.port(),
        inbound_port: bind_port.into_iter().chain([sidecar.port]).find(|port| *port != 0),
        inbound_ports: inbound_ports.collect(),
        excluded_inbound_ports: exposed.chain(of_admin).collect(),
        uses_tproxy: settings.tproxy,
        has_ipv6: ConfigKey::ListenIpv6.is_on(&config) && !settings.tproxy,
        ..Rules::default()
    })
}

/// The registration of a proxy with the settings of config entries. `None` if the catalog does not have it yet.
async fn effective(client: &Client, id: &str) -> Option<AgentService<'static>> {
    let node = lookup::agent(client).await.ok()??.config.node_name;
    let request = client.get(format!("/v1/catalog/node-services/{}", encode_segment(&node)));
    let found = lookup::node_services(request.param("merge-central-config", "")).await.ok()?;
    found.into_iter().find(|service| service.id.as_str() == id)
}

fn port_pair(text: &str) -> Result<(u16, u16), &'static str> {
    let pair = text.split_once(':').and_then(|(own, of_proxy)| Some((own.parse().ok()?, of_proxy.parse().ok()?)));
    pair.ok_or("expected two ports, such as 9090:21001")
}
