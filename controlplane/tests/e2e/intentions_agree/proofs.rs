//! The rule that a proof names for its example is the one that `explain` names, and the one that the proxy names.

use serde_json::Value;
use weft_mesh::authz::split_revision;
use weft_testkit::{Handshake, Identity, Mesh, SECOND, until_ok};

/// The result for the assertion that a call of `caller` with this decision would refute. `conditions` are more query
/// parameters.
pub(super) async fn proof(mesh: &Mesh, caller: &str, is_allowed: bool, conditions: &str) -> Value {
    let assert = if is_allowed { "never" } else { "always" };
    let answer = mesh.agent.get(&format!("/v1/weft/prove?from={caller}&to=api&assert={assert}{conditions}")).await;
    answer["Proofs"][0].clone()
}

/// Sends the examples of an allowed and of a refused request, as far as they exist, to the sidecar of `api`.
pub(super) async fn examples_agree(mesh: &Mesh, caller: &str, identity: &Identity) {
    for is_allowed in [true, false] {
        let proof = proof(mesh, caller, is_allowed, "").await;
        if proof["Result"] == "holds" {
            continue;
        }
        let Value::Object(headers) = &proof["Example"]["Request"]["Headers"] else { panic!("no example: {proof}") };
        let lines = headers.iter().flat_map(|(name, lines)| {
            lines.as_array().unwrap().iter().map(move |line| format!("{name}:{}", line.as_str().unwrap()))
        });
        let lines: Vec<_> = lines.collect();
        let [method, path] = ["Method", "Path"].map(|key| proof["Example"]["Request"][key].as_str().unwrap());
        let rule = &proof["Example"]["Rule"];

        let query: String = lines.iter().map(|line| format!("&header={}", escaped(line))).collect();
        let query = format!("from={caller}&to=api&method={method}&path={}{query}", escaped(path));
        assert_eq!(mesh.agent.get(&format!("/v1/weft/explain?{query}")).await["Decision"], *rule, "{proof}");

        let head = format!("{method} {path} HTTP/1.1\r\nhost: api\r\ncontent-length: 0\r\nconnection: close");
        let request = [&[head], lines.as_slice()].concat().join("\r\n") + "\r\n\r\n";
        let expected = if is_allowed { ("200", None) } else { ("403", Some(name(rule))) };
        until_ok(&format!("the proxy confirms {proof}"), SECOND, async || {
            let answer = Handshake::dial_13(mesh.api.public, Some(identity)).await?.request(request.as_bytes()).await?;
            let named = answer.lines().find_map(|line| line.strip_prefix("x-weft-rule: "));
            let found =
                (answer.split(' ').nth(1).unwrap_or_default(), named.map(|name| split_revision(name).0.to_owned()));
            if found == expected { Ok(()) } else { Err(answer) }
        })
        .await;
    }
}

/// The name of a rule in the header `x-weft-rule`, without its revision.
fn name(rule: &Value) -> String {
    let (Some(source), Some(destination)) = (rule["Source"].as_str(), rule["Destination"].as_str()) else {
        return "default".to_owned();
    };
    let permission = rule["Permission"].as_u64().map(|position| format!("#{position}")).unwrap_or_default();
    format!("{source}~{destination}{permission}")
}

fn escaped(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}
