//! What remains of a federation's tokens and roots after a detachment.

use serde_json::{Value, json};
use weft_testkit::Server;

use super::{ACLS, DEFAULTS, ROOT, defaults, federation, names, ok, send, status, until, weft};

const ROOTS: &str = "/v1/connect/ca/roots";

/// Returns the accessor and the secret.
async fn token(server: &Server, fields: Value) -> [String; 2] {
    let created = ok(server, "PUT", "/v1/acl/token", &fields).await;
    ["AccessorID", "SecretID"].map(|key| created[key].as_str().unwrap().to_owned())
}

async fn accepts(server: &Server, secret: &str) -> bool {
    status(server, &format!("/v1/acl/token/self?token={secret}")).await == 200
}

#[tokio::test(flavor = "multi_thread")]
async fn each_global_token_and_each_root_is_valid_on_one_side_at_most() {
    let cluster = federation(2, ACLS).await;
    let [dc1, dc2] = &cluster.servers[..] else { panic!("two servers") };
    ok(dc2, "PUT", "/v1/config", &defaults("api", "http")).await;

    let [_, of_proxy] = token(dc2, json!({"ServiceIdentities": [{"ServiceName": "api"}]})).await;
    let [shared_id, shared] = token(dc2, json!({"ServiceIdentities": [{"ServiceName": "web"}]})).await;
    ok(dc2, "PUT", "/v1/catalog/register", &json!({"Node": "idle", "Address": "127.0.0.9"})).await;
    let [_, of_agent] = token(dc2, json!({"NodeIdentities": [{"NodeName": "idle", "Datacenter": "dc2"}]})).await;
    let [_, local] = token(dc2, json!({"Local": true, "Policies": [{"Name": "global-management"}]})).await;
    for (server, service, secret) in [(dc2, "api", &of_proxy), (dc2, "web", &shared), (dc1, "web", &shared)] {
        until(server, &format!("/v1/agent/connect/ca/leaf/{service}?token={secret}"), Value::is_object).await;
    }
    let before = ok(dc1, "GET", ROOTS, &Value::Null).await;
    let snapshot = |server: &Server| cluster.path().join(format!("{}.snap", server.setup.name)).display().to_string();
    for server in [dc1, dc2] {
        weft(server, &format!("snapshot save {}", snapshot(server))).await.unwrap();
    }

    let file = cluster.path().join("dc2.token");
    let detach = format!("datacenter detach dc2 --drain 0s --management-token-file {}", file.display());
    let refusal = weft(dc2, &detach).await.unwrap_err();
    assert!(refusal.contains(&shared_id) && refusal.contains("on both sides"), "{refusal}");
    weft(dc2, &format!("{detach} --leave-token {shared_id}")).await.unwrap();
    let management = std::fs::read_to_string(file).unwrap();

    for is_restored in [false, true] {
        for (server, secret) in [(dc1, ROOT), (dc2, &management)].into_iter().filter(|_| is_restored) {
            let address = format!("{}:8500", server.setup.address);
            let ended = weft_testkit::run(&[
                "snapshot",
                "restore",
                "--http-addr",
                &address,
                "--token",
                secret,
                &snapshot(server),
            ])
            .await;
            assert_eq!(ended.code, 0, "{}", ended.stderr);
        }

        for (secret, is_in_dc1) in [
            (ROOT, true),
            (&shared, true),
            (&of_proxy, false),
            (&of_agent, false),
            (&local, false),
            (&management, false),
        ] {
            assert_eq!([accepts(dc1, secret).await, accepts(dc2, secret).await], [is_in_dc1, !is_in_dc1]);
        }
        for (server, secret) in [(dc1, ROOT), (dc2, &management)] {
            let roots = ok(server, "GET", &format!("{ROOTS}?token={secret}"), &Value::Null).await;
            assert!(roots["Roots"].as_array().unwrap().iter().all(|root| root["ID"] != before["ActiveRootID"]));
            assert_eq!(roots["TrustDomain"] == before["TrustDomain"], secret == ROOT);
            assert_eq!(names(&ok(server, "GET", &format!("{DEFAULTS}?token={secret}"), &Value::Null).await), ["api"]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_manages_only_the_secondary_needs_no_primary_and_leaves_with_it() {
    let cluster = federation(2, ACLS).await;
    let [dc1, dc2] = &cluster.servers[..] else { panic!("two servers") };
    ok(dc2, "PUT", "/v1/acl/policy", &json!({"Name": "dc2", "Rules": "acl = \"write\"", "Datacenters": ["dc2"]})).await;
    let [_, secret] = token(dc2, json!({"Policies": [{"Name": "dc2"}]})).await;

    until(dc2, &format!("/v1/weft/ca/revocations?local&token={secret}"), Value::is_object).await;
    ok(
        dc2,
        "DELETE",
        &format!("/v1/acl/token/7a3c9f10-2b4d-4e6f-8a1b-3c5d7e9f0a2b?local&token={secret}"),
        &Value::Null,
    )
    .await;

    let file = cluster.path().join("dc2.token");
    weft(dc2, &format!("datacenter detach dc2 --drain 0s --management-token-file {}", file.display())).await.unwrap();
    assert_eq!([accepts(dc1, &secret).await, accepts(dc2, &secret).await], [false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dns_token_leaves_with_its_datacenter_and_a_promoted_secondary_does_not_restore_it() {
    let cluster = federation(3, ACLS).await;
    let [dc1, dc2, dc3] = &cluster.servers[..] else { panic!("three servers") };
    let [_, of_dns] = token(dc2, json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]})).await;
    ok(dc2, "PUT", "/v1/agent/token/dns", &json!({"Token": of_dns})).await;

    let policy = json!({"Name": "both", "Rules": "acl = \"write\"", "Datacenters": ["dc2", "dc3"]});
    ok(dc2, "PUT", "/v1/acl/policy", &policy).await;
    let [_, of_both] = token(dc2, json!({"Policies": [{"Name": "both"}]})).await;

    until(dc3, &format!("/v1/acl/token/self?token={of_both}"), Value::is_object).await;
    let snapshot = cluster.path().join("dc3.snap").display().to_string();
    weft(dc3, &format!("snapshot save {snapshot}")).await.unwrap();

    let file = cluster.path().join("dc2.token");
    weft(dc2, &format!("datacenter detach dc2 --drain 0s --management-token-file {}", file.display())).await.unwrap();
    assert_eq!([accepts(dc1, &of_dns).await, accepts(dc2, &of_dns).await], [false, true]);
    assert_eq!([accepts(dc3, &of_both).await, accepts(dc2, &of_both).await], [true, false]);

    weft(dc3, "datacenter promote dc3").await.unwrap();
    weft(dc3, &format!("snapshot restore {snapshot}")).await.unwrap();
    assert_eq!([accepts(dc3, &of_dns).await, accepts(dc3, &of_both).await], [false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_proxy_holds_up_the_detachment_until_an_operator_forces_it() {
    let cluster = federation(2, "").await;
    let dc2 = &cluster.servers[1];
    ok(
        dc2,
        "PUT",
        "/v1/agent/service/register",
        &json!({"Name": "api", "Port": 80, "Connect": {"SidecarService": {}}}),
    )
    .await;

    weft(dc2, "datacenter detach dc2 --drain 0s --timeout 1s").await.unwrap_err();
    until(dc2, "/v1/weft/federation/detach", |progress| progress.to_string().contains("api-sidecar-proxy")).await;

    weft(dc2, "connect ca rotate --force").await.unwrap();
    assert!(weft(dc2, "datacenter detach dc2").await.unwrap().contains("is detached"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_detachment_leaves_the_datacenter_in_its_federation() {
    const DETACH: &str = "/v1/weft/federation/detach";
    const MANAGEMENT: &str = "9c1f6e52-3d7a-4b08-a6e4-52d0c8b7f319";
    let mut cluster = federation(2, ACLS).await;
    let dc1 = cluster.servers.remove(0);
    let dc2 = &cluster.servers[0];
    let [plain, _] = token(dc2, json!({})).await;
    let [manager, secret] = token(dc2, json!({"Policies": [{"Name": "global-management"}]})).await;
    until(dc2, &format!("/v1/acl/token/self?token={secret}"), Value::is_object).await;

    let refused = async |mut request: Value, reason: &str| {
        request.as_object_mut().unwrap().entry("ManagementSecret").or_insert(json!(MANAGEMENT));
        let (status, text) = send(dc2, "POST", DETACH, &request).await;
        assert!(status >= 400 && text.contains(reason), "{request}: {status} {text}");
        assert_eq!(ok(dc2, "GET", DETACH, &Value::Null).await["Detached"], false);
    };
    for (request, reason) in [
        (json!({"Drain": "soon"}), "Drain: expected a duration such as 10s"),
        (json!({"Drain": "1h1s"}), "at most 1h"),
        (json!({"TakeTokens": ["web"]}), "TakeTokens: expected an accessor ID"),
        (json!({"TakeTokens": [plain], "LeaveTokens": [plain]}), "cannot be both taken and left"),
        (json!({"TakeTokens": [manager]}), "manages ACLs, so it must stay with the federation"),
        (json!({"ManagementSecret": secret}), "another token has this secret"),
    ] {
        refused(request, reason).await;
    }
    assert!(accepts(&dc1, &secret).await);

    drop(dc1);
    refused(json!({}), "the primary dc1 does not answer").await;
    ok(dc2, "POST", DETACH, &json!({"Force": true, "Drain": "1h", "ManagementSecret": MANAGEMENT})).await;
    assert!(accepts(dc2, MANAGEMENT).await);
}
