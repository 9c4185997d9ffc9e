//! Runs one fault test: start the cluster, warm up, load under faults, end the faults, final reads, check.

mod checking;
mod healing;
mod monitor;
mod plan;
mod sampling;

pub use checking::{check_dir, summary};
pub use plan::{Backend, Plan, SystemKind};

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::watch;
use tokio::time::Instant;

use self::plan::WriteConfig as _;
use crate::client::Connect;
use crate::cluster::Cluster;
use crate::cluster::mesh::Mesh;
use crate::cluster::sidecars::Sidecars;
use crate::history::{MarkerKind, Recorder, RunConfig};
use crate::nemesis::{self, Nemesis, NemesisContext};
use crate::workload::{self, Load, Workload};

/// Duration of the load before the first fault, during which the normal resource usage is measured.
const WARM_UP: Duration = Duration::from_secs(4);
/// Duration of the load after the end of the faults.
const LOAD_AFTER_FAULTS: Duration = Duration::from_secs(5);
/// Time limit for the final reads of one workload.
const FINAL_READS: Duration = Duration::from_secs(120);
/// Time limit within which a new cluster must elect a leader and all of its servers must respond.
const FORMATION: Duration = Duration::from_secs(60);

/// Runs a planned fault test, checks the result and returns the exit code.
///
/// # Errors
/// When the cluster could not be set up. Later errors are recorded in the run's folder.
pub async fn run(plan: &Plan) -> Result<u8> {
    std::fs::create_dir_all(&plan.dir)?;
    let recorder = Recorder::create(&plan.dir)?;
    let mut config = plan.config();
    config.write(plan)?;
    eprintln!(
        "{} on {} ({}), seed {}: {}",
        plan.scenario.name,
        plan.system,
        plan.backend.name(),
        plan.seed,
        plan.scenario.what
    );

    let cluster = Arc::new(plan.cluster(&recorder)?);
    config.datacenters = cluster.datacenters();
    let mesh = if plan.scenario.has_mesh() {
        let envoy = plan.envoy.as_deref().context("half of the sidecars need Envoy: set --envoy to its path")?;
        Some(Arc::new(Mesh::start(&cluster, envoy, plan.seed).await.context("start the mesh")?))
    } else {
        cluster.start_all()?;
        None
    };
    let monitor = monitor::start(&cluster, &plan.dir)?;
    if let Err(error) = run_test(plan, &cluster, mesh, &mut config).await {
        recorder.mark(MarkerKind::Harness, format!("{error:#}"));
    }
    // Whether a server has released its resources shows only some time after the load has ended, so the monitor
    // continues until then.
    tokio::time::sleep(Duration::from_secs(2)).await;
    monitor.abort();
    cluster.stop_all().await;
    if let Some(broken) = recorder.broken() {
        recorder.mark(MarkerKind::Harness, broken);
    }
    config.write(plan)?;
    check_dir(&plan.dir)
}

async fn run_test(plan: &Plan, cluster: &Arc<Cluster>, mesh: Option<Arc<Mesh>>, config: &mut RunConfig) -> Result<()> {
    let recorder = &cluster.setup.recorder;
    cluster.await_leader(FORMATION).await.context("the cluster did not elect a first leader")?;
    healing::all_answer(cluster, FORMATION).await?;
    let workloads = plan.workloads()?;
    let sidecars = if plan.scenario.has_sidecars() {
        Some(Arc::new(Sidecars::start(cluster, plan.envoy.as_deref()).await.context("start the sidecars")?))
    } else {
        None
    };
    let (stop, stopped) = watch::channel(false);
    let connect: Arc<dyn Connect> = cluster.clone();
    let load = Load {
        recorder: recorder.clone(),
        connect,
        seed: plan.seed,
        long_timeout: Duration::from_secs(5),
        short_timeout: Duration::from_millis(700),
        stop: stopped,
    };
    for workload in &workloads {
        load.prepare(&**workload).await?;
    }
    config.warm_up_ns = recorder.now_ns();
    let workers: Vec<_> = workloads.iter().map(|workload| spawn(load.clone(), Arc::clone(workload))).collect();
    tokio::time::sleep(WARM_UP).await;

    config.faults_ns = recorder.now_ns();
    let context = Arc::new(NemesisContext::new(cluster.clone(), &plan.dir)?.with_sidecars(sidecars).with_mesh(mesh));
    inject_faults(plan, &context, recorder).await;

    healing::heal(cluster)?;
    config.heal_ns = recorder.now_ns();
    if let Some(mesh) = context.mesh.as_ref()
        && !recorder.failed()
        && let Err(error) = mesh.operator.lock().await.rotate_all().await
    {
        recorder.mark(MarkerKind::Harness, format!("the last rotation: {error:#}"));
    }
    tokio::time::sleep(LOAD_AFTER_FAULTS).await;
    healing::await_writes(cluster, Duration::from_secs(30)).await;
    let _ = stop.send(true);
    for worker in workers {
        let done = tokio::time::timeout(Duration::from_secs(30), worker).await;
        done.context("a worker did not stop within 30 s")?.context("a worker panicked")?;
    }
    config.end_ns = recorder.now_ns();
    config.servers_at_end = cluster.members();
    if healing::converge(cluster, Duration::from_secs(30)).await {
        for workload in &workloads {
            let read = tokio::time::timeout(FINAL_READS, load.finish(&**workload)).await;
            read.with_context(|| {
                format!("the final reads of the workload {} took longer than {FINAL_READS:?}", workload.name())
            })?;
        }
    }
    config.end_ns = recorder.now_ns();
    on_new_cluster(cluster, &load, &workloads).await
}

/// Runs the part of some test workloads that needs a new cluster, which has a single server.
async fn on_new_cluster(cluster: &Cluster, load: &Load, workloads: &[Arc<dyn Workload>]) -> Result<()> {
    let who: Vec<_> = workloads.iter().filter(|workload| workload.needs_new_cluster()).collect();
    if who.is_empty() {
        return Ok(());
    }
    let name = cluster.add_separate()?;
    cluster.start(&name)?;
    let deadline = Instant::now() + FORMATION;
    while !cluster.view(&name).await.is_some_and(|view| view.leads) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for workload in who {
        let done = tokio::time::timeout(FINAL_READS, load.on_new_cluster(&**workload, &name)).await;
        done.with_context(|| {
            format!("the workload {} took longer than {FINAL_READS:?} on the new cluster", workload.name())
        })??;
    }
    cluster.kill(&name, "the run is over").await;
    Ok(())
}

fn spawn(load: Load, workload: Arc<dyn Workload>) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move { load.run(workload).await })
}

/// Injects faults for the duration of the scenario, or until the test harness itself has failed.
async fn inject_faults(plan: &Plan, context: &Arc<NemesisContext>, recorder: &Recorder) {
    let faults = plan.scenario.faults.iter().filter_map(|name| nemesis::named(name)).collect();
    let (least, most) = plan.scenario.hold_ms;
    let nemesis = Nemesis {
        context: Arc::clone(context),
        faults,
        seed: plan.seed,
        hold: (Duration::from_millis(least), Duration::from_millis(most)),
        rest: Duration::from_millis(plan.scenario.rest_ms),
        tracks: plan.scenario.tracks,
        both_leader_cases: plan.scenario.both_leader_cases.clone(),
    };
    let deadline = Instant::now() + Duration::from_secs(plan.scenario.seconds);
    let inject = async {
        nemesis.run(deadline).await;
        nemesis
            .catch_up(Instant::now() + Duration::from_secs(plan.scenario.seconds.min(plan.scenario.catch_up_seconds)))
            .await;
    };
    tokio::select! {
        () = inject => {}
        () = failed(recorder) => eprintln!("  the harness failed, so no more faults are injected"),
    }
}

async fn failed(recorder: &Recorder) {
    while !recorder.failed() {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

impl Plan {
    /// The scenario's workloads for the system under test.
    ///
    /// # Errors
    /// When a workload does not support the system.
    fn workloads(&self) -> Result<Vec<Arc<dyn Workload>>> {
        let named = |name: &String| {
            let system = self.system.workload_name();
            workload::named(name, system)
                .with_context(|| format!("there is no workload {name} for the system {system}"))
        };
        self.scenario.workloads.iter().map(named).collect()
    }
}
