//! Servers that must not join: each logs the reason and a solution, and the cluster is unaffected.

use weft_testkit::{Cluster, Setup, clock_offset};

#[tokio::test(flavor = "multi_thread")]
async fn rejected_servers_log_the_reason() {
    let mut cluster = Cluster::formed(3).await;
    let net = cluster.subnet();
    let secret = ["--encrypt".to_owned(), "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=".to_owned()];
    let joining = |more: &[String]| {
        let mut setup = cluster.setup(9);
        setup.more.extend_from_slice(more);
        setup
    };

    let text = cluster.refusal(joining(&secret)).await;
    assert!(text.contains("secret"), "{text}");

    let fresh = |setup: Setup, number: u8| Setup { data_dir: cluster.setup(number).data_dir, ..setup };
    let text = cluster.refusal(fresh(joining(&["--datacenter".into(), "dc2".into()]), 20)).await;
    assert!(text.contains("datacenter \"dc2\"") || text.contains("\"dc1\""), "{text}");

    let text = cluster.refusal(fresh(Setup { name: "n1".into(), ..joining(&[]) }, 21)).await;
    assert!(text.contains("same node name \"n1\"") && text.contains("--node"), "{text}");

    for (name, ports) in [
        ("HTTP", &["--dns-port", "-1"][..]),
        ("gRPC", &["--dns-port", "-1", "--http-port", "8501"]),
        ("server", &["--dns-port", "-1", "--http-port", "8501", "--grpc-port", "8503"]),
    ] {
        let ports: Vec<_> = ports.iter().map(|&word| word.to_owned()).collect();
        let text = cluster.refusal(fresh(Setup { address: format!("{net}.1"), ..joining(&ports) }, 22)).await;
        let wanted = format!("the {name} port cannot be opened on {net}.1:");
        assert!(text.contains(&wanted) && text.contains("another process listens"), "{text}");
        assert!(!cluster.setup(22).data_dir.exists(), "expected no data directory after a failed start");
    }

    for (seconds, way) in [(3600, "ahead of"), (-3600, "behind")] {
        let environment = clock_offset(cluster.path(), seconds);
        let text = cluster.refusal(fresh(Setup { environment, ..joining(&[]) }, 24)).await;
        assert!(text.contains("clock is 3") && text.contains(way) && text.contains("set it"), "{text}");
    }

    let copied = cluster.setup(23).data_dir;
    let from = &cluster.servers[1].setup.data_dir;
    assert!(std::process::Command::new("cp").arg("-a").args([from, &copied]).status().unwrap().success());
    let text = cluster.refusal(Setup { data_dir: copied, ..joining(&[]) }).await;
    assert!(text.contains("must not be copied"), "{text}");

    cluster.servers[2].terminate().await;
    let mut elsewhere = cluster.servers[2].setup.clone();
    elsewhere.more.extend(["--datacenter".into(), "dc2".into()]);
    let text = cluster.refusal(elsewhere).await;
    assert!(text.contains("belongs to datacenter \"dc1\", not \"dc2\""), "{text}");
    cluster.servers[2].restart();

    // The rejected servers have not affected the cluster.
    cluster.wait_formed().await;
    cluster.servers[0].voters("three voters", |voters| voters == ["n1", "n2", "n3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_of_another_cluster_is_rejected() {
    let mut cluster = Cluster::formed(3).await;
    let net = cluster.subnet();
    let alone = cluster.alone(9);
    let other = cluster.add(alone);
    let leader = cluster.servers[other].leader().await;
    assert_eq!(leader, format!("{net}.9:8300"));
    cluster.servers[other].terminate().await;
    let mut setup = cluster.servers[other].setup.clone();
    setup.retry_join = cluster.setup(9).retry_join;
    let text = cluster.refusal(setup).await;
    assert!(text.contains("cluster") && text.contains("--retry-join"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_the_node_id_of_a_live_one_is_rejected() {
    let cluster = Cluster::formed(2).await;
    let node = cluster.servers[0].get("/v1/catalog/node/n1").await;
    let mut twin = cluster.setup(3);
    twin.more.push(format!("--hcl=node_id = {}", node["Node"]["ID"]));

    let text = cluster.refusal(twin).await;
    assert!(text.contains("same node ID") && text.contains(&cluster.address(1)), "{text}");
}
