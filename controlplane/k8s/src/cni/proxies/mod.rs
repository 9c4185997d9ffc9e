//! Runs a proxy for each pod of the node that has asked for one
//! ([reasons](../../../../../docs/decisions/0034-node-proxies-outlive-their-agent.md)).
//!
//! The processes leave the container of the agent, so they go on when it is replaced. All that a new agent needs to know is in
//! their control groups and in their directories.

mod pod;
mod process;
pub(crate) mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;

pub use process::become_proxy;

use super::agent::in_network;
use crate::http::{Error, Http, Request};
use crate::kubernetes::resource::{MUTATING_WEBHOOKS, POD};
use crate::kubernetes::watch::Watch;
use crate::kubernetes::{Key, Kubernetes, Object, text};
use crate::report::{Reporter, Retries};
use crate::webhook::node::{self, Question, Wish};
use pod::{Pod, Supervised};

/// The settings for the proxies of a node.
pub struct Proxies {
    /// The name of the installation, whose webhooks have the CA of the controller.
    pub installation: String,
    /// The URL of the controller.
    pub controller: String,
    /// The file with the agent's token for the controller.
    pub bearer_token_file: PathBuf,
    /// A directory of the node that ends with its next start.
    pub state_dir: PathBuf,
    /// The node's `/sys/fs/cgroup`.
    pub cgroup_dir: PathBuf,
    /// The limits of the proxy of one pod.
    pub millicores: u32,
    pub mebibytes: u32,
    /// A proxy with another revision is replaced.
    pub revision: String,
    /// The script of nftables for these flags of `weft connect redirect-traffic`.
    pub script: fn(&[String]) -> Result<String, String>,
    /// Runs a script of nftables in the network namespace of the calling thread.
    pub nft: fn(&str) -> Result<(), String>,
}

/// What the work for all pods shares.
struct Node<'a> {
    settings: &'a Proxies,
    controller: Http,
    /// The directory of [`Agent::required_dir`](super::Agent::required_dir).
    required_dir: PathBuf,
    /// The copy of the network configuration, which keeps the plugin for the pods in that directory.
    own_config: PathBuf,
    /// Held while the rules of the node are written.
    writing: tokio::sync::Mutex<()>,
}

impl Proxies {
    /// Keeps the proxies of the pods that a field selector selects. Returns only with an error.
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
        let (sender, mut pods) = watch::channel(BTreeMap::new());
        let watch = Watch { resource: POD, labels: "weft.internal/injected=node", read: |pod| Pod::read(&pod) };
        let watching = watch.run_with_fields(fields, kubernetes.clone(), Reporter::default(), |table| {
            let running =
                table.values().filter_map(|pod| Some((Option::as_ref(pod)?.uid.clone(), Option::clone(pod)?)));
            sender.send_replace(running.collect::<BTreeMap<_, Arc<Pod>>>());
        });
        let supervising = async {
            // Before the first list, all pods would seem to be gone.
            pods.changed().await.map_err(io::Error::other)?;
            let mut known = BTreeSet::new();
            let mut tasks = FuturesUnordered::new();
            loop {
                let left = [&self.state_dir, &node.required_dir].into_iter().flat_map(fs::read_dir).flatten().flatten();
                let left = left.filter_map(|entry| entry.file_name().into_string().ok());
                let all: Vec<_> = pods.borrow_and_update().keys().cloned().chain(left).collect();
                for uid in all.into_iter().filter(|uid| known.insert(uid.clone())) {
                    tasks.push(Supervised::new(&node, uid).run(pods.clone()));
                }
                tokio::select! {
                    changed = pods.changed() => changed.map_err(io::Error::other)?,
                    Some(uid) = tasks.next() => drop(known.remove(&uid)),
                }
            }
        };
        tokio::select! { () = watching => Ok(()), outcome = supervising => outcome }
    }

    async fn find_controller(&self, kubernetes: &Kubernetes) -> Result<Http, Error> {
        let webhooks: Object = kubernetes.read(&MUTATING_WEBHOOKS.path_of(&Key::new("", &self.installation))).await?;
        let bundle = STANDARD.decode(text(&webhooks.webhooks[0]["clientConfig"]["caBundle"])).unwrap_or_default();
        Http::of(&self.controller, Some(&String::from_utf8_lossy(&bundle)), None)
    }

    /// Stops all TCP connections of a pod's new network, until its proxy runs.
    pub(super) async fn close(&self, uid: &str, netns: &Path) -> io::Result<()> {
        self.write_rules(File::open(netns)?, rules::closed(process::user_of(uid))).await
    }

    async fn write_rules(&self, netns: File, script: String) -> io::Result<()> {
        let nft = self.nft;
        in_network(netns, move || nft(&script)).await?.map_err(io::Error::other)
    }
}

impl Node<'_> {
    async fn ask<T: DeserializeOwned>(&self, pod: &Pod, wish: Wish) -> io::Result<T> {
        // The kubelet renews the token in the file.
        let bearer_token = fs::read_to_string(&self.settings.bearer_token_file)?.trim().into();
        let Key { namespace, name } = pod.key.clone();
        let body = json!(Question { bearer_token, namespace, name, uid: pod.uid.clone(), wish }).to_string();
        self.controller.send(Request::new(&Method::POST, node::PATH, body.as_bytes())).await.map_err(io::Error::other)
    }
}

/// The pause between two looks at a pod whose proxy runs, and at one that waits.
const PAUSE: Duration = Duration::from_secs(1);
const SHORT_PAUSE: Duration = Duration::from_millis(100);
