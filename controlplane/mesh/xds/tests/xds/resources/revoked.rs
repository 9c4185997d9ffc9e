//! A proxy has exactly the revoked holders that its intentions admit, and Envoy closes connections only on request.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use weft_mesh::ProxyId;
use weft_mesh::plan::ListenerForm;
use weft_mesh::revoked::{RevokedForm, RevokedSearch};
use weft_model::config_entry::Protocol;
use weft_model::intention::DefaultPolicy::{Allow, Deny};
use weft_model::revocation::{Closes, Holder, RevocationOp, RevokedHolder};
use weft_model::{Command, Timestamp, feature};
use weft_state::State;
use weft_xds::resources::{ProxyCompiler, replaced_listeners};
use weft_xds::set::ResourceType;

use super::authority;
use super::revocations::{allowed, write};
use super::world::{Single, shared, step};

const CALLERS: [&str; 3] = ["web", "job", "stranger"];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_proxy_has_the_holders_of_the_callers_that_it_admits(
        form in prop::sample::select(vec![ListenerForm::LATEST, ListenerForm::AsNeeded, ListenerForm::BuiltInProxy]),
        protocol in prop::sample::select(vec![Protocol::Tcp, Protocol::Http]),
        search in prop::sample::select(vec![RevokedSearch::Lua, RevokedSearch::Rules]),
        steps in prop::collection::vec((write(), prop::sample::select(CALLERS.to_vec())), 8),
    ) {
        let mut api = Sidecar::new(form, protocol, search);
        let mut revoked = Vec::new();
        for (number, (command, service)) in steps.into_iter().enumerate() {
            revoked.push((number, service));
            for command in [revoke(number, service, Closes::Nothing), command] {
                api.apply(command);
                let admitted = allowed(&api.state);
                for (number, service) in &revoked {
                    prop_assert_eq!(api.has(*number), admitted.contains(service));
                }
            }
        }
    }
}

#[test]
fn envoy_closes_only_the_connections_that_a_revocation_asks_for() {
    for (protocol, expected) in [(Protocol::Tcp, [false, true, true]), (Protocol::Http, [false, false, true])] {
        let mut api = Sidecar::new(ListenerForm::LATEST, protocol, RevokedSearch::Lua);
        assert!(!api.apply(revoke(0, "web", Closes::All)), "web may not call");

        api.apply(Command::DefaultPolicySet { policy: Allow, cas: None });
        assert_eq!(
            [Closes::Nothing, Closes::Tcp, Closes::All].map(|closes| api.apply(revoke(1, "web", closes))),
            expected
        );
    }
}

#[test]
fn a_long_list_at_a_tcp_service_gets_a_notice() {
    let mut api = Sidecar::new(ListenerForm::LATEST, Protocol::Tcp, RevokedSearch::Rules);
    for number in 0..1000 {
        api.apply(revoke(number, "web", Closes::Nothing));
    }
    api.apply(Command::DefaultPolicySet { policy: Allow, cas: None });
    assert!(api.compiler.notices().is_empty());

    api.apply(revoke(1000, "web", Closes::Nothing));
    assert!(api.compiler.notices()[0].reason.contains("more than 1000 revocations"));
}

struct Sidecar {
    state: State,
    compiler: ProxyCompiler,
}

impl Sidecar {
    fn new(form: ListenerForm, protocol: Protocol, search: RevokedSearch) -> Self {
        let state =
            Single { default: Deny, protocol, entries: Vec::new(), port: 21000, app: 80 }.state(&authority::fixed());
        let proxy = ProxyId { node: "n1".into(), id: "api-sidecar-proxy".into() };
        let compiler = ProxyCompiler::new(shared(Deny), proxy)
            .with_listeners(form)
            .with_revoked_form(RevokedForm::List)
            .with_revoked_search(search);

        let mut sidecar = Self { state, compiler };
        sidecar.apply(Command::DefaultPolicySet { policy: Deny, cas: None });
        sidecar.apply(Command::Level(feature::LEVEL));
        sidecar
    }

    /// Returns whether Envoy closes connections.
    fn apply(&mut self, command: Command) -> bool {
        let before = self.compiler.compiled().clone();
        let (state, changed) = step(&self.state, self.state.index() + 1, command);
        self.state = state;

        let watched: BTreeSet<_> = self.compiler.topics().iter().cloned().collect();
        let _ = self.compiler.update(&self.state, &(&changed.0 & &watched));
        !replaced_listeners(&before, self.compiler.compiled()).is_empty()
    }

    fn has(&self, number: usize) -> bool {
        // Envoy gets bytes, and the built-in proxy digits.
        let short = holder(number).short();
        let keys = [short.to_be_bytes().to_vec(), format!("{short:016x}").into_bytes()];
        let mut resources = ResourceType::all().flat_map(|of| self.compiler.compiled().iter(of));
        resources.any(|resource| {
            keys.iter().any(|key| resource.body().windows(key.len()).any(|part| part == key.as_slice()))
        })
    }
}

fn holder(number: usize) -> Holder {
    Holder::new((0xabcd_abcd_abcd_ab80 + number as u128) << 64)
}

fn revoke(number: usize, service: &str, closes: Closes) -> Command {
    let row =
        RevokedHolder { services: vec![service.into()], until: Timestamp(i64::MAX), closes, ..Default::default() };
    RevocationOp::Merge(vec![(holder(number), Arc::new(row))]).into()
}
