//! What `weft k8s link` reads and writes in a cluster ([reasons](../../../../docs/decisions/0062-linked-clusters.md)).

mod test_call;

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use weft_model::names::namespace::DEFAULT;
use weft_model::secret::Secret;
use weft_model::settings::{ALLOW_BY_DEFAULT, ALLOW_PLAIN_TEXT};

pub use test_call::run_test_pod;

use crate::access::{self, Access};
use crate::bootstrap::defaults;
use crate::bootstrap::tokens::{self, AGENT_ROLES, CONTROLLER};
use crate::config::fields::EntryHeader;
use crate::config::linked::is_resource;
use crate::http::Error;
use crate::installation::Installation;
use crate::kubernetes::resource::{CONFIG_MAP, DEPLOYMENT, NAMESPACE, SECRET, SERVICE, STATEFUL_SET};
use crate::kubernetes::{Key, Kubernetes, Object};
use crate::lenient;
use crate::names::{CLUSTER_META, GATEWAY_LABEL, SOURCE_META};
use crate::openings::{CLOSED_SOURCE, allows_by_default};
use crate::owners::mirroring::mirror;

/// One of the two installations of a link.
pub struct Member<'a> {
    installation: Installation<'a>,
    pub facts: Facts,
}

/// What the plan of a link depends on.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub datacenter: String,
    pub namespace: String,
    /// The prefix of the names of its config entries and ACL policies.
    pub owner: String,
    /// `None` if the objects do not belong to a release of Helm.
    pub release: Option<String>,
    /// The values that give another installation the same images and security.
    pub shared_values: Value,
    /// The name of the Secret for a join token.
    pub secret: String,
    pub has_acls: bool,
    /// The name of the Secret with the management token; empty without ACLs.
    pub management_secret: String,
    /// `None` without mesh gateways.
    pub gateway_replicas: Option<u64>,
    pub is_linked: bool,
    pub allows_by_default: bool,
    /// The namespaces of applications in the mesh.
    pub namespaces: BTreeMap<String, Namespace>,
}

/// The settings of a namespace on which linked clusters must agree.
#[derive(Clone, Copy, Debug)]
pub struct Namespace {
    pub allows_by_default: bool,
    pub is_mirrored: bool,
}

/// What the primary stores for the controller of a secondary.
pub struct Credentials {
    pub policies: Vec<Value>,
    /// The names of the policies of the controller's token.
    pub token_policies: [String; 2],
    pub token: Secret,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadSpec {
    replicas: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RolloutStatus {
    observed_generation: i64,
    replicas: u64,
    updated_replicas: u64,
    ready_replicas: u64,
}

/// Where a config entry comes from.
#[derive(Debug, PartialEq, Eq)]
pub enum EntrySource {
    /// No controller has written it.
    User,
    /// One of weft's resources.
    Resource,
    /// This namespace allows calls without an intention.
    OpenNamespace(String),
    /// This namespace of a linked cluster requires intentions.
    ClosedNamespace(String),
    /// A controller has derived it from Services or routes.
    Other,
}

impl EntrySource {
    #[must_use]
    pub fn of(entry: &Value) -> Self {
        let EntryHeader { meta, .. } = lenient::decode(entry);
        let Some(source) = meta.get(SOURCE_META) else { return Self::User };

        if is_resource(source) {
            Self::Resource
        } else if let Some(namespace) = source.strip_prefix(CLOSED_SOURCE) {
            Self::ClosedNamespace(namespace.to_owned())
        } else if let Some((kind, namespace)) = source.split_once(' ')
            && kind == NAMESPACE.kind
        {
            Self::OpenNamespace(namespace.to_owned())
        } else {
            Self::Other
        }
    }

    /// Whether a controller has derived the entry from Services, routes or namespaces.
    #[must_use]
    pub const fn is_derived(&self) -> bool {
        !matches!(self, Self::User | Self::Resource)
    }
}

impl Facts {
    /// Whether the controller of this installation has written a config entry.
    #[must_use]
    pub fn owns(&self, entry: &Value) -> bool {
        lenient::decode::<EntryHeader>(entry).meta.get(CLUSTER_META) == Some(&self.owner)
    }
}

/// What tells a cluster from all others, whichever context leads to it.
///
/// # Errors
/// The API server fails.
pub async fn cluster_id(kubernetes: &Kubernetes) -> Result<Option<String>, Error> {
    let system = kubernetes.get(&NAMESPACE, &Key::new("", "kube-system")).await?;
    Ok(system.map(|namespace| namespace.uid().to_owned()))
}

/// Lets the API server judge a node port for the mesh gateways. Helm would learn of a refusal only after it has changed their pods.
///
/// # Errors
/// The port is outside the cluster's range, or another Service has it.
pub async fn check_node_port(kubernetes: &Kubernetes, port: u16) -> Result<(), Error> {
    let of_gateways = kubernetes.list(&SERVICE, "", "app.kubernetes.io/component=mesh-gateway").await?;
    let mut ports = of_gateways.iter().filter_map(|service| service.spec["ports"].as_array()).flatten();
    if ports.any(|used| used["nodePort"] == port) {
        return Ok(());
    }

    let spec = json!({"type": "NodePort", "ports": [{"port": 443, "nodePort": port}]});
    let service = json!({"metadata": {"generateName": "weft-mesh-gateway-"}, "spec": spec});
    match kubernetes.try_create(&SERVICE, "default", service).await {
        Err(error) if error.is(StatusCode::UNPROCESSABLE_ENTITY) => Err(error),
        // A quota or a webhook of that namespace says nothing about the port.
        Ok(_) | Err(_) => Ok(()),
    }
}

#[allow(clippy::missing_errors_doc, reason = "each method fails if the API server does")]
impl<'a> Member<'a> {
    /// `None` if weft is not installed.
    pub async fn find(kubernetes: &'a Kubernetes, namespace: Option<&str>) -> Result<Option<Self>, Error> {
        if !Installation::exists(kubernetes, namespace).await? {
            return Ok(None);
        }

        // The controller of a new installation may not have started yet.
        let mut installation = Installation::find(kubernetes, namespace).await?;
        let release = defaults::expected(kubernetes, &installation.settings).await?;
        installation.settings = installation.settings.with_release(release);

        let settings = &installation.settings;
        if settings.servers.replicas == 0 || !settings.inject.enabled {
            return Err(Error::Invalid("a linked cluster needs server.enabled and connectInject.enabled".to_owned()));
        }

        let mut namespaces = kubernetes.list(&NAMESPACE, "", "").await?;
        namespaces.retain(|namespace| settings.is_in_mesh(namespace) && namespace.name() != settings.namespace);

        let described = |found| Namespace {
            allows_by_default: allows_by_default(settings, found),
            is_mirrored: mirror(settings, found) != DEFAULT,
        };

        let config_map = installation.read(&CONFIG_MAP, "controller").await?;
        let gateways = kubernetes.get(&DEPLOYMENT, &settings.own("mesh-gateway")).await?;
        let has_acls = settings.bootstrap_token.is_some();
        let facts = Facts {
            datacenter: settings.datacenter.clone(),
            namespace: settings.namespace.clone(),
            owner: settings.owner(),
            release: config_map.annotation("meta.helm.sh/release-name").map(str::to_owned),
            shared_values: json!({
                "global": {"image": settings.image, "imageEnvoy": settings.envoy_image, "acls": {"manageSystemACLs": has_acls}},
                "connectInject": {
                    "allowPlainText": settings.get(&ALLOW_PLAIN_TEXT),
                    "consulNamespaces": {"mirroringK8S": settings.mirrors_namespaces()},
                },
            }),
            secret: settings.own("link").name,
            has_acls,
            management_secret: settings.bootstrap_token.as_ref().map(|secret| secret.name.clone()).unwrap_or_default(),
            gateway_replicas: gateways.map(|found| lenient::decode::<WorkloadSpec>(&found.spec).replicas),
            is_linked: settings.is_linked,
            allows_by_default: settings.get(&ALLOW_BY_DEFAULT),
            namespaces: namespaces.iter().map(|found| (found.name().to_owned(), described(found))).collect(),
        };
        Ok(Some(Self { installation, facts }))
    }

    /// Access with the management token, which is sent only to this cluster.
    #[must_use]
    pub fn access(&self) -> Access {
        Access::with_management_token(self.installation.kubernetes, &self.installation.settings)
    }

    /// Outside its own datacenter, the controller's token can manage only services and their config entries.
    pub async fn credentials(&self) -> Result<Credentials, Error> {
        let mut settings = self.installation.settings.clone();
        settings.is_linked = true;

        let mut policies = vec![access::tokens::policy(&settings, &settings.namespace)];
        policies.extend(AGENT_ROLES.into_iter().chain([CONTROLLER]).map(|role| tokens::policy(&settings, role)));
        for policy in &mut policies {
            policy["Datacenters"] = json!([settings.datacenter]);
        }
        policies.push(tokens::policy_for_entries(&settings));

        let secret = self.installation.read(&SECRET, "controller-acl-token").await?;
        Ok(Credentials {
            policies,
            token_policies: [CONTROLLER, tokens::ENTRIES].map(|role| tokens::policy_name(&settings, role)),
            token: crate::bootstrap::field(&secret, "token")?.as_str().into(),
        })
    }

    /// Adds a key to the Secret for join tokens. Running servers still need the keys of earlier attempts.
    pub async fn store_join_token(&self, key: &str, token: &Secret) -> Result<(), Error> {
        let Installation { kubernetes, settings } = &self.installation;
        let metadata = json!({"name": self.facts.secret, "labels": {"app.kubernetes.io/name": "weft"}});
        let secret = json!({"metadata": metadata, "stringData": {key: token}});
        match kubernetes.get(&SECRET, &settings.own("link")).await? {
            Some(stored) => kubernetes.merge(&SECRET, &stored, secret).await.map(drop),
            None => kubernetes.create(&SECRET, &settings.namespace, secret).await.map(drop),
        }
    }

    /// The first workload of the installation that still has previous or unready pods.
    pub async fn unfinished_rollout(&self) -> Result<Option<String>, Error> {
        for (resource, suffix) in [(STATEFUL_SET, "server"), (DEPLOYMENT, "controller"), (DEPLOYMENT, "mesh-gateway")] {
            let workload: Object<WorkloadSpec, RolloutStatus> =
                self.installation.read(&resource, suffix).await?.into_typed();
            let RolloutStatus { observed_generation, replicas, updated_replicas, ready_replicas } = workload.status;
            if workload.metadata.generation != Some(observed_generation)
                || [replicas, updated_replicas, ready_replicas] != [workload.spec.replicas; 3]
            {
                return Ok(Some(workload.key().to_string()));
            }
        }
        Ok(None)
    }

    /// The addresses of the mesh gateways' pods, which another cluster may not reach.
    pub async fn gateway_pod_addresses(&self) -> Result<BTreeSet<String>, Error> {
        let pods = self.installation.kubernetes.pods(&self.facts.namespace, &format!("{GATEWAY_LABEL}=mesh")).await?;
        Ok(pods.into_iter().flat_map(|pod| pod.status.pod_ips).map(|entry| entry.ip).collect())
    }
}
