//! Lets the primary observe the step of a canary in its secondaries, whose proxies follow the same splitter.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use weft_calls::{AllServers, Call};
use weft_host::DatacenterError;
use weft_host::canary::{StepQuestion, observe_here};
use weft_model::Datacenter;
use weft_policy::canary::Observation;

use super::Datacenters;

pub(super) const CANARY: Call<StepQuestion, Observation> = Call::new("/weft/datacenter/canary");

/// The time for a question and its answer, besides the wait for the servers there.
const TRANSIT: Duration = Duration::from_secs(2);

impl Datacenters {
    pub(super) async fn observe_members(
        &self,
        step: &StepQuestion,
    ) -> BTreeMap<Datacenter, Result<Observation, DatacenterError>> {
        let members = self.registry().store.current().other_members();
        let answers = join_all(members.iter().map(|name| self.observe_member(name, step))).await;
        members.into_iter().zip(answers).collect()
    }

    async fn observe_member(&self, name: &Datacenter, step: &StepQuestion) -> Result<Observation, DatacenterError> {
        let link = self.link(name).ok_or(DatacenterError::Unknown)?;
        link.ask(CANARY, step, &Default::default(), step.max_wait + TRANSIT).await.map_err(DatacenterError::Request)
    }

    /// Answers [`CANARY`].
    pub(super) async fn answer_canary(&self, caller: &Datacenter, step: StepQuestion) -> Result<Observation, String> {
        let registry = self.registry();
        let state = self.registry().store.current();
        if state.place().is_none_or(|place| place.primary != *caller) {
            return Err(format!("it does not know {caller} as its primary"));
        }
        Ok(observe_here(&AllServers::new(&registry.raft), &state, &registry.node.datacenter, &step).await)
    }
}

#[test]
fn the_call_keeps_its_wire_format() {
    CANARY.assert_wire_format();
}
