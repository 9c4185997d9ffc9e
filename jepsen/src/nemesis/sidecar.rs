//! Faults F20 and F21: the client agent of a sidecar is suspended, and a sidecar is killed and started again.

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use super::fault_run::{Fault, FaultRun};
use crate::cluster::sidecars::SERVICES;
use crate::history::FaultRecord;

#[derive(Clone, Copy, Debug)]
pub(super) enum SidecarFault {
    PauseAgent,
    Restart,
}

impl Fault for SidecarFault {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let sidecars = run.context.sidecars.clone().context("the scenario has no sidecars")?;
            match self {
                Self::PauseAgent => {
                    run.begin("pause the client agent", &[]);
                    sidecars.pause_agent(true);
                    run.hold().await;
                    sidecars.pause_agent(false);
                }
                Self::Restart => {
                    let service = *SERVICES.choose(&mut run.rng).context("there is no service")?;
                    run.begin(FaultRecord::SIDECAR_RESTART, &[service.name().to_owned()]);
                    sidecars.restart(service, run.hold).await?;
                }
            }
            run.record_effect(json!({"ms": run.hold.as_millis()}));
            Ok(())
        })
    }
}
