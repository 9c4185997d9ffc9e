#![allow(clippy::unwrap_used)]

use weft_proto::envoy::cluster::cluster::{LbPolicy, RoundRobinLbConfig, SlowStartConfig};
use weft_proto::envoy::cluster::{Cluster as Wire, OutlierDetection, cluster};
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::google::protobuf;
use weft_proto::message;

use super::*;

fn cluster(policy: LbPolicy, slow_start: Option<SlowStartConfig>) -> Arc<Cluster> {
    let round_robin = message!(RoundRobinLbConfig { slow_start_config: slow_start });
    let wire = message!(Wire {
        lb_policy: policy.into(),
        lb_config: Some(cluster::LbConfig::RoundRobinLbConfig(round_robin)),
        load_assignment: Some(ClusterLoadAssignment::default()),
        outlier_detection: Some(message!(OutlierDetection {
            max_ejection_percent: Some(message!(protobuf::UInt32Value { value: 100 })),
        })),
    });
    Arc::new(Cluster::read(&wire).unwrap())
}

/// Endpoints with these ports, each with its priority.
fn endpoints(all: &[(u16, u32)]) -> Arc<Endpoints> {
    let endpoint = |(port, priority): &(u16, u32)| Endpoint {
        priority: *priority,
        ..Endpoint::at(NetAddr::Ip(([127, 0, 0, 1], *port).into()))
    };
    Arc::new(Endpoints { list: all.iter().map(endpoint).collect(), overprovisioning: 140 })
}

fn eject(balance: &Balance, endpoint: usize) {
    assert_eq!((0..5).map(|_| balance.report(endpoint, 503).count()).sum::<usize>(), 1);
}

/// The endpoints that get this number of requests, sorted.
fn chosen(balancer: &Balancer, requests: usize, skipped: &[usize]) -> Vec<usize> {
    let request = |hash| {
        let chosen = balancer.choose(Some(hash), skipped, |_, _| false);
        balancer.begin();
        chosen
    };
    let hashes = (0..requests).map(|user| twox_hash::XxHash64::oneshot(0, &user.to_le_bytes()));
    let mut chosen: Vec<_> = hashes.filter_map(request).collect();
    chosen.sort_unstable();
    chosen
}

const ALL: [LbPolicy; 5] =
    [LbPolicy::LeastRequest, LbPolicy::RoundRobin, LbPolicy::Random, LbPolicy::RingHash, LbPolicy::Maglev];

#[test]
fn each_policy_leaves_out_ejected_and_skipped_endpoints() {
    for policy in ALL {
        let balance = Balance::new(&cluster(policy, None), &endpoints(&[(1, 0), (2, 0), (3, 0), (4, 0)]), None);
        let balancer = Balancer::new(&balance);
        let used = |skipped: &[usize]| {
            let mut used = chosen(&balancer, 200, skipped);
            used.dedup();
            used
        };
        assert_eq!(used(&[]), [0, 1, 2, 3], "{policy:?}");
        eject(&balance, 2);
        assert_eq!(used(&[]), [0, 1, 3], "{policy:?}");
        assert_eq!(used(&[0, 3]), [1], "{policy:?}");
        assert!(used(&[0, 1, 3]).is_empty(), "{policy:?}");
        eject(&balance, 0);
        eject(&balance, 1);
        assert_eq!(used(&[]), [0, 1, 2, 3], "{policy:?}: fewer than half of the endpoints are healthy");
    }
}

#[test]
fn ejections_stay_when_other_endpoints_change() {
    let cluster = cluster(LbPolicy::RoundRobin, None);
    let before = Balance::new(&cluster, &endpoints(&[(1, 0), (2, 0), (3, 0)]), None);
    eject(&before, 0);
    let after = Balance::new(&cluster, &endpoints(&[(4, 0), (3, 0), (1, 0), (2, 0)]), Some(&before));
    let balancer = Balancer::new(&after);
    assert_eq!(chosen(&balancer, 6, &[]), [0, 0, 1, 1, 3, 3]);
    eject(&before, 1);
    assert_eq!(chosen(&balancer, 6, &[]), [0, 0, 0, 1, 1, 1], "a request that began before the change has failed");
}

#[test]
fn a_selection_stays_until_its_request_begins() {
    let balance = Balance::new(&cluster(LbPolicy::RoundRobin, None), &endpoints(&[(1, 0), (2, 0)]), None);
    let balancer = Balancer::new(&balance);
    let choose = || balancer.choose(None, &[], |_, _| false).unwrap();
    let first = choose();
    assert_eq!(choose(), first);
    balancer.begin();
    assert_ne!(choose(), first);
}

#[test]
fn the_next_priority_is_used_when_the_first_one_is_ejected_or_skipped() {
    for policy in ALL {
        let balance = Balance::new(&cluster(policy, None), &endpoints(&[(1, 0), (2, 0), (3, 1)]), None);
        let balancer = Balancer::new(&balance);
        assert!(!chosen(&balancer, 100, &[]).contains(&2), "{policy:?}");
        eject(&balance, 0);
        let second = chosen(&balancer, 1000, &[]).into_iter().filter(|endpoint| *endpoint == 2).count();
        assert!((200..400).contains(&second), "{policy:?}: {second} of 1000, expected 30 %");
        assert_eq!(chosen(&balancer, 2, &[1]), [2, 2], "{policy:?}");
        eject(&balance, 1);
        assert_eq!(chosen(&balancer, 2, &[]), [2, 2], "{policy:?}");
    }
}

#[test]
fn a_new_endpoint_gets_few_requests_at_first() {
    let slow_start =
        message!(SlowStartConfig { slow_start_window: Some(message!(protobuf::Duration { seconds: 100, nanos: 0 })) });
    let balance = Balance::new(&cluster(LbPolicy::RoundRobin, Some(slow_start)), &endpoints(&[(1, 0)]), None);
    let weights = [0, 50_000, 200_000].map(|time| balance.weight(0, time));
    assert_eq!(weights, [0.1, 0.5, 1.0]);
    let next_change = |now| Usable::new(&balance, now).until;
    assert_eq!((next_change(0), next_change(100_000)), (Some(1000), None));
}

#[test]
fn a_cluster_without_healthy_endpoints_is_usable_above_a_panic_threshold_of_0() {
    let mut cluster = cluster(LbPolicy::Random, None);
    for panic_percent in [30, 0] {
        Arc::make_mut(&mut cluster).panic_percent = panic_percent;
        let balance = Balance::new(&cluster, &endpoints(&[(1, 0)]), None);
        assert!(balance.is_usable());
        eject(&balance, 0);
        assert_eq!(balance.is_usable(), panic_percent > 0);
        assert_eq!(chosen(&Balancer::new(&balance), 1, &[]).len(), usize::from(panic_percent > 0));
        assert!(!Balance::new(&cluster, &endpoints(&[]), None).is_usable());
    }
}

#[tokio::test]
async fn a_large_ring_is_replaced_in_the_background() {
    let mut cluster = cluster(LbPolicy::RingHash, None);
    Arc::get_mut(&mut cluster).unwrap().policy = Policy::RingHash { size_min: 120_000, size_max: 120_000 };
    let balance = Balance::new(&cluster, &endpoints(&[(1, 0), (2, 0), (3, 0)]), None);
    let is_current = || matches!(balance.table(&balance.priorities[0], 1..3), Some(Table::Current(_)));
    eject(&balance, 0);
    assert!(!is_current());
    let mut meanwhile = chosen(&Balancer::new(&balance), 100, &[]);
    meanwhile.dedup();
    assert_eq!(meanwhile, [1, 2]);
    weft_testkit::until("the new ring is built", weft_testkit::SECOND, async || is_current()).await;
}
