//! The reports about pairs of services: the topology with its suggestions, edges, the known calls of dry runs, and lint.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_testkit::Agent;

use super::Confirmed;
use super::policy::{GATEWAY, Policy, VIRTUAL};
use super::world::{Probe, Seen};

pub(super) struct Reports {
    topology: Value,
    edges: Value,
    known: Value,
    lint: String,
}

impl Reports {
    pub(super) async fn read(agent: &Agent) -> Self {
        Self {
            topology: agent.get("/v1/weft/topology?needs").await,
            edges: agent.get("/v1/weft/edges?window=1h").await,
            known: agent.get("/v1/weft/impact/calls").await,
            lint: agent.get("/v1/weft/lint").await.to_string(),
        }
    }

    /// Compares the reports with the results of a call, and with the services that have answered it.
    pub(super) fn check(
        &self,
        policy: &Policy,
        probe: &Probe,
        (seen, services): (Seen, &BTreeSet<String>),
        confirmed: &mut Confirmed,
    ) {
        let Probe { from, to, port, .. } = *probe;
        for service in services {
            let arrow = row(&self.topology["Calls"], from, service);
            let is_used = arrow["Upstream"] == true && arrow["Failover"] != "standby";
            assert!(is_used && arrow["Decision"] != "deny", "{service} answers {probe:?}, but {arrow}");
            let edge = row(&self.edges["Edges"], from, service);
            assert_ne!(edge["Allowed"], false, "{service} answers {probe:?}, but {edge}");
            confirmed.edges += usize::from(edge["Allowed"] == true);
            assert!(self.is_known(from, service), "{service} answers {probe:?}, but {}", self.known);
            let called = if port.is_empty() { to.to_owned() } else { format!("the port {port} of {to}") };
            for way in ["is sent to", "is sent 50 % to", "fails over to"] {
                let finding = format!("\"{from} calls {called} and {way} {service}, which refuses it");
                assert!(!self.lint.contains(&finding), "{service} answers {probe:?}, but lint says {finding}");
            }
        }
        if from == GATEWAY || policy.reroutes(to) {
            return;
        }
        let arrow = row(&self.topology["Calls"], from, to);
        let edge = row(&self.edges["Edges"], from, to);
        match arrow["Decision"].as_str() {
            Some("allow") => assert!(!seen.refused, "{probe:?} is refused, but {arrow}"),
            Some("deny") => {
                assert!(!seen.allowed, "{probe:?} is allowed, but {arrow}");
                assert!(to == VIRTUAL || (edge["Allowed"] != true && !self.is_known(from, to)), "{arrow}, but {edge}");
            }
            other => assert_eq!(other, Some("depends"), "{probe:?}: {}", self.topology),
        }
        confirmed.arrows += usize::from(arrow["Decision"] != "depends");
        let needs_nothing = arrow["Need"]["Kind"] == "nothing" && to != VIRTUAL;
        assert!(!needs_nothing || !seen.refused, "{probe:?} is refused, but {arrow}");
    }

    fn is_known(&self, from: &str, to: &str) -> bool {
        let mut calls = self.known["Calls"].as_array().unwrap().iter();
        calls.any(|call| call["From"]["Service"] == from && call["To"]["Service"] == to)
    }
}

/// The row of a pair, or null.
fn row<'a>(rows: &'a Value, from: &str, to: &str) -> &'a Value {
    rows.as_array().unwrap().iter().find(|row| row["From"] == from && row["To"] == to).unwrap_or(&Value::Null)
}
