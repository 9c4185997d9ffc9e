//! Every path by which a write reaches the catalog checks the same permissions.

use serde_json::{Value, json};
use weft_testkit::{Cluster, Server, Setup, until_ok};

use super::{ACLS, ROOT, SECOND, federation, ok, send, until};

const OTHER_ID: &str = "7a3c9f10-2b4d-4e6f-8a1b-3c5d7e9f0a2b";

/// A way by which a service instance gets into the catalog of `dc1`.
#[derive(Clone, Copy, Debug)]
enum Way {
    Catalog,
    Transaction,
    ServerAgent,
    /// The catalog's endpoint at a client agent, and at a server of another datacenter.
    ClientForwards,
    OtherDatacenter,
    ClientAgent,
    /// A client agent accepts the request of a management token, and syncs with the token in the definition.
    AntiEntropy,
}

const WAYS: [Way; 7] = [
    Way::Catalog,
    Way::Transaction,
    Way::ServerAgent,
    Way::ClientForwards,
    Way::OtherDatacenter,
    Way::ClientAgent,
    Way::AntiEntropy,
];

struct World {
    agent: Server,
    cluster: Cluster,
}

async fn token(server: &Server, name: &str, rules: &str) -> String {
    ok(server, "PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules})).await;
    let created = ok(server, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": name}]})).await;
    created["SecretID"].as_str().unwrap().to_owned()
}

fn writes(resource: &str, name: &str) -> String {
    format!("{resource} \"{name}\" {{ policy = \"write\" }}\n")
}

fn client_agent(cluster: &Cluster, number: u8, token: &str, more: &[&str]) -> Server {
    let mut setup = cluster.setup(100 + number);
    let hcl = format!(r#"acl {{ enabled = true  default_policy = "deny"  tokens {{ agent = "{token}" }} }}"#);
    setup.more.extend(["--hcl", &hcl].iter().chain(more).map(|word| (*word).to_owned()));
    let name = format!("c{number}");
    let retry_join = vec![cluster.setup(1).address];
    Server::start(Setup { name, is_server: false, retry_join, ..setup }, cluster.path())
}

async fn until_logged(agent: &Server, after: usize, text: &str) {
    let logged = async || Some(agent.log()).filter(|log| log[after..].contains(text)).ok_or_else(|| agent.log());
    until_ok(text, 20 * SECOND, logged).await;
}

impl World {
    fn server(&self) -> &Server {
        &self.cluster.servers[0]
    }

    async fn until_instance(&self, node: &str, id: &str, fits: impl Fn(&Value) -> bool) {
        until(self.server(), &format!("/v1/catalog/node/{node}"), |found| fits(&found["Services"][id])).await;
    }

    /// Registers an instance, which must succeed or else fail because the token `lacks` this permission.
    async fn register(&self, way: Way, token: &str, service: &Value, lacks: Option<&str>) {
        let server = self.server();
        let id = service["ID"].as_str().unwrap();
        let mut row = service.clone();
        row["Service"] = row.as_object_mut().unwrap().remove("Name").unwrap();
        let catalog = json!({"Datacenter": "dc1", "Node": "outside", "SkipNodeUpdate": true, "Service": row});
        let register = "/v1/catalog/register?";
        let own = "/v1/agent/service/register?";
        let mut with_token = service.clone();
        with_token["Token"] = json!(token);
        let (to, path, body, node) = match way {
            Way::Catalog => (server, register, catalog, "outside"),
            Way::Transaction => (
                server,
                "/v1/txn?",
                json!([{"Service": {"Verb": "set", "Node": "outside", "Service": row}}]),
                "outside",
            ),
            Way::ServerAgent => (server, own, service.clone(), "n1"),
            Way::ClientForwards => (&self.agent, register, catalog, "outside"),
            Way::OtherDatacenter => (&self.cluster.servers[1], register, catalog, "outside"),
            Way::ClientAgent => (&self.agent, own, service.clone(), "c1"),
            Way::AntiEntropy => (&self.agent, own, with_token, "c1"),
        };
        let syncs = matches!(way, Way::AntiEntropy);
        let logged = self.agent.log().len();
        let (status, text) = send(to, "PUT", &format!("{path}token={}", if syncs { ROOT } else { token }), &body).await;
        let is_written = |found: &Value| found["Service"] == service["Name"] && found["Kind"] == service["Kind"];
        let Some(lacks) = lacks else {
            assert_eq!(status, 200, "{way:?} {service}: {text}");
            return self.until_instance(node, id, is_written).await;
        };
        if syncs {
            until_logged(&self.agent, logged, lacks).await;
        } else {
            assert!(status != 200 && text.contains(lacks), "{way:?} {service}: {status} {text}");
        }
        self.until_instance(node, id, |found| !is_written(found)).await;
        if syncs {
            ok(&self.agent, "PUT", &format!("/v1/agent/service/deregister/{id}"), &Value::Null).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_into_the_catalog_checks_the_same_permissions() {
    let cluster = federation(2, ACLS).await;
    let mut world = World { agent: client_agent(&cluster, 1, ROOT, &[]), cluster };
    let server = world.server();
    let of_db = token(server, "db", &writes("service", "db")).await;
    let of_gateway = token(server, "gateway", &writes("service", "gateway")).await;
    let of_operator =
        token(server, "operator", "service_prefix \"new-\" { policy = \"write\" } mesh = \"write\"").await;
    let first = json!({"Kind": "mesh-gateway", "Service": "gateway", "Port": 1});
    ok(server, "PUT", "/v1/catalog/register", &json!({"Node": "outside", "Address": "127.0.0.9", "Service": first}))
        .await;
    until(server, "/v1/catalog/node/c1", Value::is_object).await;

    for way in WAYS {
        let instance = |id: &str, name: &str, kind: Option<&str>| {
            let mut service = json!({"ID": format!("{way:?}-{id}"), "Name": name, "Port": 1});
            kind.into_iter().for_each(|kind| service["Kind"] = json!(kind));
            service
        };
        let mut sidecar = instance("sidecar", "db", Some("connect-proxy"));
        sidecar["Proxy"] = json!({"DestinationServiceName": "web"});
        let gateway = Some("mesh-gateway");
        let mesh_write = Some("'mesh:write'");
        for (token, service, lacks) in [
            (&of_db, instance("a", "db", None), None),
            (&of_db, instance("b", "db", gateway), mesh_write),
            (&of_db, sidecar, Some("'service:write' on")),
            // The instance exists, and changes its kind or its name.
            (&of_db, instance("a", "db", gateway), mesh_write),
            (&of_gateway, instance("c", "gateway", gateway), None),
            (&of_gateway, instance("c", "gateway", gateway), None),
            (&of_db, instance("c", "db", None), Some("'service:write' on")),
            (&of_db, instance("d", "db", gateway), mesh_write),
            (&of_operator, instance("e", &format!("new-{way:?}"), gateway), None),
        ] {
            world.register(way, token, &service, lacks).await;
        }
    }

    // The only instance of a gateway leaves with its agent and comes back. After a deregistration, its name is new.
    let server = world.server();
    let of_single = token(server, "single", &writes("service", "single")).await;
    let single = json!({"ID": "single", "Name": "single", "Kind": "mesh-gateway", "Port": 1});
    for token in [ROOT, &of_single] {
        world.register(Way::ClientAgent, token, &single, None).await;
    }
    ok(&world.agent, "PUT", "/v1/agent/leave", &Value::Null).await;
    world.agent.ended().await;
    until(world.server(), "/v1/catalog/node/c1", Value::is_null).await;
    world.agent.restart();
    world.until_instance("c1", "single", Value::is_object).await;
    ok(&world.agent, "PUT", "/v1/agent/service/deregister/single", &Value::Null).await;
    world.until_instance("c1", "single", Value::is_null).await;
    world.register(Way::ClientAgent, &of_single, &single, Some("'mesh:write'")).await;

    no_way_replaces_another_node(&world).await;
}

/// A token with `node:write` for its own names takes neither the ID of another node, nor its name in another case.
async fn no_way_replaces_another_node(world: &World) {
    let server = world.server();
    let other = json!({"Node": "other", "ID": OTHER_ID, "Address": "127.0.0.9", "Service": {"Service": "kept"}});
    ok(server, "PUT", "/v1/catalog/register", &other).await;
    let own = token(server, "nodes", &(writes("node", "c2") + &writes("node", "OTHER"))).await;
    let by_id = json!({"Datacenter": "dc1", "Node": "c2", "ID": OTHER_ID, "Address": "127.0.0.8"});
    let by_case = json!({"Datacenter": "dc1", "Node": "OTHER", "Address": "127.0.0.8"});
    for (path, body) in [
        ("/v1/catalog/register", by_id.clone()),
        ("/v1/txn", json!([{"Node": {"Verb": "set", "Node": by_id}}])),
        ("/v1/catalog/register", by_case.clone()),
        ("/v1/txn", json!([{"Node": {"Verb": "set", "Node": by_case}}])),
        ("/v1/catalog/deregister", json!({"Datacenter": "dc1", "Node": "OTHER"})),
        ("/v1/txn", json!([{"Node": {"Verb": "delete", "Node": {"Node": "OTHER"}}}])),
    ] {
        for (to, query) in [(server, ""), (&world.agent, ""), (&world.cluster.servers[1], "dc=dc1&")] {
            let (status, text) = send(to, "PUT", &format!("{path}?{query}token={own}"), &body).await;
            assert!(
                status != 200 && text.contains("'node:write'") && text.contains("other"),
                "{body}: {status} {text}"
            );
        }
    }
    let agent = client_agent(&world.cluster, 2, &own, &["--node-id", OTHER_ID]);
    until_logged(&agent, 0, "'node:write' on \"other\"").await;
    assert_eq!(ok(server, "GET", "/v1/catalog/service/kept", &Value::Null).await[0]["Address"], "127.0.0.9");
    ok(server, "PUT", "/v1/catalog/deregister", &json!({"Node": "other"})).await;
    until(server, "/v1/catalog/node/c2", Value::is_object).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_management_token_reads_the_token_of_a_prepared_query() {
    let cluster = federation(1, ACLS).await;
    let server = &cluster.servers[0];
    let query = json!({"Name": "q", "Token": OTHER_ID, "Service": {"Service": "web"}});
    let id = ok(server, "POST", "/v1/query", &query).await["ID"].as_str().unwrap().to_owned();
    let reader = token(server, "reader", "query_prefix \"\" { policy = \"read\" }").await;
    for path in ["/v1/query", &format!("/v1/query/{id}"), "/v1/query/q/explain"] {
        for (token, shown) in [(ROOT, OTHER_ID), (&reader, "<hidden>")] {
            let answer = ok(server, "GET", &format!("{path}?token={token}"), &Value::Null).await;
            assert_eq!(answer.get(0).or(answer.get("Query")).unwrap()["Token"], shown, "{path}");
        }
    }
}
