//! Writes and root rotations wait for the proxies of all servers of a cluster, and no proxy gets an older configuration
//! from another server.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};
use weft_proto::Name;
use weft_proto::envoy::core::{Node, TypedExtensionConfig};
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::envoy::listener::Listener;
use weft_proto::envoy::rate_limits::RateLimitRequest;
use weft_proto::envoy::rate_limits::rate_limit_response::Code;
use weft_proto::envoy::rate_limits::rate_limit_service_client::RateLimitServiceClient;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{self, Struct};
use weft_proto::message;
use weft_testkit::{AdsClient, Cluster, Server, Sidecar, Xds, free_port, grpc_channel, run, until_ok};

/// Repetitions of the test with a suspended server.
const ROUNDS: u32 = 8;

/// Registers `web` and its sidecar.
async fn register_web(server: &Server) {
    let web =
        json!({"Name": "web", "Port": 9, "Address": "127.0.0.1", "Connect": {"SidecarService": {"Port": free_port()}}});
    server.put("/v1/agent/service/register", &web.to_string()).await;
}

/// Opens an xDS stream as the sidecar of `web` on `n1`, at the server with this address.
async fn open(address: &str, first: DeltaDiscoveryRequest) -> AdsClient {
    open_at(address, first, None).await
}

/// `index` is that of the proxy's last response.
async fn open_at(address: &str, first: DeltaDiscoveryRequest, index: Option<u64>) -> AdsClient {
    let field = |key: &str, text| (key.to_owned(), message!(protobuf::Value { kind: Some(Kind::StringValue(text)) }));
    let index = index.map(|index| field("index", index.to_string()));
    let metadata =
        message!(Struct { fields: index.into_iter().chain([field("node_name", "n1".to_owned())]).collect() });
    let node = message!(Node { id: "web-sidecar-proxy".to_owned(), metadata: Some(metadata) });
    AdsClient::open(grpc_channel(format!("{address}:8502")).await, Xds::Delta, Some(node), None, vec![first]).await
}

fn listeners() -> DeltaDiscoveryRequest {
    AdsClient::subscription(&Listener::type_url(), &[])
}

/// The resources of a response in protobuf encoding, in which strings are readable.
fn text(response: &DeltaDiscoveryResponse) -> String {
    let bodies = response.resources.iter().filter_map(|resource| resource.resource.as_ref());
    bodies.map(|body| String::from_utf8_lossy(&body.value)).collect()
}

async fn active_root(server: &Server) -> String {
    server.get("/v1/connect/ca/roots").await["ActiveRootID"].as_str().unwrap().to_owned()
}

async fn intend(agent: &Server, action: &str, wait: &str) -> (u16, Value) {
    let path = format!("/v1/connect/intentions/exact?source=cron&destination=web&enforced={wait}");
    let reply = agent.try_send("PUT", &path, &json!({ "Action": action }).to_string()).await.unwrap();
    (reply.status, serde_json::from_slice(&reply.body).unwrap_or_else(|_| reply.text().into()))
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_a_new_root_wait_for_the_proxy_of_another_server() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader(0).await;
    let with_proxy = (leader + 1) % 3;
    let without = (leader + 2) % 3;
    register_web(&cluster.servers[with_proxy]).await;
    let _sidecar = Sidecar::start_built_in(cluster.path(), "web", &cluster.servers[with_proxy].setup.address).await;
    let agent = cluster.agent(1).await;
    assert_eq!(intend(&agent, "deny", "9s").await, (200, json!(true)));

    let asked = &cluster.servers[leader];
    let silent = &cluster.servers[with_proxy];
    let before = active_root(asked).await;
    silent.signal("STOP");
    let (status, report) = intend(asked, "allow", "100ms").await;
    assert_eq!((status, &report["Open"][0]["Standing"]), (202, &json!("unreported")), "{report}");
    assert!(report["Open"][0]["Why"].as_str().unwrap().contains(&silent.setup.name), "{report}");
    let rotation = asked.try_send("POST", "/v1/weft/rotation", "").await.unwrap().json();
    assert_eq!((&rotation["Phase"], active_root(asked).await), (&json!("staged"), before.clone()), "{rotation}");
    silent.signal("CONT");
    until_ok("the root is active", Duration::from_secs(30), async || {
        let rotation = agent.ask("/v1/weft/rotation").await?;
        if rotation["Phase"] == "active" { Ok(()) } else { Err(rotation.to_string()) }
    })
    .await;
    assert_eq!(agent.get(&format!("/v1/weft/changes/{}?wait=9s", report["Change"])).await["Complete"], true);

    // A dead server without proxies delays nothing. The leader may have changed, so the write may fail at first.
    cluster.servers[without].kill();
    until_ok("a write is enforced", Duration::from_secs(30), async || {
        match intend(&cluster.servers[with_proxy], "deny", "2s").await {
            (200, _) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_a_quorum_configures_only_a_proxy_that_has_nothing_newer() {
    let mut cluster = Cluster::formed(3).await;
    register_web(&cluster.servers[0]).await;
    let address = cluster.servers[0].setup.address.clone();
    // While this stream is open, the server has a leaf certificate for the sidecar.
    let mut earlier = open(&address, listeners()).await;
    let first = earlier.response().await.unwrap();
    let index: u64 = first.nonce.rsplit_once('@').unwrap().1.parse().unwrap();
    cluster.servers[1..].iter_mut().for_each(Server::kill);
    let fresh = async { open(&address, listeners()).await.response().await.unwrap() };
    let resume = async |index: Option<u64>, version: Option<&str>| {
        let held = first.resources.iter().map(|one| (one.name.clone(), version.unwrap_or(&one.version).to_owned()));
        let request = message!(DeltaDiscoveryRequest { initial_resource_versions: held.collect(), ..listeners() });
        open_at(&address, request, index).await
    };
    let refusal =
        async |index, version| resume(index, version).await.response().await.unwrap_err().message().to_owned();
    let taken_over = async { resume(Some(index), None).await.receive().await.unwrap_err() };
    let (fresh, ended, other, newer, unknown) = tokio::join!(
        fresh,
        taken_over,
        refusal(Some(index), Some("1")),
        refusal(Some(index + 1000), None),
        refusal(None, None)
    );
    assert!(text(&fresh).contains("public_listener"));
    assert!(ended.message().contains("try the other servers again"), "{ended}");
    assert!(other.contains("other rules than the proxy"), "{other}");
    assert!([&newer, &unknown].iter().all(|why| why.contains("may have an older configuration")), "{newer}, {unknown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_suspended_during_a_change_sends_no_older_configuration() {
    let cluster = Cluster::formed(3).await;
    register_web(&cluster.servers[0]).await;
    for round in 0..ROUNDS {
        let leader = cluster.leader(0).await;
        let awake = &cluster.servers[leader];
        let asleep = &cluster.servers[(leader + 1) % 3];
        let address = asleep.setup.address.clone();
        // While this stream is open, the server has a leaf certificate for the sidecar, so the next stream need not
        // wait for one.
        let mut earlier = open(&address, listeners()).await;
        earlier.response().await.unwrap();

        asleep.signal("STOP");
        let opened = tokio::spawn(async move { open(&address, listeners()).await.response().await.unwrap() });
        let source = format!("late{round}");
        let path = format!("/v1/connect/intentions/exact?source={source}&destination=web");
        awake.put(&path, r#"{"Action": "deny"}"#).await;
        asleep.signal("CONT");
        let first = opened.await.unwrap();
        assert!(text(&first).contains(&source), "round {round}: the listener lacks an intention that was acknowledged");
    }
}

/// Asks a server about 500 requests in each second. Returns when requests were allowed.
async fn ask_for_tokens(address: String, domain: String, time: Duration) -> Vec<Instant> {
    let channel = grpc_channel(format!("{address}:8502")).await;
    let client = RateLimitServiceClient::new(channel);
    let begun = Instant::now();
    let mut ticks = interval(Duration::from_millis(2));
    let mut asked = Vec::new();
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    while begun.elapsed() < time {
        ticks.tick().await;
        let mut client = client.clone();
        let domain = domain.clone();
        asked.push(tokio::spawn(async move {
            let reply = client.should_rate_limit(message!(RateLimitRequest { domain })).await;
            (reply.unwrap().get_ref().overall_code == i32::from(Code::Ok)).then(Instant::now)
        }));
    }
    futures::future::join_all(asked).await.into_iter().filter_map(Result::unwrap).collect()
}

/// A cluster of three servers in which the instances of `web` share this limit, and the name of the limit.
async fn with_shared_limit(per_second: u32) -> (Cluster, String) {
    let cluster = Cluster::formed(3).await;
    register_web(&cluster.servers[0]).await;
    let limits = json!({ "Shared": { "RequestsPerSecond": per_second } });
    let defaults = json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "RateLimits": limits });
    cluster.servers[0].put("/v1/config", &defaults.to_string()).await;
    let filter = AdsClient::subscription(&TypedExtensionConfig::type_url(), &["envoy.filters.http.ratelimit"]);
    let address = &cluster.servers[0].setup.address;
    let settings = text(&open(address, filter).await.response().await.unwrap());
    // The name of the limit is the service with a key of 32 digits.
    let begin = settings.find("web/").expect("the settings have the name of the limit");
    (cluster, settings[begin..begin + 36].to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxies_of_three_servers_share_a_limit() {
    let (cluster, domain) = with_shared_limit(10).await;
    let second = Duration::from_secs(1);
    let ask = |server: &Server| ask_for_tokens(server.setup.address.clone(), domain.clone(), second);
    // A server allows requests while the leader is slow, as on a busy machine.
    for _ in 0..20 {
        let allowed = futures::future::join_all(cluster.servers.iter().map(ask)).await.concat().len();
        if (1..=30).contains(&allowed) {
            return;
        }
    }
    panic!("the servers never share the limit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_agent_lists_the_proxies_of_all_servers_and_names_a_dead_one() {
    let mut cluster = Cluster::formed(3).await;
    register_web(&cluster.servers[0]).await;
    let mut sidecar =
        open(&cluster.servers[1].setup.address, AdsClient::subscription(&Secret::type_url(), &["roots"])).await;
    let first = sidecar.response().await.unwrap();
    sidecar.ack(&first).await;
    let agent = cluster.agent(9).await;
    // Each server has half a second for its answer.
    until_ok("all servers answer", Duration::from_secs(30), async || {
        let listed = agent.get("/v1/weft/proxies?all").await;
        let resources = agent.get("/v1/weft/proxies/n1/web-sidecar-proxy/resources").await;
        let found =
            [&listed["Servers"]["Answered"], &listed["Proxies"][0]["Server"], &resources["Resources"][0]["Name"]];
        if json!(found) == json!([3, "n2", "roots"]) { Ok(()) } else { Err(format!("{listed} {resources}")) }
    })
    .await;

    // The proxy has asked for no listener, so it lags.
    until_ok("its own server lists it in a brief answer", Duration::from_secs(30), async || {
        let brief = cluster.servers[1].get("/v1/weft/proxies?all&brief").await;
        if brief["Servers"]["Answered"] == 3 && brief["Proxies"][0]["Server"] == "n2" {
            Ok(())
        } else {
            Err(brief.to_string())
        }
    })
    .await;

    cluster.servers[1].kill();
    let address = format!("{}:8500", agent.setup.address);
    until_ok("the proxy is away", Duration::from_secs(30), async || {
        let shown = run(&["proxies", "--lagging", "--http-addr", &address]).await;
        let fits = shown.code == 2 && shown.stdout.contains("away") && shown.stdout.contains("not counted: n2\n");
        if fits { Ok(()) } else { Err(shown.stdout + &shown.stderr) }
    })
    .await;
}

mod alone {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "measures a rate: make nightly"]
    async fn a_shared_limit_is_kept_in_each_second() {
        let (cluster, domain) = with_shared_limit(1000).await;
        let ask =
            |server: &Server| ask_for_tokens(server.setup.address.clone(), domain.clone(), Duration::from_secs(4));
        let second = Duration::from_secs(1);
        let mut allowed = futures::future::join_all(cluster.servers.iter().map(ask)).await.concat();
        allowed.sort_unstable();
        let within = |begin: &Instant| allowed.iter().filter(|time| (*begin..*begin + second).contains(*time)).count();
        let busiest = allowed.iter().map(within).max().unwrap_or_default();
        println!("{} of 6000 requests in 4 s, {busiest} in the busiest second", allowed.len());
        assert!(busiest <= 1100 && allowed.len() > 2000, "{} allowed, {busiest} in one second", allowed.len());
    }
}
