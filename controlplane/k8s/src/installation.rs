//! Finds an installation in a cluster, for the commands that run outside the controller.

use http::StatusCode;
use serde_json::Value;

use crate::bootstrap::defaults;
use crate::http::{Error, unless};
use crate::kubernetes::resource::{CLUSTER_ROLE_BINDING, CONFIG_MAP, NAMESPACE};
use crate::kubernetes::{Key, Kubernetes, Object, Resource, text};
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
        let place = namespace.map_or("the cluster".to_owned(), |it| format!("the namespace {it}"));
        let all = candidates(kubernetes, namespace.unwrap_or_default()).await?;
        Self::only(kubernetes, all, &place, "choose one with --namespace").await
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
                let namespaces = several.iter().map(|it| it.namespace.as_str()).collect::<Vec<_>>().join(", ");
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
        Ok(found.and_then(|found| weft_codec::json::from_str(text(&found.data[CONFIG_MAP_KEY])).ok()))
    }
}

/// The settings of the installations. A tenant can write such a ConfigMap too, but cannot bind a role of the cluster.
async fn candidates(kubernetes: &Kubernetes, namespace: &str) -> Result<Vec<Settings>, Error> {
    let all = kubernetes.list(&CONFIG_MAP, namespace, SETTINGS_LABELS).await?;
    let mut found = Vec::new();
    let parse = |config: &Object| Settings::parse(text(&config.data["settings.json"]));
    if let [one] = &all[..] {
        return Ok(vec![parse(one)?]);
    }
    for settings in all.iter().filter_map(|it| parse(it).ok().filter(|settings| settings.namespace == it.namespace())) {
        let path = CLUSTER_ROLE_BINDING.path_of(&Key::new("", &settings.own("controller").name));
        let is_bound = match kubernetes.read::<Value>(&path).await {
            Ok(binding) => binding["subjects"][0]["namespace"] == settings.namespace,
            // A user who may only view the cluster cannot tell.
            Err(error) if error.is(StatusCode::FORBIDDEN) => true,
            Err(error) if error.is(StatusCode::NOT_FOUND) => false,
            Err(error) => return Err(error),
        };
        found.extend(is_bound.then_some(settings));
    }
    Ok(found)
}
