//! Ingresses and their classes.

use serde::Deserialize;

use crate::kubernetes::Object;
use crate::lenient::string_enum;

pub(crate) type Ingress = Object<IngressSpec>;
pub(crate) type IngressClass = Object<IngressClassSpec>;

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressClassSpec {
    pub(crate) controller: String,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressSpec {
    ingress_class_name: Option<String>,
    pub(crate) default_backend: Option<IngressBackend>,
    pub(crate) tls: Vec<IngressTls>,
    pub(crate) rules: Vec<IngressRule>,
}

impl Ingress {
    /// The hosts of the rules. An Ingress without rules is for all hosts.
    pub(crate) fn hosts(&self) -> Vec<&str> {
        let mut hosts: Vec<_> = self.spec.rules.iter().map(|rule| rule.host.as_str()).collect();
        hosts.sort_unstable();
        hosts.dedup();
        if hosts.is_empty() { vec![""] } else { hosts }
    }

    /// The same Ingress in another class.
    pub(crate) fn with_class(&self, class: &str) -> Self {
        let mut moved = self.clone();
        moved.spec.ingress_class_name = Some(class.to_owned());
        moved
    }

    /// The name of the class, which older charts write into an annotation.
    pub(crate) fn ingress_class(&self) -> Option<&str> {
        self.spec.ingress_class_name.as_deref().or_else(|| self.annotation("kubernetes.io/ingress.class"))
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressTls {
    pub(crate) hosts: Vec<String>,
    pub(crate) secret_name: String,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressRule {
    /// Empty for all hosts.
    pub(crate) host: String,
    pub(crate) http: IngressPaths,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressPaths {
    pub(crate) paths: Vec<IngressPath>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressPath {
    pub(crate) path: String,
    pub(crate) path_type: PathType,
    pub(crate) backend: IngressBackend,
}

string_enum! {
    /// How a path is compared. The other value is `ImplementationSpecific`.
    enum PathType {
        Exact = "Exact",
        Prefix = "Prefix",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressBackend {
    /// `None` if the backend is another kind of resource.
    pub(crate) service: Option<IngressService>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressService {
    pub(crate) name: String,
    pub(crate) port: IngressPort,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IngressPort {
    pub(crate) name: String,
    pub(crate) number: Option<u16>,
}
