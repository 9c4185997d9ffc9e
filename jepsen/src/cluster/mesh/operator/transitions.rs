//! The procedures that change the relation between `dc1` and `dc2`.
//!
//! ```text
//! primary and secondary ─Detach─> alone ─Establish─> peers
//!           ^───────────Join────────┴─────────────────┘
//! ```

use anyhow::{Result, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::{DATACENTERS, Operator, Role, complete};
use crate::cluster::call;
use crate::cluster::mesh::commands::{peer, read, retry, weft, write_join_token};
use crate::cluster::mesh::{Route, Site, join_token_file};
use crate::history::Pending;

const BETWEEN_DATACENTERS: [(Site, Site); 2] = [(Site::Dc1, Site::Dc2), (Site::Dc2, Site::Dc1)];

/// The calls that need a new peering after a cluster has changed its trust domain.
fn peer_paths(site: Site) -> Vec<(Site, Site)> {
    if site == Site::Dc1 { vec![(Site::Dc1, Site::Peer), (Site::Peer, Site::Dc1)] } else { Vec::new() }
}

fn routes(paths: &[(Site, Site)]) -> impl Iterator<Item = Route> {
    paths.iter().flat_map(|(from, to)| from.routes_to(*to))
}

/// Checks that exactly the allowed calls pass, several times in a row.
async fn check_calls(paths: &[(Site, Site)], upstream: fn(Route) -> std::net::SocketAddr) -> Result<String> {
    for _ in 0..5 {
        for route in routes(paths) {
            let passed = call(upstream(route), &route.destination.id()).await?;
            ensure!(passed == route.is_allowed(), "a call of {} has passed: {passed}", route.key());
        }
    }
    Ok(String::new())
}

impl Operator {
    /// Records that allowed calls may fail, as the manual says, until the operation is completed.
    fn begin_outage(&self, paths: &[(Site, Site)]) -> Pending {
        self.invoke("outage", self.secondary, routes(paths).map(Route::key).collect())
    }

    /// Checks that a command is refused with this reason.
    async fn expect_refusal(&self, site: Site, args: &[&str], reason: &str) -> Result<()> {
        retry(|| async {
            let outcome = weft(&self.cluster, site, args).await;
            ensure!(
                outcome.as_ref().is_err_and(|error| error.to_string().contains(reason)),
                "expected {reason:?}, found {outcome:?}"
            );
            Ok(())
        })
        .await
    }

    async fn renew_peering(&self, site: Site) -> Result<String> {
        if site == Site::Dc1 {
            peer(&self.cluster, Site::Dc1, Site::Peer, self.seed).await?;
        }
        let paths = peer_paths(site);
        retry(|| check_calls(&paths, Route::upstream)).await
    }

    pub(super) async fn detach(&mut self, rng: &mut StdRng) -> Result<()> {
        let leaver = self.secondary;
        let asked = if rng.random() { leaver } else { self.primary };
        self.separation = Some(self.begin_outage(&BETWEEN_DATACENTERS));
        let of_peer = self.begin_outage(&peer_paths(leaver));

        let pending = self.invoke("detach", leaver, json!({"asked": asked.name()}));
        let detached = async {
            self.expect_refusal(self.primary, &["datacenter", "detach", self.primary.name()], "is the primary").await?;
            let output =
                self.run(asked, &["datacenter", "detach", "--drain=2s", "--timeout=50s", leaver.name()]).await?;
            retry(|| self.check_separation()).await?;
            Ok(output)
        };
        complete(pending, detached.await)?;
        complete(of_peer, self.renew_peering(leaver).await)
    }

    /// Checks that both datacenters are alone, share no root, and cannot call each other.
    async fn check_separation(&self) -> Result<()> {
        let mut trusted = Vec::new();
        for site in DATACENTERS {
            let overview = read(&self.cluster, site, "/v1/weft/datacenters").await?;
            ensure!(
                overview["Role"] == "independent" && overview["Others"] == json!([]),
                "{} is not alone: {overview}",
                site.name()
            );

            let ca = read(&self.cluster, site, "/v1/connect/ca/roots").await?;
            for id in ca["Roots"].as_array().into_iter().flatten().map(|root| &root["ID"]).chain([&ca["TrustDomain"]]) {
                ensure!(!trusted.contains(id), "both datacenters trust {id}");
                trusted.push(id.clone());
            }
        }

        for route in routes(&BETWEEN_DATACENTERS) {
            let passed = call(route.upstream(), &route.destination.id()).await;
            ensure!(!passed.unwrap_or_default(), "a call of {} has passed", route.key());
        }
        Ok(())
    }

    pub(super) async fn establish(&mut self, rng: &mut StdRng) -> Result<()> {
        self.are_peers = true;
        let seed = rng.random();
        let pending = self.invoke("establish", self.secondary, Value::Null);
        let established = async {
            peer(&self.cluster, Site::Dc1, Site::Dc2, seed).await?;
            retry(|| check_calls(&BETWEEN_DATACENTERS, Route::upstream_as_peer)).await
        };
        complete(pending, established.await)
    }

    pub(super) async fn join(&mut self, role: Role) -> Result<()> {
        const JOIN: [&str; 3] = ["datacenter", "join", "--discard"];

        if role == Role::Primary {
            self.swap_roles();
        }
        self.first_valid_snapshot = self.snapshots;
        self.replaced_roots.remove(&Role::Primary);
        let are_peers = std::mem::take(&mut self.are_peers);
        let joiner = self.secondary;

        let pending = self.invoke("introduce", joiner, Value::Null);
        let introduced = async {
            // Nothing that has happened since the detachment may have brought the federation's trust back.
            self.check_separation().await?;
            drop(std::fs::remove_file(join_token_file(&self.cluster.setup.dir, self.primary as u8)));
            write_join_token(&self.cluster, self.primary, joiner).await?;
            for name in self.servers(joiner) {
                self.cluster.kill(&name, "restarted with a join token").await;
                self.cluster.start(&name)?;
            }

            if are_peers {
                self.expect_refusal(joiner, &JOIN, "weft peering delete").await?;
                for (site, other) in BETWEEN_DATACENTERS {
                    self.run(site, &["peering", "delete", "--name", other.name()]).await?;
                }
            }
            Ok(String::new())
        };
        complete(pending, introduced.await)?;

        let paths = [peer_paths(joiner), vec![(joiner, joiner)], BETWEEN_DATACENTERS.into()].concat();
        let outage = self.begin_outage(&paths);
        let joined = async {
            self.run(joiner, &JOIN).await?;
            retry(|| check_calls(&BETWEEN_DATACENTERS, Route::upstream)).await?;
            self.renew_peering(joiner).await?;
            retry(|| check_calls(&paths, Route::upstream)).await
        };
        complete(self.invoke("join", joiner, Value::Null), joined.await)?;

        self.separation.take().into_iter().chain([outage]).try_for_each(|outage| complete(outage, Ok(String::new())))
    }
}
