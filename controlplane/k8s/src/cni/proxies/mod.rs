//! Runs a proxy for each pod of the node that has asked for one
//! ([reasons](../../../../../docs/decisions/0034-node-proxies-outlive-their-agent.md)).
//!
//! The proxies leave the agent's container, so they keep running when it is replaced. A new agent finds all that it needs to
//! know in their control groups and directories.

mod cgroup;
mod directory;
mod pod;
mod process;
pub(crate) mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;
use weft_nftables::Script;

pub use process::become_proxy;

use super::agent::in_network;
use crate::http::{Error, Http, Request};
use crate::kubernetes::resource::{MUTATING_WEBHOOKS, POD};
use crate::kubernetes::watch::Watch;
use crate::kubernetes::{Key, Kubernetes, Object};
use crate::report::{Reporter, Retries};
use crate::webhook::node::{self, AgentRequest, Question};
use directory::PodDirectory;
use pod::{Pod, PodProxy};

/// The running pods of the node that have asked for a proxy, by UID.
type Pods = BTreeMap<String, Arc<Pod>>;

/// The settings for the proxies of a node.
pub struct Proxies {
    /// The name of the installation, whose webhooks have the CA of the controller.
    pub installation: String,
    /// The URL of the controller.
    pub controller: String,
    /// The file with the agent's token for the controller.
    pub bearer_token_file: PathBuf,
    /// A directory of the node that a reboot empties.
    pub state_dir: PathBuf,
    /// The node's `/sys/fs/cgroup`.
    pub cgroup_dir: PathBuf,
    /// The limits of the proxy of one pod.
    pub millicores: u32,
    pub mebibytes: u32,
    /// A proxy with another revision is replaced.
    pub revision: String,
    /// The script of nftables for these flags of `weft connect redirect-traffic`.
    pub script: fn(&[String]) -> io::Result<Script>,
    /// Runs a script of nftables in the network namespace of the calling thread.
    pub nft: fn(&Script) -> io::Result<()>,
}

/// The state that the proxies of all pods share.
struct Node<'a> {
    settings: &'a Proxies,
    controller: Http,
    /// The directory of [`Agent::required_dir`](super::Agent::required_dir).
    required_dir: PathBuf,
    /// The copy of the network configuration, which keeps the plugin for the pods in that directory.
    own_config: PathBuf,
    /// Held while the node's nftables rules are written.
    writing: tokio::sync::Mutex<()>,
}

impl Proxies {
    /// Runs the proxies of the pods that match the field selector `fields`. Returns only with an error.
    ///
    /// `required_dir` has a marker file for each pod that depends on the CNI plugin for its protection. `own_config` is
    /// the path of weft's copy of the CNI network configuration.
    pub(super) async fn run(
        &self,
        kubernetes: &Kubernetes,
        fields: &str,
        required_dir: PathBuf,
        own_config: PathBuf,
    ) -> io::Result<()> {
        fs::create_dir_all(&required_dir)?;
        let controller = Retries::new(Reporter::default(), "search for the controller")
            .until_done(|| self.find_controller(kubernetes))
            .await;
        let node =
            Node { settings: self, controller, required_dir, own_config, writing: tokio::sync::Mutex::default() };

        let (sender, pods) = watch::channel(Pods::new());
        let watch =
            Watch { resource: POD, labels: "weft.internal/injected=node", read: |pod| Pod::read(&pod.into_typed()) };
        let watching = watch.run_with_fields(fields, kubernetes.clone(), Reporter::default(), |table| {
            let running = table.values().filter_map(|pod| Option::as_ref(pod));
            sender.send_replace(running.map(|pod| (pod.uid.clone(), Arc::clone(pod))).collect());
        });

        tokio::select! {
            () = watching => Ok(()),
            result = node.run_proxies(pods) => result,
        }
    }

    /// Builds a client for the controller, which trusts the CA in the installation's webhook configuration.
    async fn find_controller(&self, kubernetes: &Kubernetes) -> Result<Http, Error> {
        let webhooks: Object = kubernetes.read(&MUTATING_WEBHOOKS.path_of(&Key::new("", &self.installation))).await?;
        let encoded = webhooks.webhooks.first().map_or("", |webhook| &webhook.client_config.ca_bundle);
        let bundle = STANDARD.decode(encoded).unwrap_or_default();
        Http::of(&self.controller, Some(&String::from_utf8_lossy(&bundle)), None)
    }

    /// The addresses at which the kubelet probes the pods with a proxy.
    fn probed_addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let mut probed = BTreeSet::new();
        for entry in fs::read_dir(&self.state_dir)?.flatten() {
            if let Some(record) = PodDirectory::at(entry.path()).read_record() {
                probed.extend(record.probed);
            }
        }
        Ok(Vec::from_iter(probed))
    }

    /// Writes each kind of rule that only node proxies need, in the network namespace of the calling thread.
    pub(super) fn write_sample_rules(&self) -> io::Result<()> {
        (self.nft)(&rules::closed(process::user_of("sample")))?;
        (self.nft)(&rules::of_probes(&[SocketAddr::from(([192, 0, 2, 1], 80))]))
    }

    /// Writes the node's rules as they should already be.
    pub(super) fn rewrite_probe_rules(&self) -> io::Result<()> {
        (self.nft)(&rules::of_probes(&self.probed_addresses()?))
    }

    /// Removes the node's tables if no pod has a proxy. They are empty then, so a failure does no harm.
    pub(super) fn remove_unused_tables(&self) {
        if !fs::read_dir(&self.state_dir).is_ok_and(|mut pods| pods.next().is_none()) {
            return;
        }
        for script in rules::removed_from_node() {
            if let Err(error) = (self.nft)(&script) {
                tracing::debug!("cannot remove an empty nftables table: {error}");
            }
        }
    }

    /// Blocks new TCP connections in a pod's new network namespace until its proxy runs.
    pub(super) async fn close(&self, uid: &str, netns: &Path) -> io::Result<()> {
        self.write_rules(File::open(netns)?, rules::closed(process::user_of(uid))).await
    }

    async fn write_rules(&self, netns: File, script: Script) -> io::Result<()> {
        let nft = self.nft;
        in_network(netns, move || nft(&script)).await?
    }
}

impl Node<'_> {
    /// Runs one task for each pod. A pod that is gone but has left files on the node gets one too, which cleans up.
    async fn run_proxies(&self, mut pods: watch::Receiver<Pods>) -> io::Result<()> {
        // Before the first list, all pods would seem to be gone.
        pods.changed().await.map_err(io::Error::other)?;

        let mut uids_with_task = BTreeSet::new();
        let mut tasks = FuturesUnordered::new();
        loop {
            let mut uids: Vec<_> = pods.borrow_and_update().keys().cloned().collect();
            uids.extend(file_names(&self.settings.state_dir));
            uids.extend(file_names(&self.required_dir));
            for uid in uids {
                if uids_with_task.insert(uid.clone()) {
                    tasks.push(PodProxy::new(self, uid).run(pods.clone()));
                }
            }

            tokio::select! {
                changed = pods.changed() => changed.map_err(io::Error::other)?,
                Some(removed_uid) = tasks.next() => {
                    uids_with_task.remove(&removed_uid);
                }
            }
        }
    }

    /// Sends the controller a request about a pod.
    async fn ask<T: DeserializeOwned>(&self, pod: &Pod, request: AgentRequest) -> io::Result<T> {
        // The kubelet renews the token in the file.
        let bearer_token = fs::read_to_string(&self.settings.bearer_token_file)?.trim().into();
        let Key { namespace, name } = pod.key.clone();
        let body = json!(Question { bearer_token, namespace, name, uid: pod.uid.clone(), request }).to_string();
        self.controller.send(Request::new(&Method::POST, node::PATH, body.as_bytes())).await.map_err(io::Error::other)
    }
}

/// The names in a directory; none if it cannot be read.
fn file_names(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
}
