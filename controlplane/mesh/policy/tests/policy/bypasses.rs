//! The report of a refusal names the connections that can pass nevertheless.

use serde_json::json;
use weft_model::Command;
use weft_model::catalog::ServiceKind;
use weft_model::feature::LEVEL;
use weft_policy::bypasses::Extent::{OtherCalls, UsualCalls, WithoutResolvingProxy};
use weft_policy::bypasses::{self, Extent};
use weft_policy::explain::{Question, answer};
use weft_state::{State, StateView};

use crate::large_mesh::{after, entry, mesh, sidecars};
use crate::side_effects::instance;

/// The bypasses of a deny rule for `mail`. `web` is transparent, `cron` has another upstream, and `old` has no sidecar.
fn extents(from: &str, commands: impl IntoIterator<Item = Command>) -> Vec<Extent> {
    let base = [
        Command::Level(LEVEL),
        sidecars(["web", "cron"].map(|name| (name.to_owned(), "db".to_owned()))),
        instance("old", ServiceKind::Typical),
        entry(json!({"Kind": "service-defaults", "Name": "web", "Mode": "transparent"})),
        entry(json!({"Kind": "service-intentions", "Name": "mail", "Sources": [{"Name": "*", "Action": "deny"}]})),
    ];
    let state = after(&State::default(), base.into_iter().chain(commands));
    let view = StateView::new(&state);
    let [from, to] = [from, "mail"].map(Into::into);
    let question = Question::new(&from, &to);

    let explanation = answer(&mesh(), &view, question);
    assert!(explanation.is_refused());
    bypasses::find(&mesh(), &view, question, &explanation).iter().map(|bypass| bypass.extent).collect()
}

fn direct(name: &str, address: &str) -> Command {
    entry(
        json!({"Kind": "service-defaults", "Name": name, "Destination": {"Addresses": [address], "Port": 25, "Direct": true}}),
    )
}

fn behind_gateway(name: &str, address: &str) -> Command {
    entry(json!({"Kind": "service-defaults", "Name": name, "Destination": {"Addresses": [address], "Port": 25}}))
}

#[test]
fn a_destination_covers_only_the_connections_that_a_proxy_recognizes() {
    let closed = || entry(json!({"Kind": "mesh", "Outside": "deny"}));
    let host = || behind_gateway("mail", "mail.test");
    assert_eq!(extents("web", [host()]), [WithoutResolvingProxy]);
    assert_eq!(extents("web", [host(), closed()]), []);
    assert_eq!(extents("web", [host(), closed(), direct("lan", "10.0.0.0/8")]), [WithoutResolvingProxy]);
    assert_eq!(extents("cron", [host(), closed()]), [UsualCalls]);
    assert_eq!(extents("old", [host(), closed()]), [UsualCalls]);

    assert_eq!(extents("web", [direct("mail", "mail.test")]), []);
    assert_eq!(extents("web", [direct("mail", "mail.test"), direct("lan", "10.0.0.0/8")]), [WithoutResolvingProxy]);
    assert_eq!(extents("web", [direct("mail", "*.mail.test")]), [UsualCalls]);
    assert_eq!(extents("web", [direct("mail", "10.0.0.0/8"), direct("lan", "10.1.0.0/16")]), [OtherCalls]);

    let gateway = entry(json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "*"}]}));
    let [first, second] = ["lan", "mail"].map(|name| behind_gateway(name, "10.0.0.9"));
    assert_eq!(extents("web", [gateway, first, second]), [UsualCalls]);
}

#[test]
fn an_open_service_refuses_only_callers_with_a_proxy() {
    let sidecar = || sidecars([("mail".to_owned(), "db".to_owned())]);
    let permissive = [
        sidecar(),
        entry(json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true})),
        entry(json!({"Kind": "service-defaults", "Name": "mail", "MutualTLSMode": "permissive"})),
    ];
    assert_eq!(extents("old", [sidecar()]), []);
    assert_eq!(extents("old", permissive.clone()), [UsualCalls]);
    assert_eq!(extents("web", permissive), [OtherCalls]);
    assert_eq!(extents("web", [instance("mail", ServiceKind::Typical)]), [UsualCalls]);
}

#[test]
fn an_allowed_network_is_the_usual_way_of_a_caller_without_a_proxy_that_may_run_in_it() {
    let open_to = |network: &str| {
        let allowed = json!({"Kind": "network-intentions", "Name": "mail", "Sources": [{"Network": network}]});
        [sidecars([("mail".to_owned(), "db".to_owned())]), entry(allowed)]
    };
    assert_eq!(extents("web", open_to("0.0.0.0/0")), [OtherCalls]);
    assert_eq!(extents("unregistered", open_to("10.9.0.0/16")), [UsualCalls]);

    for (of_node, tagged, of_service, expected) in [
        ("10.8.0.1", "10.8.0.2", "", OtherCalls),
        ("10.9.0.1", "10.8.0.2", "", UsualCalls),
        ("10.8.0.1", "10.9.0.2", "", UsualCalls),
        ("10.8.0.1", "10.8.0.2", "10.9.0.3", UsualCalls),
        ("10.8.0.1", "10.8.0.2", "old.test", UsualCalls),
    ] {
        let Command::Register(mut registration) = instance("old", ServiceKind::Typical) else { unreachable!() };
        registration.node.name = "other".into();
        registration.node.address = of_node.into();
        registration.node.tagged_addresses.insert("wan".into(), tagged.into());
        registration.services[0].service.address = of_service.into();

        let commands = open_to("10.9.0.0/16").into_iter().chain([Command::Register(registration)]);
        assert_eq!(extents("old", commands), [expected], "{of_node} {tagged} {of_service}");
    }
}
