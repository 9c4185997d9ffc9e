//! Each timeout of sidecars has the same outcome through two Envoys and through two of weft's own proxies, both for the
//! client and for the application.

mod application;
mod cases;
mod client;
mod mesh;

use std::time::{Duration, Instant};

use futures::future::join_all;
use http::Version;
use tokio::time::sleep;
use weft_testkit::{BuiltInProxy, SECOND, until};

use self::cases::{Call, Case};
use self::mesh::Mesh;

/// The value of the timeouts. On a busy machine too, a request reaches the application in this time.
const LIMIT: Duration = Duration::from_secs(2);
/// The value of the connect timeouts, which is far below their default.
const CONNECT_LIMIT: Duration = Duration::from_millis(300);
/// The time of a slow message, which a timeout would end if it applied.
const SLOW: Duration = Duration::from_secs(3);
/// The defaults of the connect timeouts, and the shortest default of the other ones.
const CONNECT_DEFAULT: Duration = Duration::from_secs(5);
const DEFAULT: Duration = Duration::from_secs(15);

/// Makes the call of a case, and describes its end at the client and at the application. An error is an end outside of the
/// expected time.
async fn observe(mesh: &Mesh, case: &Case) -> Result<String, String> {
    let begin = Instant::now();
    let (at_client, _connection) = client::call(mesh.port(case.service), case).await;
    let mut times = vec![begin.elapsed()];
    // The connection of the client stays open, so only a sidecar can end a request of the application.
    while mesh.application.is_serving(&case.name) && begin.elapsed() < case.time.end {
        sleep(LIMIT / 50).await;
    }
    let mut ends = Vec::new();
    for (how, when) in mesh.application.ends(&case.name) {
        ends.push(how);
        times.push(when - begin);
    }
    // Envoy also repeats a failed connection if the service has no other instance, and says so in its reply.
    let at_client = at_client
        .replace("retried and the latest reset reason: connection timeout", "reset reason: connection timeout");
    let seen = format!("client: {at_client}; application: {ends:?}");
    // Envoy rounds its timers to milliseconds.
    let is_in_time = |time: &Duration| case.time.contains(&(*time + Duration::from_millis(10)));
    if times.iter().all(is_in_time) { Ok(seen) } else { Err(format!("{seen} after {times:?}")) }
}

async fn compare([envoy, own]: &[Mesh; 2], case: &Case) -> Option<String> {
    let (envoy, own) = tokio::join!(observe(envoy, case), observe(own, case));
    let is_expected = own.as_ref().is_ok_and(|seen| seen.contains(case.expected));
    let Case { name, expected, time, .. } = case;
    (envoy != own || !is_expected)
        .then(|| format!("{name}: expected {expected:?} in {time:?}\n  Envoy {envoy:?}\n  own   {own:?}"))
}

/// Applications do not see the limits of the connections between sidecars: a slow request goes on, and then the caller's
/// sidecar replaces or closes the connection.
async fn connection_ends(mesh: &Mesh, service: &'static str) {
    let what = format!("{:?}, {service}", mesh.own);
    let succeeds = async |path| {
        let case = Case::new(path, service, Call::Http(Version::HTTP_11), path, "");
        let seen = client::call(mesh.port(service), &case).await.0;
        assert!(seen.starts_with("200") && seen.ends_with("complete"), "{what}: {seen}");
    };
    let connections = async |kind| mesh.caller.sum_of_stats(&format!("^cluster.{service}.*upstream_cx_{kind}$")).await;
    let begin = Instant::now();
    succeeds("/late").await;
    if service == "pool-idle" {
        until(&format!("{what}: the connection is closed"), DEFAULT, async || connections("active").await == 0).await;
        assert!(begin.elapsed() >= SLOW + LIMIT * 9 / 10, "{what}: closed after {:?}", begin.elapsed());
    } else {
        let before = connections("total").await;
        until(&format!("{what}: a new connection is opened"), DEFAULT, async || {
            succeeds("/now").await;
            connections("total").await > before
        })
        .await;
    }
}

/// The application does not answer health checks, so the caller's sidecar cancels them.
async fn health_checks_end(mesh: &Mesh) {
    let first = async || mesh.application.durations(application::NO_CASE).first().copied();
    until("a health check ends", DEFAULT, async || first().await.is_some()).await;
    let time = first().await.unwrap();
    assert!(time < DEFAULT, "{:?}: a health check has taken {time:?}", mesh.own);
}

#[tokio::test]
async fn every_timeout_has_the_same_outcome_as_with_envoy() {
    let meshes = <[Mesh; 2]>::from(tokio::join!(Mesh::start(BuiltInProxy::Neither), Mesh::start(BuiltInProxy::Both)));
    let cases = cases::all();
    // The calls begin one after the other, so that they do not wait for the processor.
    let compared = cases.iter().zip(0..).map(async |(case, number)| {
        sleep(SECOND / 50 * number).await;
        compare(&meshes, case).await
    });
    let pools = meshes.iter().flat_map(|mesh| mesh::POOLED.map(|service| connection_ends(mesh, service)));
    let (wrong, ..) = tokio::join!(join_all(compared), join_all(pools), join_all(meshes.iter().map(health_checks_end)));
    let wrong = Vec::from_iter(wrong.into_iter().flatten());
    assert!(wrong.is_empty(), "{} of {} cases:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
}
