//! The call that proves a link. A temporary pod in each cluster answers with its datacenter, and calls the other pod.

use std::net::Ipv4Addr;
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use weft_model::config_entry::Kind;

use super::Member;
use crate::config::kinds::CUSTOM_KINDS;
use crate::http::{Error, unless};
use crate::installation::Installation;
use crate::kubernetes::Key;
use crate::kubernetes::api::PodPhase;
use crate::kubernetes::resource::{DEPLOYMENT, NAMESPACE, POD, SERVICE_ACCOUNT};
use crate::owners::mirroring::mirror;
use crate::pod::annotations;

/// The name of the pod, of its service account and of their resources.
const NAME: &str = "weft-link-test";
/// In the namespace of weft, only a pod with this label gets a sidecar.
const LABEL: &str = "weft.internal/link-test";
/// The annotation with the ID of a run of the command. The pod reads it from a file, and calls only until it has an answer
/// for that run, because calls while the other pod starts or ends would count as errors of the mesh.
const SIGNAL: &str = "link-test.weft.internal/call";
const SIGNAL_FOLDER: &str = "/link-test";
const SIGNAL_FILE: &str = "call";
const PORT: u16 = 8080;
const UPSTREAM_PORT: u16 = 5000;

/// A pod that an interrupted command leaves behind ends after this many seconds.
const LIFETIME: u32 = 900;

/// The program of the pod. It prints JSON strings: an empty one, and then the ID of each run with its answer.
///
/// # Errors
/// The port or the file of the signal cannot be opened.
pub async fn run_test_pod(datacenter: &str, print: impl Fn(&str)) -> std::io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)).await?;
    let answering = async {
        loop {
            let (mut caller, _) = listener.accept().await?;
            drop(caller.write_all(datacenter.as_bytes()).await);
        }
    };
    let calling = async {
        print(&json!("").to_string());
        let mut answered = String::new();
        loop {
            sleep(Duration::from_secs(1)).await;
            let run = std::fs::read_to_string(format!("{SIGNAL_FOLDER}/{SIGNAL_FILE}"))?;
            if run == answered {
                continue;
            }

            if let Ok(Ok(answer)) = timeout(Duration::from_secs(5), call()).await
                && !answer.is_empty()
            {
                print(&json!(format!("{run} {answer}")).to_string());
                answered = run;
            }
        }
    };
    tokio::select! {
        ended = answering => ended,
        ended = calling => ended,
    }
}

async fn call() -> std::io::Result<String> {
    let mut answer = String::new();
    let upstream = TcpStream::connect((Ipv4Addr::LOCALHOST, UPSTREAM_PORT)).await?;
    upstream.take(256).read_to_string(&mut answer).await?;
    Ok(answer)
}

#[allow(clippy::missing_errors_doc, reason = "each method fails if the API server does")]
impl Member<'_> {
    /// Starts the test pod if it is missing. Fails until it runs.
    pub async fn start_test_pod(&self, other: &Self) -> Result<(), Error> {
        let kubernetes = self.installation.kubernetes;
        let key = self.test_key();
        let other_namespace = other.mesh_namespace().await?;

        // Kubernetes deletes the other objects with the account.
        let account = kubernetes.apply(&SERVICE_ACCOUNT, &key, json!({})).await?;
        let owners = json!([{"apiVersion": "v1", "kind": "ServiceAccount", "name": NAME, "uid": account.uid()}]);
        let source = json!({"name": NAME, "namespace": other_namespace, "action": "allow"});
        for (entry, spec) in [
            (Kind::ServiceDefaults, json!({"protocol": "tcp"})),
            (Kind::ServiceIntentions, json!({"destination": {"name": NAME}, "sources": [source]})),
        ] {
            let Some(kind) = CUSTOM_KINDS.iter().find(|kind| kind.entry == entry) else { continue };
            kubernetes
                .apply(&kind.resource, &key, json!({"metadata": {"ownerReferences": owners}, "spec": spec}))
                .await?;
        }

        let upstream = format!("{NAME}.svc.{other_namespace}.ns.{}.dc:{UPSTREAM_PORT}", other.facts.datacenter);
        let not_started = || Error::Invalid(format!("the pod {key} has not started"));
        let Some(pod) = kubernetes.pod(&key).await? else {
            kubernetes.create(&POD, &key.namespace, self.test_pod(&upstream, &owners).await?).await?;
            return Err(not_started());
        };
        if pod.is_being_deleted()
            || pod.status.phase == PodPhase::Failed
            || pod.annotation(annotations::UPSTREAMS) != Some(&upstream)
        {
            kubernetes.delete(&POD, &pod).await?;
            return Err(not_started());
        }

        self.latest_answer().await?.map(drop).ok_or_else(not_started)
    }

    /// The full name of the test pod's service.
    pub async fn test_service(&self) -> Result<String, Error> {
        Ok(format!("{}/{NAME}", self.mesh_namespace().await?))
    }

    /// Lets the test pod call. Fails unless the pod of the other cluster has answered in this `run` of the command.
    pub async fn test_call(&self, other: &Self, run: &str) -> Result<(), Error> {
        let key = self.test_key();
        let signal = json!({"metadata": {"annotations": {SIGNAL: run}}});
        self.installation.kubernetes.merge_by_name(&POD, &key, signal).await?;

        if self.latest_answer().await? == Some(format!("{run} {}", other.facts.datacenter)) {
            return Ok(());
        }
        Err(Error::Invalid(format!("the pod {key} gets no answer from {}", other.facts.datacenter)))
    }

    /// `None` if the container has not started.
    async fn latest_answer(&self) -> Result<Option<String>, Error> {
        let path = format!("{}/log?container=test&tailLines=1", POD.path_of(&self.test_key()));
        unless(StatusCode::BAD_REQUEST, self.installation.kubernetes.read(&path).await)
    }

    /// Deletes the pod, and then its account. Fails while the pod still exists.
    pub async fn remove_test_pod(&self) -> Result<(), Error> {
        let kubernetes = self.installation.kubernetes;
        let key = self.test_key();
        if let Some(pod) = kubernetes.get(&POD, &key).await? {
            kubernetes.delete(&POD, &pod).await?;
            return Err(Error::Invalid(format!("the pod {key} has not ended")));
        }

        match kubernetes.get(&SERVICE_ACCOUNT, &key).await? {
            Some(account) => kubernetes.delete(&SERVICE_ACCOUNT, &account).await,
            None => Ok(()),
        }
    }

    fn test_key(&self) -> Key {
        Key::new(&self.facts.namespace, NAME)
    }

    async fn mesh_namespace(&self) -> Result<String, Error> {
        let Installation { kubernetes, settings } = &self.installation;
        let namespace = kubernetes.read(&NAMESPACE.path_of(&Key::new("", &settings.namespace))).await?;
        Ok(mirror(settings, &namespace).to_owned())
    }

    /// The pod has an explicit upstream, so it needs no more privileges than the controller, whose settings it takes.
    async fn test_pod(&self, upstream: &str, owners: &Value) -> Result<Value, Error> {
        let controller = self.installation.read(&DEPLOYMENT, "controller").await?.spec;
        let copied = |path: &str, keys: &[&str]| -> Value {
            keys.iter().filter_map(|key| Some((*key, controller.pointer(path)?.get(key)?.clone()))).collect()
        };

        let mut container =
            copied("/template/spec/containers/0", &["image", "imagePullPolicy", "resources", "securityContext"]);
        container["name"] = json!("test");
        container["command"] = json!(["weft", "k8s", "link-test", self.facts.datacenter]);
        container["ports"] = json!([{"containerPort": PORT}]);
        container["volumeMounts"] = json!([{"name": "signal", "mountPath": SIGNAL_FOLDER}]);
        let signal =
            json!({"path": SIGNAL_FILE, "fieldRef": {"fieldPath": format!("metadata.annotations['{SIGNAL}']")}});

        let mut spec =
            copied("/template/spec", &["imagePullSecrets", "nodeSelector", "securityContext", "tolerations"]);
        spec["containers"] = json!([container]);
        spec["volumes"] = json!([{"name": "signal", "downwardAPI": {"items": [signal]}}]);
        spec["serviceAccountName"] = json!(NAME);
        spec["activeDeadlineSeconds"] = json!(LIFETIME);
        spec["terminationGracePeriodSeconds"] = json!(1);

        let annotations =
            json!({annotations::INJECT: "true", annotations::TRANSPARENT: "false", annotations::UPSTREAMS: upstream});
        Ok(
            json!({"metadata": {"name": NAME, "labels": {LABEL: "true"}, "annotations": annotations, "ownerReferences": owners}, "spec": spec}),
        )
    }
}
