//! Starts and stops the parts of the controller.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;
use weft_model::secret::Secret;

use crate::cluster::Cluster;
use crate::http::Error;
use crate::kubernetes::Kubernetes;
use crate::kubernetes::lease::Lease;
use crate::report::{Reporter, Retries};
use crate::resync::Epoch;
use crate::servers::Servers;
use crate::settings::Settings;
use crate::{access, bootstrap, cluster, config, endpoints, enrolment, owners, report, sync, webhook};

/// One process of the controller.
pub struct Replica {
    /// The name of the replica in the Lease: that of its pod.
    pub name: String,
    /// The address of the webhooks and of the login of pods.
    pub listen: SocketAddr,
}

/// What all parts of the controller use. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) settings: Arc<Settings>,
    pub(crate) kubernetes: Kubernetes,
    /// The servers, with the controller's own token.
    pub(crate) servers: Servers,
    /// The CA of the servers' certificates in PEM; `None` without TLS.
    pub(crate) servers_ca: Option<Arc<str>>,
    /// The CA of the controller's certificates.
    pub(crate) authority: Arc<bootstrap::Authority>,
    /// The key from which the tokens of pods are derived; `None` without ACLs.
    pub(crate) pod_token_key: Option<Secret>,
    pub(crate) reporter: Reporter,
}

impl Context {
    pub(crate) fn retries(&self, name: &str) -> Retries {
        Retries::new(self.reporter.clone(), name)
    }
}

/// Runs a replica of the controller until `stop` completes.
///
/// # Errors
/// The address cannot be opened, or a part of the controller has ended by a bug.
pub async fn run(
    kubernetes: Kubernetes,
    settings: Settings,
    replica: Replica,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    // `false`: the port is not shared with another process.
    let listener = crate::http::listen(replica.listen, false);
    let listener = listener.map_err(|error| Error::Invalid(format!("cannot listen on {}: {error}", replica.listen)))?;
    let lease = Lease { kubernetes: kubernetes.clone(), key: settings.own("controller"), holder: replica.name };

    let mut stop = std::pin::pin!(stop);
    let secrets = Retries::new(Reporter::default(), "creation of the Secrets");
    let context = tokio::select! {
        context = secrets.until_done(|| bootstrap::context(&kubernetes, &settings)) => context,
        () = &mut stop => return Ok(()),
    };

    let mut webhooks = JoinSet::new();
    webhooks.spawn(webhook::serve(context.clone(), listener));
    tracing::info!("the webhooks listen on {}", replica.listen);

    // Every replica serves the webhooks, but only the holder of the Lease runs the loops.
    let outcome = tokio::select! {
        error = take_turns(&context, &lease) => Err(error),
        _ = webhooks.join_next() => Err(Error::Invalid("the webhooks have ended".to_owned())),
        () = &mut stop => Ok(()),
    };
    lease.release().await;
    outcome
}

/// Runs the loops whenever this replica holds the Lease. Returns only if one of them has panicked.
async fn take_turns(context: &Context, lease: &Lease) -> Error {
    loop {
        let since = lease.acquire().await;
        tracing::info!("this replica is the leader");
        // The loops run on other tasks, so that their work cannot delay the renewal of the Lease.
        let mut leader = JoinSet::new();
        leader.spawn(lead(Context { reporter: Reporter::default(), ..context.clone() }, lease.holder.clone()));
        tokio::select! {
            () = lease.hold(since) => tracing::warn!("this replica has lost the Lease, and stops writing"),
            _ = leader.join_next() => return Error::Invalid("a loop of the controller has ended".to_owned()),
        }
    }
}

async fn lead(context: Context, replica: String) {
    let mut tasks = JoinSet::new();
    tasks.spawn(report::publish(context.clone(), replica));
    tasks.spawn(bootstrap::maintain(context.clone()));
    context.retries("setup of the servers").until_done(|| bootstrap::set_up_servers(&context)).await;
    tasks.spawn(bootstrap::publish_settings(context.clone()));

    let cluster = cluster::watch(&context.kubernetes, &context.settings, &context.reporter, &mut tasks).await;

    // New loops assume nothing about the servers, so they compare everything.
    loop {
        let epoch = context.retries("setup of the servers").until_done(|| Epoch::begin(&context)).await;
        let (written_sender, is_written) = watch::channel(false);
        tokio::select! {
            () = epoch.run(&context, &cluster, is_written) => {
                tracing::warn!("the servers were restored or have lost their data: comparing everything");
            }
            () = run_loops(context.clone(), cluster.clone(), written_sender) => return,
            _ = tasks.join_next() => return,
        }
    }
}

/// Runs the loops that write to the servers. Returns only if one of them has panicked.
async fn run_loops(context: Context, cluster: watch::Receiver<Cluster>, is_written: watch::Sender<bool>) {
    let mut tasks = JoinSet::new();
    let cluster = owners::store::watch(&context, cluster, &mut tasks).await;

    let (groups_sender, groups) = watch::channel(None);
    tasks.spawn(endpoints::run(context.clone(), cluster.clone(), groups_sender));
    tasks.spawn(config::run(context.clone(), cluster.clone(), groups.clone(), is_written));
    tasks.spawn(access::tokens::run(context.clone(), cluster.clone()));
    tasks.spawn(enrolment::run(context.clone(), cluster.clone()));
    tasks.spawn(sync::to_catalog::run(context.clone(), cluster.clone(), groups));
    tasks.spawn(sync::to_kubernetes::run(context, cluster));
    tasks.join_next().await;
}
