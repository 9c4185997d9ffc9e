//! xDS requests with too many resource names or unusual ones.

use std::collections::HashMap;

use weft_xds::session::{Change, Limits, Offer, Protocol, Request, Session};

use super::script::script;
use crate::support::{kind, set};

fn session(protocol: Protocol) -> Session {
    let limits = Limits { names_per_type: 10, ..Limits::default() };
    let mut session = Session::new(protocol, 1, limits);
    session.offer(Offer { index: 1, set: set("eds/a=1") });
    session
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("n{n}")).collect()
}

fn request(change: Change) -> Request {
    Request { of: kind("eds"), nonce: String::new(), error_detail: None, change }
}

#[test]
fn sotw_requests_with_too_many_names_are_refused() {
    let sotw = |count| request(Change::Sotw { names: names(count), version: String::new() });
    let mut session = session(Protocol::Sotw);
    session.receive(sotw(10)).expect("the number of names is within the limit");
    let error = session.receive(sotw(11)).expect_err("a name above the limit");
    assert_eq!(error.to_string(), "eds: 11 resource names requested, but the limit per stream is 10");
}

#[test]
fn delta_the_limit_applies_to_the_whole_subscription_and_to_initial_versions() {
    let delta = |subscribe: Vec<String>, versions: usize| {
        let initial = names(versions).into_iter().map(|name| (name, String::new()));
        request(Change::Delta { subscribe, unsubscribe: vec![], initial: initial.collect::<HashMap<_, _>>() })
    };
    let mut session = session(Protocol::Delta);
    session.receive(delta(vec![], 11)).expect_err("more initial versions than the limit");
    for n in 0..10 {
        session.receive(delta(vec![format!("{n}")], 0)).expect("the number of names is within the limit");
    }
    session.receive(delta(vec!["last".into()], 0)).expect_err("a name above the limit");
}

#[test]
fn names_are_not_interpreted() {
    script(
        "delta
        offer 1 | eds/a=1
        > eds +../a +kubernetes://other +a/../a +%61
        < n1 eds -%61 -../a -a/../a -kubernetes://other
        > eds ack=n1",
    );
}
