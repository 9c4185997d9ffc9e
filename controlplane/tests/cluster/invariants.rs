//! Invariants hold although each server proves its own writes.

use std::time::Duration;

use serde_json::json;
use weft_testkit::{Cluster, until_ok};

const PAIRS: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn of_two_concurrent_writes_that_are_harmless_alone_one_is_refused() {
    let cluster = Cluster::formed(3).await;
    let client = cluster.agent(1).await;
    let never: Vec<_> = (0..PAIRS).map(|pair| json!({"From": format!("a{pair}"), "To": format!("c{pair}")})).collect();
    let invariant = json!({"Kind": "invariant", "Name": "apart", "Never": never, "Through": true}).to_string();
    client.put("/v1/connect/intentions/exact?source=*&destination=*", r#"{"Action": "deny"}"#).await;
    until_ok("the cluster has the feature level of invariants", Duration::from_secs(30), async || {
        let reply = client.try_send("PUT", "/v1/config", &invariant).await?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    })
    .await;

    for pair in 0..PAIRS {
        let one = &cluster.servers[pair % 3];
        let other = cluster.servers.get(pair % 4).unwrap_or(&client);
        let [first, second] = [('a', 'b'), ('b', 'c')]
            .map(|(from, to)| format!("/v1/connect/intentions/exact?source={from}{pair}&destination={to}{pair}"));
        let allow = r#"{"Action": "allow"}"#;
        let (first, second) = tokio::join!(one.try_send("PUT", &first, allow), other.try_send("PUT", &second, allow));
        let mut replies = [first.unwrap(), second.unwrap()];
        replies.sort_by_key(|reply| reply.status);
        assert_eq!([replies[0].status, replies[1].status], [200, 500], "{}", replies[0].text());
        let example = format!("For example a{pair} -> b{pair} -> c{pair}: any connection");
        assert!(replies[1].text().contains(&example), "{}", replies[1].text());
    }
    let answer = client.get("/v1/weft/prove").await;
    let results: Vec<_> = answer["Proofs"].as_array().unwrap().iter().map(|proof| &proof["Result"]).collect();
    assert_eq!(results, ["holds"; PAIRS], "{answer}");
}
