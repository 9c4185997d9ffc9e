//! What the REST API asks of the other datacenters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use weft_host;
use weft_host::RolloutReader;
use weft_host::canary::StepQuestion;
use weft_host::detach::{DetachOptions, DetachPlan};
use weft_host::{Change, ClusterError, DatacenterError, DatacenterLink, VisibleEnforcement};
use weft_model::datacenter::{Federation, FederationOp, JoinGrant};
use weft_model::prepared_query::ServiceQuery;
use weft_model::replication::{Feed, Origin};
use weft_model::revocation::Issued;
use weft_model::secret::Secret;
use weft_model::{Datacenter, ServiceName};
use weft_policy::canary::Observation;
use weft_policy::status::DatacenterDigest;
use weft_settings::{JoinToken, join};
use weft_state::{FailoverResult, PeeringError, State, secret_hash};

use super::Datacenters;
use super::registry::is_independent;

impl weft_host::Datacenters for Datacenters {
    fn pass_on(&self, datacenter: &str, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        self.clone().forward(datacenter.into(), request).boxed()
    }

    fn links(&self) -> BTreeMap<Datacenter, DatacenterLink> {
        let others = self.registry().others();
        others.keys().filter_map(|name| Some((name.clone(), self.link(name)?.status()))).collect()
    }

    /// The problems of the federation that an operator should know about, one sentence each.
    fn problems(&self) -> Vec<String> {
        let state = self.registry().store.current();
        let mut problems: Vec<_> =
            self.0.problems.lock().iter().map(|(subject, why)| format!("{subject}: {why}")).collect();
        problems.extend(self.join_problems_on_follower(&state));

        let has_revived = |name: &Datacenter| self.link(name).is_some_and(|link| link.revived() > 0);
        if state.revived().len() > 0 || state.other_members().iter().any(has_revived) {
            problems.push("deleted tokens or rules have come back: see `weft operator revived`".to_owned());
        }

        if state.is_catching_up(weft_host::now()) {
            let names = state.awaited().map(|feed| match feed {
                Feed::Primary(name) | Feed::Instances(Origin::Datacenter(name)) => name.to_string(),
                Feed::Instances(Origin::Peer(name)) => format!("the peer {name}"),
            });
            let names = Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ");
            problems.push(format!(
                "this rebuilt cluster configures no running proxy while it waits for {names}, for a minute at most"
            ));
        }

        problems
    }

    fn fail_over(&self, query: ServiceQuery, token: Secret) -> BoxFuture<'_, FailoverResult> {
        let token = if token.is_empty() { self.0.parts.acl.default_token() } else { token };
        self.try_others(query, token).boxed()
    }

    fn enforcement(
        &self,
        change: Change,
        reader: RolloutReader,
        max_wait: Duration,
    ) -> BoxFuture<'_, BTreeMap<Datacenter, Result<VisibleEnforcement, DatacenterError>>> {
        let (token, callers_of) = match reader {
            RolloutReader::Token(token) if !token.is_empty() => (token, None),
            RolloutReader::Token(_) => (self.0.parts.acl.default_token(), None),
            RolloutReader::CanaryOf(service) => (self.0.parts.acl.default_token(), Some(service)),
        };
        async move { self.ask_members(change, callers_of, &token, max_wait).await }.boxed()
    }

    fn distribute_revocations(&self, id: String) -> BoxFuture<'_, Vec<weft_host::OpenCluster>> {
        async move { self.distribute_root(&id).await }.boxed()
    }

    fn issued(
        &self,
        accessors: Vec<uuid::Uuid>,
    ) -> BoxFuture<'_, BTreeMap<Datacenter, Result<Issued, DatacenterError>>> {
        self.ask_issued(accessors).boxed()
    }

    fn digests(&self) -> BoxFuture<'_, BTreeMap<Datacenter, Result<DatacenterDigest, DatacenterError>>> {
        self.digests_of_members().boxed()
    }

    fn canary(&self, step: StepQuestion) -> BoxFuture<'_, BTreeMap<Datacenter, Result<Observation, DatacenterError>>> {
        async move { self.observe_members(&step).await }.boxed()
    }

    fn cut(&self, rules: Change, cut: u64, services: Vec<ServiceName>) -> BoxFuture<'_, Vec<Datacenter>> {
        self.cut_members(rules, cut, services).boxed()
    }

    fn join(&self, address: String) -> BoxFuture<'_, Result<(), ClusterError>> {
        async move {
            let address = join::address(&address).map_err(|error| ClusterError::Refused(error.to_string()))?;
            let servers = self.unmet(BTreeSet::from([address.clone()]), None).map_err(ClusterError::Refused)?;
            let hint = join::gossip_port(&address).map(|hint| format!("; {hint}")).unwrap_or_default();
            self.meet(&servers).await.map(drop).map_err(|why| ClusterError::Unavailable(format!("{why}{hint}")))
        }
        .boxed()
    }

    fn join_token(&self, secondary: Datacenter, ttl: Duration) -> BoxFuture<'_, Result<String, ClusterError>> {
        async move {
            self.check_invitation(&secondary).map_err(ClusterError::Refused)?;
            self.create_token(secondary, ttl).await.map_err(ClusterError::Unavailable)
        }
        .boxed()
    }

    fn become_secondary(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        self.follow_primary().boxed()
    }

    fn check_join(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        std::future::ready(self.place_as_secondary(&self.registry().store.current()).map(drop)).boxed()
    }

    fn promote(&self, is_forced: bool) -> BoxFuture<'_, Result<(), ClusterError>> {
        self.promote_this(is_forced).boxed()
    }

    fn plan_detachment(&self, options: DetachOptions) -> BoxFuture<'_, Result<DetachPlan, ClusterError>> {
        async move { self.plan_leaving(&options).await }.boxed()
    }

    fn detach(&self, options: DetachOptions) -> BoxFuture<'_, Result<(), ClusterError>> {
        self.leave(options).boxed()
    }

    fn detachment_waits(&self) -> BoxFuture<'_, Vec<String>> {
        self.waits_of_both_sides().boxed()
    }
}

impl Datacenters {
    /// Checks that this datacenter can issue a join token for a new secondary with this name.
    fn check_invitation(&self, secondary: &Datacenter) -> Result<(), String> {
        let registry = self.registry();
        let state = registry.store.current();
        let own_name = registry.name();

        if !registry.tls.is_lasting {
            return Err(
                "this server has no join secret, so other datacenters could not verify it after a restart: run \
                        `weft keygen` and start it with --encrypt"
                    .to_owned(),
            );
        }

        if secondary == own_name {
            return Err(format!("{own_name} is the name of this datacenter, and each datacenter needs its own"));
        }
        if registry.others().contains_key(secondary) {
            return Err(format!(
                "datacenter {secondary} is already known: choose another name, or remove it first with `weft datacenter \
                 forget {secondary}`"
            ));
        }

        if state.place().is_none()
            && state.detachment().is_none()
            && let Some(primary) = registry.configured_primary()
        {
            return Err(format!("the configuration names {primary} as the primary: create the token there"));
        }
        Ok(())
    }

    async fn create_token(&self, secondary: Datacenter, ttl: Duration) -> Result<String, String> {
        let registry = self.registry();
        let state = registry.store.current();
        let own = registry.name();
        registry.own()?;
        if state.place().is_none() {
            let place = Federation { own: own.clone(), primary: own.clone(), ..Federation::default() };
            registry.set_place(&state, place).await?;
        }
        let secret = Secret::from(weft_settings::join_secret::generate().as_str());
        let described = registry.own()?.datacenter;
        let grant = JoinGrant { datacenter: secondary.clone(), expires: weft_host::now().plus(ttl), used_by: None };
        registry.propose(FederationOp::Invite { secret: secret_hash(&secret), grant }).await?;
        let mut addresses = described.addresses();
        addresses.extend(registry.config.join_addresses.iter().cloned());
        Ok(JoinToken { primary: own.clone(), secondary, addresses, roots: described.roots, secret }.encode())
    }

    /// Makes this datacenter a secondary of the configured primary, although it has data of its own.
    async fn follow_primary(&self) -> Result<(), ClusterError> {
        let state = self.registry().store.current();
        let Some(place) = self.place_as_secondary(&state)? else { return Ok(()) };
        self.registry().set_place(&state, place).await.map_err(ClusterError::Unavailable)
    }

    /// The place that this datacenter gets by joining the configured primary; `None` if it has joined already.
    fn place_as_secondary(&self, state: &State) -> Result<Option<Federation>, ClusterError> {
        let registry = self.registry();
        let unset = || ClusterError::Refused("set primary_datacenter to the name of the primary first".to_owned());
        let primary = registry.configured_primary().ok_or_else(unset)?;
        if state.place().is_some_and(|place| place.primary == *primary) {
            return Ok(None);
        }
        state.check_no_detachment().map_err(|error| ClusterError::Refused(error.to_string()))?;
        if let Some(place) = state.place()
            && !is_independent(state)
        {
            return Err(ClusterError::Refused(format!(
                "this datacenter already belongs to a federation with the primary {}: `weft datacenter promote` changes the \
                 primary",
                place.primary
            )));
        }

        let Some(link) = self.link(primary).filter(|link| link.servers.is_connected()) else {
            let why = format!("no server of {primary} can be reached: see `weft datacenter list`");
            return Err(ClusterError::Unavailable(why));
        };

        // The intentions for that peer would apply to this datacenter's own services.
        if let Err(PeeringError::TrustDomainTaken { peer, .. }) = state.check_trust_domain_of("", &link.trust_domain())
        {
            return Err(ClusterError::Refused(format!(
                "the peer {peer} belongs to the federation of {primary}: run `weft peering delete --name {peer}` first"
            )));
        }

        let theirs = registry.others().get(primary).map(|other| other.primary.clone()).unwrap_or_default();
        if !theirs.is_empty() && theirs != *primary {
            let why = format!("datacenter {primary} is a secondary itself: set primary_datacenter = \"{theirs}\"");
            return Err(ClusterError::Refused(why));
        }
        Ok(Some(Federation { own: registry.name().clone(), primary: primary.clone(), ..Federation::default() }))
    }
}
