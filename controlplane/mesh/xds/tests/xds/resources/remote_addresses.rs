//! What a transparent proxy does with the address of an instance in another datacenter.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::json;
use weft_mesh::plan::{Asked, ListenerForm, TransparentChain};
use weft_model::Command;
use weft_model::datacenter::{FederationOp, OtherDatacenter};
use weft_model::intention::DefaultPolicy::Allow;
use weft_model::replication::{Change, Feed, Listing, Origin, Replication, Row};
use weft_state::{State, StateView};

use super::on_demand::{chains, compiled, entry, mesh, register};
use super::world::{shared, step};

const ADDRESS: &str = "10.5.0.5";

fn run(state: &State, command: Command) -> State {
    step(state, state.index() + 1, command).0
}

fn import(datacenter: &str) -> Command {
    let fields = json!({"Connect": {"SidecarService": {"Proxy": {"Config": {"direct_calls": true}}}}});
    let source = run(&mesh(0, true), register("api", ADDRESS, &fields));
    let sidecar = StateView::new(&source).connect_instances(&"api".into())[0].exported();

    replicate(datacenter, vec![Change::Set(Row::Instance(Listing::Connect("api".into()), sidecar))])
}

fn replicate(datacenter: &str, changes: Vec<Change>) -> Command {
    let feed = Feed::Instances(Origin::Datacenter(datacenter.into()));
    FederationOp::Replicate(Replication { feed, after: 0, source_index: Some(1), changes }).into()
}

#[test]
fn only_an_unambiguous_and_allowed_address_leads_to_the_remote_sidecar() {
    let address: IpAddr = ADDRESS.parse().unwrap();
    let asked = Asked::from([address]);
    let setting =
        |is_on: bool| entry("cluster-defaults", "global", json!({"Settings": {"remote_direct_calls": is_on}}));

    let mut federated = run(&mesh(1, true), setting(true));
    for name in ["dc2", "dc3"] {
        let other =
            OtherDatacenter { name: name.into(), cluster: name.into(), primary: "dc1".into(), ..Default::default() };
        federated = run(&federated, FederationOp::Add(other).into());
    }

    let endings = [
        import("dc3"),
        register("local", ADDRESS, &json!({"Port": 81})),
        entry("service-intentions", "api", json!({"Sources": [{"Name": "s0", "Action": "deny"}]})),
        setting(false),
    ];
    for form in [ListenerForm::BuiltInProxy, ListenerForm::LATEST] {
        for (row, ending) in endings.iter().enumerate() {
            let mut state = federated.clone();
            let mut compiler = compiled(&shared(Allow), &state, ("s0", form), &asked);

            for (command, is_called) in [(import("dc2"), true), (ending.clone(), false)] {
                let (next, changed) = step(&state, state.index() + 1, command);
                state = next;
                for asked in [Some(&asked), None] {
                    let chain = chains(&state, form, asked).remove(&(address, 80));
                    assert_eq!(matches!(chain, Some(TransparentChain::Upstream(_))), is_called, "row {row}");
                }

                let fired: BTreeSet<_> = compiler.topics().intersection(&changed.0).cloned().collect();
                let _ = compiler.update(&state, &fired);
                assert!(
                    compiler.resources() == compiled(&shared(Allow), &state, ("s0", form), &asked).resources(),
                    "row {row}"
                );
            }
        }
    }
}

#[test]
fn a_large_denied_service_leaves_room_for_an_allowed_one() {
    let fields = json!({"Connect": {"SidecarService": {"Proxy": {"Config": {"direct_calls": true}}}}});
    let source = run(&mesh(0, true), register("a-denied", "10.6.0.1", &fields));
    let denied = StateView::new(&source).connect_instances(&"a-denied".into())[0].exported();
    let source = run(&mesh(0, true), register("api", ADDRESS, &fields));
    let allowed = StateView::new(&source).connect_instances(&"api".into())[0].exported();

    let mut changes = vec![Change::Set(Row::Instance(Listing::Connect("api".into()), allowed))];
    for number in 0..=255 {
        let mut instance = denied.clone();
        let node = Arc::make_mut(&mut instance.node);
        node.name = format!("n{number}").into();
        node.address = format!("10.6.0.{number}");
        Arc::make_mut(&mut instance.service).address = node.address.clone();
        changes.push(Change::Set(Row::Instance(Listing::Connect("a-denied".into()), instance)));
    }

    let dc2 =
        OtherDatacenter { name: "dc2".into(), cluster: "dc2".into(), primary: "dc1".into(), ..Default::default() };
    let commands = [
        entry("cluster-defaults", "global", json!({"Settings": {"remote_direct_calls": true}})),
        entry("service-intentions", "a-denied", json!({"Sources": [{"Name": "s0", "Action": "deny"}]})),
        FederationOp::Add(dc2).into(),
        replicate("dc2", changes),
    ];
    let state = commands.into_iter().fold(mesh(1, true), |state, command| run(&state, command));

    let chain = chains(&state, ListenerForm::BuiltInProxy, None).remove(&(ADDRESS.parse().unwrap(), 80));
    assert!(matches!(chain, Some(TransparentChain::Upstream(_))), "{chain:?}");
}
