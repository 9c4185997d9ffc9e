//! Whether the proxies that run in pods are connected to the servers. A pod stays ready without that connection.

use std::collections::BTreeMap;

use weft_model::names::namespace::split;
use weft_policy::observed::proxies::{AllProxies, ProxyRow, SyncState};

use super::Installation;
use crate::access::Access;
use crate::http::Error;
use crate::kubernetes::api::{PodObject, PodPhase};
use crate::kubernetes::resource::NAMESPACE;
use crate::kubernetes::{Key, Kubernetes};
use crate::names::{self, INJECTED_LABEL};
use crate::pod::NodeState;

/// An installation, for the checks that ask its servers.
pub struct Mesh<'a>(Installation<'a>);

impl<'a> Mesh<'a> {
    /// `None` if the installation gives pods no proxies. `namespace` selects one of several installations.
    ///
    /// # Errors
    /// There is no installation, or the API server does not answer.
    pub async fn find(kubernetes: &'a Kubernetes, namespace: Option<&str>) -> Result<Option<Self>, Error> {
        let installation = Installation::find(kubernetes, namespace).await?;
        Ok(installation.settings.inject.enabled.then_some(Self(installation)))
    }

    #[must_use]
    pub const fn has_external_servers(&self) -> bool {
        self.0.settings.servers.replicas == 0
    }

    /// Whether calls to other datacenters need mesh gateways.
    #[must_use]
    pub const fn is_linked(&self) -> bool {
        self.0.settings.is_linked
    }

    /// The user's widest access to the servers.
    ///
    /// # Errors
    /// The servers are external, or the user may read no token.
    pub async fn access(&self) -> Result<Access, Error> {
        Access::widest(&self.0).await
    }

    /// Whether a proxy belongs to a pod of this cluster.
    #[must_use]
    pub fn runs(&self, proxy: &ProxyRow) -> bool {
        proxy.node.as_str().starts_with(&names::node(&self.0.settings.cluster, ""))
    }

    /// What is wrong with the proxy of each running pod, by the pod's name.
    ///
    /// # Errors
    /// The pods cannot be listed.
    pub async fn proxy_faults(&self, listed: &AllProxies) -> Result<BTreeMap<String, String>, Error> {
        let Installation { kubernetes, settings } = &self.0;
        let own = listed.proxies.iter().filter(|proxy| self.runs(proxy));
        let by_id: BTreeMap<_, _> = own.map(|proxy| (split(proxy.id.as_str()).1, proxy)).collect();

        let mut namespaces = kubernetes.list(&NAMESPACE, "", "").await?;
        namespaces.retain(|namespace| settings.is_in_mesh(namespace));
        let mut faults = BTreeMap::new();
        for namespace in namespaces {
            for pod in kubernetes.pods(namespace.name(), INJECTED_LABEL).await? {
                let Key { namespace, name } = pod.key();
                let proxy = by_id.get(names::proxy(&namespace, &name).as_str()).copied();
                if has_started_proxy(&pod)
                    && let Some(fault) = fault(proxy)
                {
                    faults.insert(pod.key().to_string(), fault);
                }
            }
        }
        Ok(faults)
    }
}

fn has_started_proxy(pod: &PodObject) -> bool {
    pod.status.phase == PodPhase::Running
        && !pod.is_being_deleted()
        && NodeState::of(pod).is_none_or(NodeState::gets_calls)
}

fn fault(proxy: Option<&ProxyRow>) -> Option<String> {
    let Some(proxy) = proxy else { return Some("its proxy is not registered".to_owned()) };
    if proxy.revoked {
        return Some("the token of its proxy is revoked".to_owned());
    }
    if proxy.state.is(SyncState::Away) {
        return Some("its proxy is not connected to any server".to_owned());
    }
    if proxy.state.is(SyncState::Refused) {
        return Some("its proxy has rejected its configuration".to_owned());
    }
    proxy.certificate_fault.clone()
}
