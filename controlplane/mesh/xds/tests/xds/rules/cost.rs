//! The cost of a new resource set for a session depends on the number of changed resources, not on the size of the set.

use std::time::{Duration, Instant};

use weft_xds::session::{Change, Limits, Offer, Protocol, Request, Session};
use weft_xds::set::ResourceSet;

use crate::support::{kind, resource};

#[test]
fn a_changed_endpoint_costs_the_same_in_a_set_of_100_and_of_4000() {
    let few = cost_in_set_of(100);
    let many = cost_in_set_of(4000);
    // If the cost of a change grew with the size of the resource set, it would be 40 times as high. The depth of the
    // maps grows slightly.
    assert!(many < few * 8, "{few:?} in a set of 100, {many:?} in a set of 4000");
}

/// The minimum time in which a session receives a changed resource, sends it and gets its ACK.
fn cost_in_set_of(count: usize) -> Duration {
    let names: Vec<String> = (0..count).map(|n| format!("service-{n}")).collect();
    let all = names.iter().flat_map(|name| ["cds", "eds"].map(|of| format!("{of}/{name}=1")));
    let mut set: ResourceSet = all.map(|short| resource(&short)).collect();
    let mut session = Session::new(Protocol::Delta, 1, Limits::default());
    offer(&mut session, 1, &set);
    ask(&mut session, "cds", vec![], "");
    ask(&mut session, "eds", names, "");
    while let Some(response) = session.poll_response() {
        ask(&mut session, response.of.kind().short, vec![], &response.nonce);
    }
    let mut least = Duration::MAX;
    for index in 2..200 {
        set.insert(resource(&format!("eds/service-50={index}")));
        let began = Instant::now();
        offer(&mut session, index, &set);
        let response = session.poll_response().expect("a response with the changed endpoint");
        assert_eq!(response.resources.len(), 1);
        ask(&mut session, "eds", vec![], &response.nonce);
        assert_eq!(session.poll_response(), None);
        least = least.min(began.elapsed());
    }
    least
}

fn offer(session: &mut Session, index: u64, set: &ResourceSet) {
    session.offer(Offer { index, set: set.clone() });
}

fn ask(session: &mut Session, of: &str, subscribe: Vec<String>, nonce: &str) {
    let request = Request {
        of: kind(of),
        nonce: nonce.to_owned(),
        error_detail: None,
        change: Change::Delta { subscribe, unsubscribe: vec![], initial: Default::default() },
    };
    session.receive(request).expect("the number of names is within the limit");
}
