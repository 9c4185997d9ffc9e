//! The commands that grant permissions to tokens, and that give tokens to an agent.

use std::fs;

use serde_json::json;

use crate::secured::Datacenter;

#[tokio::test(flavor = "multi_thread")]
async fn flags_grant_node_identities_and_templated_policies() {
    let dc = Datacenter::start().await;
    dc.until("/v1/connect/ca/roots", |roots| roots["Roots"][0].is_object()).await;

    let variable = "/TemplatedPolicies/0/TemplateVariables/Name";
    for (flags, field, expected) in [
        ("--node-identity web-1:dc2", "/NodeIdentities", json!([{"NodeName": "web-1", "Datacenter": "dc2"}])),
        ("--templated-policy builtin/dns", "/TemplatedPolicies/0/TemplateName", json!("builtin/dns")),
        ("--templated-policy builtin/service --var name:web", variable, json!("web")),
        ("--templated-policy builtin/service --var name:web --namespace team", variable, json!("team/web")),
        ("--templated-policy builtin/node --var name:web-1 --namespace team", variable, json!("web-1")),
    ] {
        let secret = dc.acl_token(flags).await;
        let token = dc.cluster.servers[0].get(&format!("/v1/acl/token/self?token={secret}")).await;
        assert_eq!(token.pointer(field), Some(&expected), "{flags}: {token}");
    }

    for (flags, reason) in [
        ("--node-identity web-1", "write NODE:DATACENTER"),
        ("--templated-policy builtin/service --var web", "write name:VALUE"),
    ] {
        let refusal = dc.weft(&format!("acl token create {flags}")).await.unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_tokens_apply_immediately_and_survive_a_restart_only_with_persistence() {
    let mut dc = Datacenter::start().await;
    dc.until("/v1/acl/token/self", |token| token["SecretID"].is_string()).await;
    let file = dc.cluster.path().join("recovery.token");
    fs::write(&file, "rescue\n").unwrap();
    let set_token = format!("acl set-agent-token recovery @{}", file.display());
    let with_token = "/v1/agent/self?token=rescue";

    dc.weft(&set_token).await.unwrap();
    dc.server().ask(with_token).await.unwrap();
    assert!(dc.weft("acl set-agent-token other rescue").await.unwrap_err().contains("is unknown"));

    dc.server().setup.more.push("--hcl=acl { enable_token_persistence = true }".to_owned());
    restart(&mut dc).await;
    assert!(dc.server().ask(with_token).await.unwrap_err().contains("ACL not found"));

    dc.weft(&set_token).await.unwrap();
    restart(&mut dc).await;
    dc.server().ask(with_token).await.unwrap();
}

async fn restart(dc: &mut Datacenter) {
    dc.server().terminate().await;
    dc.server().restart();
    dc.server().leader().await;
}
