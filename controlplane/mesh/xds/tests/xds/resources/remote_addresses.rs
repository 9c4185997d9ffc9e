//! What a transparent proxy does with the address of an instance in another datacenter.

use std::collections::BTreeSet;
use std::net::IpAddr;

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

    let changes = vec![Change::Set(Row::Instance(Listing::Connect("api".into()), sidecar))];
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
