//! A changed SDS secret is sent without a new request. xDS resources have no TTL, so clients need no support for it.

use prost::Message;
use weft_proto::envoy::discovery::DeltaDiscoveryResponse;
use weft_xds::session::{Change, Limits, Offer, Protocol, Request, Session};
use weft_xds::wire::DeltaFrame;

use super::script::script;
use crate::support::{kind, set};

#[test]
fn a_changed_secret_is_sent_without_a_request() {
    for (variant, name) in [("delta", "+leaf"), ("sotw", "leaf")] {
        script(&format!(
            "{variant}
            offer 1 | sds/leaf=1 sds/roots=1
            > sds {name}
            < n1 sds leaf=1
            > sds {kept} ack=n1
            offer +sds/leaf=2
            < n2 sds leaf=2",
            kept = if variant == "sotw" { "leaf" } else { "" },
        ));
    }
}

#[test]
fn the_secrets_of_a_rejected_response_are_sent_again_one_by_one() {
    script(
        "delta
        offer 1 | sds/bad=1 sds/leaf=1
        > sds +bad +leaf
        < n1 sds bad=1 leaf=1
        > sds nack=n1:unreadable
        < n2 sds bad=1
        > sds nack=n2:unreadable
        < n3 sds leaf=1
        > sds ack=n3",
    );
}

#[test]
fn resources_have_no_ttl() {
    let mut session = Session::new(Protocol::Delta, 1, Limits::default());
    session.offer(Offer { index: 1, set: set("cds/a=1") });
    let request = Request {
        of: kind("cds"),
        nonce: String::new(),
        error_detail: None,
        change: Change::Delta { subscribe: vec![], unsubscribe: vec![], initial: Default::default() },
    };
    session.receive(request).expect("the number of names is within the limit");
    let frame = DeltaFrame::from(session.poll_response().expect("a response"));
    let bytes = frame.encode_to_vec();
    let response = DeltaDiscoveryResponse::decode(bytes.as_slice()).expect("a response");
    assert_eq!(response.resources.len(), 1);
    assert!(response.resources.iter().all(|resource| resource.ttl.is_none()));
}

#[test]
fn no_rule_overtakes_the_roots_of_the_built_in_proxy() {
    script(
        "built-in
        offer 1 | sds/roots=1 rds/public=1
        > sds +roots ; rds +public
        < n1 sds roots=1
        < n2 rds public=1
        > rds ack=n2
        offer +sds/roots=2 +rds/public=2
        > sds ack=n1
        < n3 sds roots=2
        < n4 rds public=2",
    );
}
