//! Finds an installation in a cluster, for the commands that run outside the controller.

use http::StatusCode;

use crate::bootstrap::defaults;
use crate::http::{Error, unless};
use crate::kubernetes::resource::CONFIG_MAP;
use crate::kubernetes::{Kubernetes, Object, Resource, text};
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
    pub(crate) async fn find(kubernetes: &'a Kubernetes, namespace: Option<&str>) -> Result<Self, Error> {
        match &kubernetes.list(&CONFIG_MAP, namespace.unwrap_or_default(), SETTINGS_LABELS).await?[..] {
            [one] => {
                let mut settings = Settings::parse(text(&one.data["settings.json"]))?;
                settings.began = defaults::read(kubernetes, &settings).await?.unwrap_or_default();
                Ok(Self { kubernetes, settings })
            }
            [] => Err(Error::Invalid(format!(
                "weft is not installed in {}",
                namespace.map_or("the cluster".to_owned(), |it| format!("the namespace {it}"))
            ))),
            several => {
                let namespaces: Vec<_> = several.iter().map(Object::namespace).collect();
                Err(Error::Invalid(format!(
                    "weft is installed several times, in the namespaces {}: choose one with --namespace",
                    namespaces.join(", ")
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
