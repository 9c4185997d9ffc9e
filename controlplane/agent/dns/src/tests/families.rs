//! Tests of DNS answers for nodes and service instances that have IPv4 and IPv6 addresses.

use hickory_proto::rr::RecordType;
use weft_model::Command;
use weft_model::catalog::ServiceAddress;
use weft_model::health::CheckStatus;
use weft_model::{Envelope, RequestId, Timestamp};
use weft_state::{State, apply};

use super::{ask, handler_over, registration, row, settings, texts};
use crate::handle::Handler;

/// A catalog with three services: `both` has a tagged IPv6 address, `plain` has the addresses of its node, and `only`
/// has just an IPv6 address.
fn dual_stack() -> Handler {
    let mut rows = [("both", "10.0.0.2"), ("plain", ""), ("only", "2001:db8::3")]
        .map(|(name, address)| registration(&row(name, name, address, CheckStatus::Passing)));
    for row in &mut rows {
        row.node.tagged_addresses = [("lan_ipv6".to_owned(), "2001:db8::1".to_owned())].into();
    }
    let tagged = ServiceAddress { address: "2001:db8::2".to_owned(), port: 8080 };
    rows[0].services[0].service.tagged_addresses = [("lan_ipv6".to_owned(), tagged)].into();
    let mut state = State::default();
    for (index, row) in (1..).zip(rows) {
        let id = RequestId { origin: 1, sequence: index };
        let command = Command::Register(Box::new(row));
        state = apply(&state, index, &Envelope::new(id, index, Timestamp(0), command)).state;
    }
    handler_over(state, settings())
}

#[tokio::test]
async fn questions_are_answered_with_addresses_of_the_requested_family() {
    let handler = dual_stack();
    for (name, v4, v6) in [
        ("n1.node", &["10.0.0.1"][..], "2001:db8::1"),
        ("both.service", &["10.0.0.2"], "2001:db8::2"),
        ("plain.service", &["10.0.0.1"], "2001:db8::1"),
        ("only.service", &[], "2001:db8::3"),
    ] {
        let name = format!("{name}.consul.");
        assert_eq!(texts(&ask(&handler, &name, RecordType::A).await), v4, "{name}");
        assert_eq!(texts(&ask(&handler, &name, RecordType::AAAA).await), [v6], "{name}");
    }
    let all = texts(&ask(&handler, "both.service.consul.", RecordType::ANY).await);
    assert_eq!(all, ["10.0.0.2", "2001:db8::2"]);
}

/// The target of the SRV record is the name of the node, which has both addresses.
#[tokio::test]
async fn srv_records_come_with_both_addresses_of_the_node() {
    let found = ask(&dual_stack(), "plain.service.consul.", RecordType::SRV).await;
    assert_eq!(texts(&found), ["1 10 8080 n1.node.dc1.consul."]);
    let glue: Vec<_> = found.additionals.iter().map(|record| record.data.to_string()).collect();
    assert!(["10.0.0.1", "2001:db8::1"].iter().all(|address| glue.contains(&(*address).to_owned())), "{glue:?}");
}
