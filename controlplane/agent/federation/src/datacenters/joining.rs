//! How this datacenter first meets others: at the addresses of its configuration, or with a join token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, sleep_until};
use weft_agent_link::connection::{Connection, Greeting, RequestError, Servers};
use weft_base::backoff::Backoff;
use weft_calls::Call;
use weft_model::secret::Secret;
use weft_model::{Datacenter, Topic};
use weft_settings::JoinToken;
use weft_state::{OwnData, State, StateView};

use super::introduction::{Introduction, IntroductionGreeting};
use super::registry::{Registry, follow_configuration, is_independent, is_unjoined};
use super::{Datacenters, LEADER_CHECK, RETRY_MIN};

/// Asks the primary to accept a secondary.
pub(super) const JOIN: Call<JoinRequest, Introduction> = Call::new("/weft/datacenter/join");

#[derive(Serialize, Deserialize)]
pub(super) struct JoinRequest {
    pub(super) secret: Secret,
    pub(super) introduction: Introduction,
}

/// The longest pause between two attempts to join, and between two checks whether one is needed.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The time limit for the primary to use up a join token.
const JOIN_MAX: Duration = Duration::from_secs(10);

/// The settings by which problems of the leader's attempts to join are named.
const PRIMARY_SETTING: &str = "primary_datacenter";
const TOKEN_SETTING: &str = "primary_token_file";

impl Datacenters {
    /// Stays in contact with the datacenters at `retry_join_wan` and `primary_gateways`, and follows the primary.
    /// Runs forever.
    pub(super) async fn keep_joining(&self) {
        let registry = self.registry();
        let config = &registry.config;

        // An address with Consul's gossip port comes with a second one; one answer of a host is enough.
        let mut by_host: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for address in &config.retry_join_wan {
            let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
            let is_pair = config.retry_join_wan.contains(&format!("{host}:8302"));
            by_host.entry(if is_pair { host } else { address }).or_default().insert(address.clone());
        }

        let mut meetings = Vec::new();
        for (host, addresses) in by_host {
            meetings.push(self.keep_meeting(format!("retry_join_wan {host}"), addresses, None));
        }
        let gateways: BTreeSet<String> = config.primary_gateways.iter().cloned().collect();
        if !gateways.is_empty() && config.token.is_none() && config.primary.is_some() {
            meetings.push(self.keep_meeting("primary_gateways".to_owned(), gateways, registry.configured_primary()));
        }

        tokio::join!(join_all(meetings), self.keep_primary());
    }

    /// Exchanges introductions with the datacenter at these addresses. Repeats that whenever its servers cannot be
    /// reached at the addresses that it has advertised.
    async fn keep_meeting(&self, subject: String, addresses: BTreeSet<String>, name: Option<&Datacenter>) {
        let servers = match self.unmet(addresses.clone(), name) {
            Ok(servers) => servers,
            Err(why) => return self.report(&subject, Err(why)),
        };

        let mut met_datacenter = None;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let Ok(own) = self.registry().own() else {
                sleep_until(weft_tasks::next_tick(LEADER_CHECK)).await;
                continue;
            };

            // All datacenters may have the same list, which then names this one too.
            let members = self.registry().raft.cluster_state().members.into_iter().map(|member| member.server.address);
            let mut own = own.datacenter.servers.into_iter().map(|server| server.address).chain(members);
            let is_own = own.any(|address| addresses.contains(&address));
            let is_connected = met_datacenter
                .as_ref()
                .and_then(|name| self.link(name))
                .is_some_and(|link| link.servers.is_connected());

            let mut outcome = Ok(());
            if !is_own && !is_connected {
                outcome = self.meet(&servers).await.map(|name| met_datacenter = Some(name));
            }
            self.report(&subject, outcome);
            sleep(backoff.pause()).await;
        }
    }

    /// The servers at these addresses, whose datacenter is not in the registry, or is not known.
    pub(super) fn unmet(&self, addresses: BTreeSet<String>, name: Option<&Datacenter>) -> Result<Servers, String> {
        let registry = self.registry();
        let greeting = Arc::new(IntroductionGreeting { registry: registry.clone(), expected: None });
        let tls = registry.tls.of_datacenter(name).map_err(|error| format!("{error:#}"))?;
        Ok(Servers::new(tls, greeting, Arc::clone(&registry.node), addresses, None))
    }

    /// Exchanges introductions with one of these servers, and returns its datacenter.
    pub(super) async fn meet(&self, servers: &Servers) -> Result<Datacenter, String> {
        let connection = servers.connection().await.map_err(|error| error.to_string())?;
        servers.close(&connection);
        let certificate = connection.certificate.as_ref().ok_or("the server has no certificate")?;
        self.registry().tls.datacenter_of(certificate).map_err(|error| error.to_string())
    }

    /// On the leader of a datacenter whose configuration names no other primary: ends a join that has never begun.
    async fn keep_own_primary(&self) {
        let registry = self.registry();
        let mut changes = registry.store.subscribe(BTreeSet::from([Topic::Datacenters]));
        loop {
            let state = registry.store.current();
            if !is_unjoined(&state) {
                self.report(PRIMARY_SETTING, Ok(()));
                changes.changed().await;
                continue;
            }

            // A datacenter without a CA gets its place together with its first root.
            let is_due = registry.raft.leads() && StateView::new(&state).ca().is_some();
            let mut outcome = Ok(());
            if is_due && let Some(op) = follow_configuration(&state, registry.name(), None) {
                outcome = registry.propose(op).await;
            }
            self.report(PRIMARY_SETTING, outcome);

            sleep_until(weft_tasks::next_tick(LEADER_CHECK)).await;
        }
    }

    /// On the leader: makes this datacenter a secondary of the configured primary, and presents the join token.
    async fn keep_primary(&self) {
        let registry = self.registry();
        let Some(primary) = registry.configured_primary() else { return self.keep_own_primary().await };

        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            if !registry.raft.leads() || registry.own().is_err() {
                // A former leader makes no further attempt, so it would never learn that a problem has ended.
                self.report(PRIMARY_SETTING, Ok(()));
                self.report(TOKEN_SETTING, Ok(()));
                sleep_until(weft_tasks::next_tick(LEADER_CHECK)).await;
                continue;
            }

            let state = registry.store.current();
            let joined = match follow_configuration(&state, registry.name(), Some(primary)) {
                Some(op) => registry.propose(op).await,
                None => self.refusal_to_join(&state, primary).map_or(Ok(()), Err),
            };
            self.report(PRIMARY_SETTING, joined);

            let presented = match self.pending_token(&state, primary) {
                Some(token) => present(registry, token).await,
                None => Ok(()),
            };
            self.report(TOKEN_SETTING, presented);

            sleep(backoff.pause()).await;
        }
    }

    /// On a follower: the problems of the join that the state shows. Only the leader knows why an attempt has failed.
    pub(super) fn join_problems_on_follower(&self, state: &State) -> Vec<String> {
        let registry = self.registry();
        let Some(primary) = registry.configured_primary() else { return Vec::new() };

        // After a detachment, the outcome depends on the leader's token, which may differ from this server's.
        if registry.raft.leads() || registry.own().is_err() || state.detachment().is_some() {
            return Vec::new();
        }

        let mut problems = Vec::new();
        if follow_configuration(state, registry.name(), Some(primary)).is_none()
            && let Some(why) = self.refusal_to_join(state, primary)
        {
            problems.push(format!("{PRIMARY_SETTING}: {why}"));
        }
        if self.pending_token(state, primary).is_some() {
            problems.push(format!(
                "{TOKEN_SETTING}: {primary} has not accepted the join token yet; the leader's log has the reason"
            ));
        }

        problems
    }

    /// Why this datacenter stays independent, given that no write would make it follow the configured primary.
    fn refusal_to_join(&self, state: &State, primary: &Datacenter) -> Option<String> {
        let is_refused = is_independent(state) && !self.is_join_obsolete(state);
        is_refused.then(|| refusal(primary, StateView::new(state).own_data()))
    }

    /// The join token, which is presented until the primary is known, unless this datacenter follows another primary.
    fn pending_token(&self, state: &State, primary: &Datacenter) -> Option<&JoinToken> {
        let registry = self.registry();
        let token = registry.config.token.as_ref()?;
        let is_wanted = is_independent(state) || state.place().is_some_and(|place| place.primary == *primary);
        let is_needed = is_wanted && !self.is_join_obsolete(state) && !registry.others().contains_key(primary);
        is_needed.then_some(token)
    }

    /// Whether this datacenter has left the federation that its configuration still names.
    fn is_join_obsolete(&self, state: &State) -> bool {
        let has_no_token = self.registry().config.token.is_none();
        state.detachment().is_some_and(|left| left.used_token == self.configured_token() || has_no_token)
    }
}

/// Why a datacenter with data of its own does not become a secondary by itself.
fn refusal(primary: &Datacenter, own: OwnData) -> String {
    let OwnData { config_entries, policies, roles, tokens, has_issued_certificates } = own;
    let certificates = if has_issued_certificates { ", and a CA that has issued certificates" } else { "" };
    format!(
        "this datacenter stays independent, because the data of {primary} would replace its own: {config_entries} config \
         entries, {policies} ACL policies, {roles} roles, {tokens} global tokens{certificates}. `weft datacenter join \
         --dry-run` lists them; join with --import or --discard"
    )
}

async fn present(registry: &Registry, token: &JoinToken) -> Result<(), String> {
    let sni = weft_names::server_name::servers(token.primary.as_str());
    let tls = registry.tls.with_token(&token.primary, &token.roots, &sni).map_err(|error| format!("{error:#}"))?;
    let addresses = token.addresses.iter().chain(&registry.config.primary_gateways).cloned().collect();
    let greeting = Arc::new(TokenGreeting { registry: registry.clone(), token: token.clone() });
    let servers = Servers::new(tls, greeting, Arc::clone(&registry.node), addresses, None);
    servers.connection().await.map(drop).map_err(|error| error.to_string())
}

/// Presents a join token to the primary, and stores the primary with its CAs.
struct TokenGreeting {
    registry: Registry,
    token: JoinToken,
}

impl Greeting for TokenGreeting {
    fn pause(&self) -> Duration {
        Duration::ZERO
    }

    fn greet<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Result<BTreeSet<String>, RequestError>> {
        async move {
            let refused = |why| RequestError::Refused(StatusCode::CONFLICT, why);
            let introduction = self.registry.own().map_err(refused)?;
            let request = JoinRequest { secret: self.token.secret.clone(), introduction };
            let primary: Introduction = connection.ask(JOIN, &request, &Secret::default(), JOIN_MAX).await?;
            primary.check(&self.token.primary).map_err(refused)?;
            self.registry.record(&primary, true).await.map_err(refused)?;
            Ok(BTreeSet::new())
        }
        .boxed()
    }
}
