//! The first message between servers of different datacenters, which they repeat while they are connected: each end says
//! who it is and which datacenter is the primary, and stores what the other one says.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use weft_agent_link::connection::{Connection, GREETING_MAX, Greeting, RequestError};
use weft_calls::Call;
use weft_model::datacenter::{Federation, FederationOp, OtherDatacenter};
use weft_model::replication::Origin;
use weft_model::secret::Secret;
use weft_model::{Datacenter, GoDuration, Timestamp};
use weft_settings::join;

use super::registry::Registry;
use crate::duplicate;

/// Exchanges the introductions of two datacenters.
pub(super) const INTRODUCTION: Call<Introduction, Introduction> = Call::new("/weft/datacenter/introduction");

/// The largest number of servers, gateways or CAs of a datacenter, and the largest length of its names.
const COUNT_MAX: usize = 256;
const LENGTH_MAX: usize = 255;

/// How far the clocks of two datacenters may differ when they meet.
const SKEW_MAX: Duration = Duration::from_secs(30);

/// How long an introduction of a known datacenter waits until its news are stored. Its servers can be called also
/// without a leader here.
const STORING_MAX: Duration = Duration::from_secs(1);

/// What a server says about its datacenter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Introduction {
    pub(super) datacenter: OtherDatacenter,
    /// [`Federation::epoch`].
    pub(super) epoch: u64,
    /// The trust domain, which identifies a federation; empty until a new secondary has copied it.
    pub(super) trust_domain: String,
    /// Whether the trust domain is a copy of the primary's.
    pub(super) has_copy: bool,
    /// The log index at which a row that secondaries copy has changed last.
    pub(super) primary_index: u64,
    /// The time by the server's clock.
    pub(super) at: Timestamp,
    /// The number of deleted objects that have come back there.
    #[serde(skip_serializing_if = "weft_model::is_default")]
    pub(super) revived: usize,
    /// [`State::is_parting`](weft_state::State::is_parting).
    #[serde(skip_serializing_if = "weft_model::is_default")]
    pub(super) is_parting: bool,
    /// Whether the servers are behind mesh gateways, of which none is healthy.
    #[serde(skip_serializing_if = "weft_model::is_default")]
    pub(super) lacks_gateways: bool,
}

impl Introduction {
    /// Checks the form of an introduction from a server of the datacenter `certified`.
    pub(super) fn check(&self, certified: &Datacenter) -> Result<(), String> {
        let name = &self.datacenter.name;
        if name != certified {
            return Err(format!("a server of datacenter {certified} cannot speak for datacenter {name}"));
        }
        check_description(&self.datacenter)
    }
}

/// Checks the form and the size of the description of a datacenter.
pub(super) fn check_description(datacenter: &OtherDatacenter) -> Result<(), String> {
    let OtherDatacenter { name, cluster, servers, gateways, roots, primary, index: _, rebuilt: _ } = datacenter;
    let is_address = |address: &String| join::address(address).as_ref() == Ok(address);

    let is_complete = !cluster.is_empty() && !servers.is_empty();
    let lists_fit = servers.len() <= COUNT_MAX && gateways.len() <= COUNT_MAX && roots.len() <= COUNT_MAX;
    let server_names = servers.iter().flat_map(|server| [server.name.as_str(), &server.id]);
    let mut names = server_names.chain([cluster.as_str(), primary.as_str()]);
    let mut addresses = servers.iter().map(|server| &server.address).chain(gateways);

    if is_complete && lists_fit && names.all(|name| name.len() <= LENGTH_MAX) && addresses.all(is_address) {
        Ok(())
    } else {
        Err(format!("datacenter {name} does not describe its cluster and its servers correctly"))
    }
}

/// Decides whether this datacenter accepts another one, of which the registry has `former`. Returns the new place of this
/// datacenter, if it changes. `may_lead`: as a primary, this datacenter accepts the other one as a new secondary.
///
/// # Errors
/// The two do not fit together. The text says what to do.
pub(super) fn judge(
    own: &Introduction,
    place: Option<&Federation>,
    former: Option<&OtherDatacenter>,
    other: &Introduction,
    may_lead: bool,
) -> Result<Option<Federation>, String> {
    let here = &own.datacenter.name;
    let there = &other.datacenter.name;
    let our_primary = &own.datacenter.primary;
    let their_primary = &other.datacenter.primary;

    if here == there {
        return Err(format!("{there} is the name of this datacenter, and each datacenter needs its own"));
    }

    let is_rebuilt = |former: &OtherDatacenter| {
        let is_member = place.is_some() && former.is_member();
        other.datacenter.succeeds(former) && (!is_member || own.trust_domain == other.trust_domain)
    };
    if former.is_some_and(|former| former.cluster != other.datacenter.cluster && !is_rebuilt(former)) {
        return Err(format!(
            "datacenter {there} is already known with another cluster: restore a snapshot of {there} in the new one, \
             give the new one another name, or remove the old one with `weft datacenter forget {there}` in {here}"
        ));
    }

    let skew = own.at.since(other.at).max(other.at.since(own.at));
    if former.is_none() && skew > SKEW_MAX {
        return Err(format!(
            "the clocks of datacenters {here} and {there} differ by more than {}, so that certificates and tokens would \
             be refused: synchronize the clocks",
            GoDuration(SKEW_MAX)
        ));
    }

    let adopted = Federation { own: here.clone(), primary: their_primary.clone(), epoch: other.epoch, successor: None };
    if their_primary.is_empty() || (our_primary.is_empty() && their_primary != here) {
        return Ok(None);
    }

    let is_same_primary = our_primary.is_empty() || our_primary == their_primary;
    // Only the primary admits a member. Its secondaries learn of that from its rows.
    let is_admitted = former.is_some_and(OtherDatacenter::is_member) || there == our_primary;
    if is_same_primary && !is_admitted && their_primary != here {
        return Err(format!(
            "datacenter {there} has not joined {their_primary} yet: it must reach the servers of the primary first"
        ));
    }
    if is_same_primary && !is_admitted && !may_lead {
        return Err(format!(
            "datacenter {there} names {here} as its primary, but {here} does not: join with a token from `weft datacenter \
             token`, or set primary_datacenter = \"{here}\" on the servers of {here}"
        ));
    }

    let is_copied = |secondary: &Introduction, primary: &Datacenter| secondary.has_copy && primary == their_primary;
    if is_same_primary && own.trust_domain != other.trust_domain && (is_copied(own, there) || is_copied(other, here)) {
        return Err(format!(
            "the primary datacenter {their_primary} has another trust domain than before, and would replace the data of its \
             secondaries: restore a snapshot of the federation in {their_primary}"
        ));
    }
    if is_same_primary {
        return Ok(place.is_none_or(|place| place.epoch < other.epoch).then_some(adopted));
    }

    // The two name different primaries. Within one federation, the higher epoch wins.
    let is_same_federation = is_admitted && !own.trust_domain.is_empty() && own.trust_domain == other.trust_domain;
    match is_same_federation {
        true if own.epoch > other.epoch => Ok(None),
        // The snapshot of a rebuilt datacenter can be older than its promotion.
        true if own.epoch < other.epoch && (their_primary != here || own.datacenter.rebuilt.is_some()) => {
            Ok(Some(adopted))
        }
        true => Err(format!(
            "datacenters {our_primary} and {their_primary} were both promoted: run `weft datacenter promote --force` in the one that \
             stays the primary"
        )),
        false => Err(format!(
            "datacenter {here} has the primary {our_primary}, but {there} has {their_primary}: a federation has one primary, so set \
             the same primary_datacenter in both"
        )),
    }
}

/// Introduces this datacenter to the servers of another one.
pub(super) struct IntroductionGreeting {
    pub(super) registry: Registry,
    /// The other datacenter, if the registry has it.
    pub(super) expected: Option<Datacenter>,
}

impl IntroductionGreeting {
    /// Exchanges introductions, and returns that of the other datacenter.
    pub(super) async fn exchange(&self, connection: &Connection) -> Result<Introduction, RequestError> {
        let refused = |why| RequestError::Refused(StatusCode::CONFLICT, why);
        let certificate = connection.certificate.as_ref().ok_or_else(|| refused("no certificate".to_owned()))?;
        let name = self.registry.tls.datacenter_of(certificate).map_err(|error| refused(error.to_string()))?;
        if let Some(expected) = &self.expected
            && *expected != name
        {
            return Err(refused(format!("{} belongs to datacenter {name}, not to {expected}", connection.address)));
        }

        let own = self.registry.own().map_err(refused)?;
        let answer = connection.ask(INTRODUCTION, &own, &Secret::default(), GREETING_MAX).await;
        if let Err(RequestError::Refused(_, why)) = &answer
            && duplicate::gives_up(&self.registry.store.current(), Origin::Datacenter(name.clone()), why)
        {
            tracing::error!(datacenter = %name, "this cluster does not take the place of another one: {why}");
            self.registry.propose(FederationOp::CancelRebuild).await.map_err(refused)?;
        }

        let other: Introduction = answer?;
        other.check(&name).map_err(refused)?;
        let may_add = self.expected.is_none();
        store(&self.registry, &other, may_add).await.map_err(refused)?;
        Ok(other)
    }
}

impl Greeting for IntroductionGreeting {
    fn pause(&self) -> Duration {
        Duration::from_millis(50)
    }

    fn greet<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Result<BTreeSet<String>, RequestError>> {
        async move {
            let other = self.exchange(connection).await?;
            // A datacenter that is not expected gets a link of its own, which uses these addresses.
            Ok(if self.expected.is_some() { other.datacenter.addresses() } else { BTreeSet::new() })
        }
        .boxed()
    }
}

/// Records an introduction. With `adds`, an unknown datacenter is added.
pub(super) async fn store(registry: &Registry, other: &Introduction, adds: bool) -> Result<(), String> {
    let others = registry.others();
    let Some(former) = others.get(&other.datacenter.name) else { return registry.record(other, adds).await };
    judge(&registry.own()?, registry.store.current().place(), Some(former), other, true)?;
    let may_fail = registry.raft.contact().known_leader;
    match timeout(STORING_MAX, registry.record(other, false)).await {
        Ok(Err(why)) if may_fail => Err(why),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_model::datacenter::WanServer;

    use super::*;

    fn of(name: &str, primary: &str, epoch: u64, trust_domain: &str) -> Introduction {
        let datacenter =
            OtherDatacenter { name: name.into(), cluster: name.into(), primary: primary.into(), ..Default::default() };
        Introduction { datacenter, epoch, trust_domain: trust_domain.into(), ..Introduction::default() }
    }

    /// The primary and the epoch that a datacenter stores after it has met another one.
    fn met(own: &Introduction, other: &Introduction) -> Result<Option<(String, u64)>, String> {
        let OtherDatacenter { name, primary, .. } = own.datacenter.clone();
        let place = Federation { own: name, primary, epoch: own.epoch, successor: None };
        let is_known = other.at == own.at && own.trust_domain == other.trust_domain;
        let former = is_known.then_some(&other.datacenter);
        let next = judge(own, Some(&place).filter(|place| !place.primary.is_empty()), former, other, true)?;
        Ok(next.map(|next| (next.primary.to_string(), next.epoch)))
    }

    #[test]
    fn the_higher_epoch_names_the_primary() {
        let old = of("dc1", "dc1", 0, "a");
        let promoted = of("dc2", "dc2", 1, "a");
        assert_eq!(met(&old, &promoted), Ok(Some(("dc2".into(), 1))));
        assert_eq!(met(&promoted, &old), Ok(None));
        assert_eq!(met(&of("dc3", "dc1", 0, "a"), &promoted), Ok(Some(("dc2".into(), 1))));
        assert_eq!(met(&of("dc4", "dc2", 0, ""), &promoted), Ok(Some(("dc2".into(), 1))));
        assert!(met(&of("dc3", "dc3", 1, "a"), &promoted).unwrap_err().contains("promote --force"));
        assert!(met(&of("dc1", "dc1", 0, "b"), &promoted).is_err(), "another federation cannot take this one over");
    }

    #[test]
    fn only_the_primary_admits_members_and_only_members_are_promoted() {
        let judged = |own: &Introduction, other: &Introduction, may_lead| {
            let independent = OtherDatacenter { primary: Datacenter::default(), ..other.datacenter.clone() };
            judge(own, Some(&Federation::default()), Some(&independent), other, may_lead)
        };
        let primary = of("dc1", "dc1", 0, "a");
        let secondary = Introduction { has_copy: true, ..of("dc2", "dc1", 0, "a") };
        assert!(judged(&primary, &of("dc9", "dc9", 1, "a"), true).is_err());
        let newcomer = of("dc9", "dc1", 0, "");
        assert_eq!(judged(&primary, &newcomer, true), Ok(None));
        assert!(judged(&primary, &newcomer, false).unwrap_err().contains("join with a token"));
        assert!(judged(&secondary, &newcomer, true).unwrap_err().contains("has not joined dc1"));
        let rebuilt = of("dc1", "dc1", 0, "b");
        for refusal in [judged(&secondary, &rebuilt, true), judged(&rebuilt, &secondary, true)] {
            assert!(refusal.unwrap_err().contains("restore a snapshot"));
        }
    }

    #[test]
    fn independent_datacenters_meet_everybody() {
        let independent = of("dc1", "", 0, "a");
        assert_eq!(met(&independent, &of("dc2", "", 0, "b")), Ok(None));
        assert_eq!(met(&independent, &of("dc2", "dc3", 4, "b")), Ok(None));
        let secondary = of("dc2", "dc1", 0, "");
        assert_eq!(met(&independent, &secondary), Ok(Some(("dc1".into(), 0))));
        assert!(judge(&independent, None, None, &secondary, false).unwrap_err().contains("set primary_datacenter"));
    }

    #[test]
    fn refusals_say_what_to_do() {
        let own = of("dc1", "dc1", 0, "a");
        let late = Introduction { at: Timestamp::default().plus(2 * SKEW_MAX), ..of("dc2", "dc1", 0, "") };
        for (other, fix) in [
            (of("dc1", "dc1", 0, "a"), "needs its own"),
            (of("dc2", "dc2", 0, "b"), "set the same primary_datacenter"),
            (late.clone(), "synchronize the clocks"),
        ] {
            assert!(met(&own, &other).unwrap_err().contains(fix), "{fix}");
        }
        let through_secondary = met(&of("dc3", "dc2", 0, ""), &of("dc2", "dc1", 0, "a"));
        assert!(through_secondary.unwrap_err().contains("dc2 has dc1"));
        assert!(judge(&own, None, Some(&late.datacenter), &late, true).is_ok(), "a clock cuts no federation");
        let former = OtherDatacenter { cluster: "old".into(), ..late.datacenter.clone() };
        assert!(judge(&own, None, Some(&former), &late, true).unwrap_err().contains("weft datacenter forget dc2"));
    }

    #[test]
    fn a_server_introduces_only_its_own_datacenter_and_describes_it_completely() {
        let server = WanServer { name: "n1".into(), id: "1".into(), address: "127.0.0.1:8300".into() };
        let checked = |certified: &str, change: fn(&mut OtherDatacenter)| {
            let mut introduction = of("dc2", "dc1", 0, "");
            introduction.datacenter.servers.insert(server.clone());
            change(&mut introduction.datacenter);
            introduction.check(&certified.into())
        };

        assert_eq!(checked("dc2", |other| other.cluster = "c".repeat(255)), Ok(()));
        assert_eq!(checked("dc2", |other| other.roots.extend((0..256).map(|root| root.to_string()))), Ok(()));
        assert_eq!(checked("dc3", |_| {}).unwrap_err(), "a server of datacenter dc3 cannot speak for datacenter dc2");

        for outcome in [
            checked("dc2", |other| other.cluster.clear()),
            checked("dc2", |other| other.servers.clear()),
            checked("dc2", |other| other.cluster = "c".repeat(256)),
            checked("dc2", |other| other.roots.extend((0..257).map(|root| root.to_string()))),
            checked("dc2", |other| other.gateways.extend((1..=257).map(|port| format!("127.0.0.1:{port}")))),
            checked("dc2", |other| other.gateways = ["127.0.0.1".to_owned()].into()),
        ] {
            assert!(outcome.unwrap_err().contains("does not describe its cluster"));
        }
    }
}
