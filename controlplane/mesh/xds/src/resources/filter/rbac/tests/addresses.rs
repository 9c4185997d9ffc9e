//! The address lists of a gateway.

use weft_mesh::text::{Form, Text};
use weft_model::config_entry::SourceRanges;

use super::*;

#[test]
fn a_client_has_to_be_allowed_and_not_denied() {
    for (ranges, expected) in [
        (json!({"Allow": ["10.0.0.0/8"]}), [true, true, false]),
        (json!({"Deny": ["10.1.0.0/16"]}), [true, false, true]),
        (json!({"Allow": ["10.0.0.0/8"], "Deny": ["10.1.0.0/16"]}), [true, false, false]),
        (json!({"Allow": ["::1"]}), [false; 3]),
        (json!({"Deny": ["::1"]}), [true; 3]),
    ] {
        let rules = of_sources(&sources(&ranges), ClientAddress::default());
        assert_eq!(
            ["10.0.0.1", "10.1.0.1", "192.0.2.1"].map(|client| from(client).passes(&rules)),
            expected,
            "{ranges}"
        );
    }
}

#[test]
fn each_list_judges_its_own_kind_of_address() {
    let call = Call { direct: "10.0.0.1", source: "10.0.0.2", forwarded: "10.0.0.3", ..Call::default() };
    for (list, ignores_hops, judged) in
        [("AllowDirect", false, call.direct), ("Allow", true, call.source), ("Allow", false, call.forwarded)]
    {
        for allowed in [call.direct, call.source, call.forwarded] {
            let address = ClientAddress { ignores_hops, ..ClientAddress::default() };
            let rules = of_sources(&sources(&json!({list: [allowed]})), address);
            assert_eq!(call.passes(&rules), allowed == judged, "{list} {allowed}");
        }
    }
}

#[test]
fn an_envoy_without_ipv6_refuses_the_forwarded_addresses_that_it_cannot_judge() {
    for lacks_ipv6 in [false, true] {
        let address = ClientAddress { lacks_ipv6, is_forwarded: true, is_in_header: true, ..ClientAddress::default() };
        let rules = of_sources(&sources(&json!({"Deny": ["fd00::1"]})), address);
        assert_eq!(
            ["10.0.0.1", "fd00::1", "fd00::2"].map(|client| from(client).passes(&rules)),
            [true, false, !lacks_ipv6]
        );
    }
}

#[test]
fn a_route_needs_both_its_condition_and_an_allowed_address() {
    let path = Expr::Path(Text::of(Form::Exact, "/a"));
    let open = sources(&json!({}));
    let listed = sources(&json!({"Allow": ["10.0.0.1"]}));
    assert_eq!(of_route(None, &open, ClientAddress::default(), false), None);

    let calls = [("10.0.0.1", "/a"), ("10.0.0.1", "/b"), ("10.0.0.2", "/a")];
    for (condition, sources, expected) in [
        (Some(&path), &open, [true, false, true]),
        (None, &listed, [true, true, false]),
        (Some(&path), &listed, [true, false, false]),
    ] {
        let rules = per_route(&of_route(condition, sources, ClientAddress::default(), false).unwrap()).rules.unwrap();
        assert_eq!(calls.map(|(client, path)| Call { path, ..from(client) }.passes(&rules)), expected);
    }
}

fn sources(ranges: &Value) -> SourceRule {
    SourceRule::of([&serde_json::from_value::<SourceRanges>(ranges.clone()).unwrap()])
}

fn from(client: &'static str) -> Call {
    Call { direct: client, source: client, forwarded: client, ..Call::default() }
}
