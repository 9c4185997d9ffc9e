//! The join secret: its rotation, server by server, while clients write, and the random one of a single server.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use weft_testkit::{Cluster, Setup, run};

use super::rolling::{client, count_up, sum};

fn write(file: &Path, secrets: &[&str]) {
    fs::write(file, secrets.join("\n")).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
}

/// The path of a server's `--encrypt-file`, which holds its join secrets.
fn file(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.path().join(format!("{name}.secret"))
}

fn with_file(cluster: &Cluster, mut setup: Setup, secrets: &[&str]) -> Setup {
    let file = file(cluster, &setup.name);
    write(&file, secrets);
    setup.more.extend(["--encrypt-file".to_owned(), file.to_str().unwrap().to_owned()]);
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn the_join_secret_is_rotated_without_downtime() {
    let old = run(&["keygen"]).await.stdout;
    let new = run(&["keygen"]).await.stdout;
    let old = old.trim();
    let new = new.trim();
    let mut cluster = Cluster::start(0);
    for number in 1..=3 {
        let setup = with_file(&cluster, Setup { expect: 3, ..cluster.setup(number) }, &[old]);
        cluster.add(setup);
    }
    cluster.wait_formed().await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers = (0..2)
        .map(|writer| tokio::spawn(count_up(client(&cluster, writer), format!("count/{writer}"), Arc::clone(&stop))));
    let writers: Vec<_> = writers.collect();
    for secrets in [&[old, new][..], &[new, old], &[new]] {
        for server in 0..3 {
            write(&file(&cluster, &cluster.servers[server].setup.name), secrets);
            cluster.servers[server].terminate().await;
            cluster.servers[server].restart();
            cluster.servers[server].wait_healthy(3).await;
        }
    }
    stop.store(true, Ordering::SeqCst);
    assert!(sum(writers).await > 20);

    // A server that has only the old secret cannot join any more.
    let refused = cluster.refusal(with_file(&cluster, cluster.setup(4), &[old])).await;
    assert!(refused.contains("join secret"), "{refused}");
    let joined = with_file(&cluster, cluster.setup(5), &[new]);
    cluster.add(joined);
    cluster.wait_formed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_that_acts_as_consul_keeps_its_random_secret() {
    let mut cluster = Cluster::start(0);
    let setup = Setup { more: vec!["--hcl=consul_compatibility = true".to_owned()], ..cluster.alone(1) };
    let kept = setup.data_dir.join("join-secret");
    cluster.add(setup);
    cluster.servers[0].leader().await;
    let secret = fs::read_to_string(&kept).unwrap();
    assert_eq!(fs::metadata(&kept).unwrap().permissions().mode() & 0o777, 0o600);

    cluster.servers[0].terminate().await;
    cluster.servers[0].restart();
    cluster.servers[0].leader().await;

    let client = Setup { is_server: false, expect: 0, retry_join: vec![cluster.address(1)], ..cluster.alone(2) };
    cluster.add(with_file(&cluster, client, &[&secret]));
    cluster.servers[1].leader().await;
}
