//! Finds an installation in a cluster, for the commands that run outside the controller.

use http::StatusCode;

use crate::bootstrap::defaults;
use crate::http::{Error, unless};
use crate::kubernetes::api::RoleBinding;
use crate::kubernetes::resource::{CLUSTER_ROLE_BINDING, CONFIG_MAP, NAMESPACE};
use crate::kubernetes::{Key, Kubernetes, Object, Resource};
use crate::lenient;
use crate::report::{CONFIG_MAP_KEY, CONFIG_MAP_SUFFIX, Report};
use crate::settings::Settings;

/// The labels of the ConfigMap with the controller's settings.
const SETTINGS_LABELS: &str = "app.kubernetes.io/name=weft,app.kubernetes.io/component=controller";

/// The objects and the settings of an installation.
pub(crate) struct Installation<'a> {
    pub(crate) kubernetes: &'a Kubernetes,
    pub(crate) settings: Settings,
}

impl<'a> Installation<'a> {
    /// The installation in a namespace, or the only one of the cluster.
    pub(crate) async fn find(kubernetes: &'a Kubernetes, namespace: Option<&str>) -> Result<Self, Error> {
        let place = namespace.map_or("the cluster".to_owned(), |name| format!("the namespace {name}"));
        let all = candidates(kubernetes, namespace.unwrap_or_default()).await?;
        Self::only(kubernetes, all, &place, "choose one with --namespace").await
    }

    /// Whether the cluster, or a namespace of it, has any installation.
    pub(crate) async fn exists(kubernetes: &Kubernetes, namespace: Option<&str>) -> Result<bool, Error> {
        Ok(!candidates(kubernetes, namespace.unwrap_or_default()).await?.is_empty())
    }

    /// The only installation of the cluster, or else the one whose mesh has a namespace.
    pub(crate) async fn of(kubernetes: &'a Kubernetes, namespace: &str) -> Result<Self, Error> {
        let mut all = candidates(kubernetes, "").await?;
        if all.len() > 1
            && let Some(found) = kubernetes.get(&NAMESPACE, &Key::new("", namespace)).await?
            && all.iter().any(|settings| settings.is_in_mesh(&found))
        {
            all.retain(|settings| settings.is_in_mesh(&found));
        }
        Self::only(kubernetes, all, "the cluster", "name a namespace that is in one of these meshes").await
    }

    async fn only(kubernetes: &'a Kubernetes, all: Vec<Settings>, place: &str, remedy: &str) -> Result<Self, Error> {
        match <[_; 1]>::try_from(all) {
            Ok([settings]) => {
                let release = defaults::read(kubernetes, &settings).await?.unwrap_or_default();
                Ok(Self { kubernetes, settings: settings.with_release(release) })
            }
            Err(none) if none.is_empty() => Err(Error::Invalid(format!("weft is not installed in {place}"))),
            Err(several) => {
                let namespaces =
                    several.iter().map(|settings| settings.namespace.as_str()).collect::<Vec<_>>().join(", ");
                Err(Error::Invalid(format!(
                    "weft is installed several times, in the namespaces {namespaces}: {remedy}"
                )))
            }
        }
    }

    /// The object of the installation with this suffix.
    pub(crate) async fn read(&self, resource: &Resource, suffix: &str) -> Result<Object, Error> {
        self.kubernetes.read(&resource.path_of(&self.settings.own(suffix))).await
    }

    /// `None` if no controller has written a report.
    pub(crate) async fn report(&self) -> Result<Option<Report>, Error> {
        let found = unless(StatusCode::NOT_FOUND, self.read(&CONFIG_MAP, CONFIG_MAP_SUFFIX).await)?;
        Ok(found.and_then(|found| weft_codec::json::from_str(found.config_value(CONFIG_MAP_KEY)).ok()))
    }
}

/// The settings of the installations. A tenant can write such a ConfigMap too, but cannot bind a role of the cluster.
async fn candidates(kubernetes: &Kubernetes, namespace: &str) -> Result<Vec<Settings>, Error> {
    let config_maps = kubernetes.list(&CONFIG_MAP, namespace, SETTINGS_LABELS).await?;
    let parse = |config_map: &Object| Settings::parse(config_map.config_value("settings.json"));
    if let [only] = &config_maps[..] {
        // Settings must not point a command to the Secrets of another namespace.
        let settings = parse(only)?;
        return Ok(if settings.namespace == only.namespace() { vec![settings] } else { Vec::new() });
    }

    let mut installations = Vec::new();
    for config_map in &config_maps {
        if let Ok(settings) = parse(config_map)
            && settings.namespace == config_map.namespace()
            && has_role_binding(kubernetes, &settings).await?
        {
            installations.push(settings);
        }
    }
    Ok(installations)
}

/// Whether the controller's ClusterRoleBinding exists, and is for the namespace in these settings.
async fn has_role_binding(kubernetes: &Kubernetes, settings: &Settings) -> Result<bool, Error> {
    let path = CLUSTER_ROLE_BINDING.path_of(&Key::new("", &settings.own("controller").name));
    let binding: RoleBinding = match kubernetes.read(&path).await {
        Ok(binding) => lenient::decode(&binding),
        // A user who may only view the cluster cannot tell.
        Err(error) if error.is(StatusCode::FORBIDDEN) => return Ok(true),
        Err(error) if error.is(StatusCode::NOT_FOUND) => return Ok(false),
        Err(error) => return Err(error),
    };
    Ok(binding.subjects.first().is_some_and(|subject| subject.namespace == settings.namespace))
}
