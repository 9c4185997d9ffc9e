//! The client of the API server. Objects are read through the structs in [`api`], and changed with patches, so the
//! fields that weft does not know stay as they are.

pub(crate) mod api;
pub(crate) mod lease;
mod object;
pub(crate) mod resource;
pub(crate) mod rights;
pub(crate) mod watch;
pub(crate) mod writes;

use std::time::Duration;

use http::{Method, StatusCode};
use kube::config::KubeConfigOptions;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub(crate) use object::{Key, Labels, Object, selects};
pub(crate) use resource::Resource;

use crate::http::{Error, Http, JSON, Request, encode, unless, with_causes};
use crate::kubernetes::api::{AccessReviewStatus, PodObject};
use crate::lenient;
use crate::names::MANAGER;

const MERGE_PATCH: &str = "application/merge-patch+json";

/// A connection to the API server that is silent for this long is broken. Watches end and begin again earlier.
const READ_TIMEOUT: Duration = Duration::from_secs(75);

/// A client of a cluster's API server. Cheap to clone.
#[derive(Clone)]
pub struct Kubernetes(Http);

impl Kubernetes {
    /// A client of the cluster of a context in the kubeconfig file. Without a context, the current one applies, and in a
    /// pod without such a file its service account.
    ///
    /// # Errors
    /// There is no usable configuration.
    pub async fn connect(context: Option<&str>) -> Result<Self, Error> {
        Self::with_read_timeout(context, Some(READ_TIMEOUT)).await
    }

    /// Like [`Self::connect`], for forwarded requests: a blocking query or a log can be silent for any time.
    ///
    /// # Errors
    /// There is no usable configuration.
    pub async fn connect_for_forwarding(context: Option<&str>) -> Result<Self, Error> {
        Self::with_read_timeout(context, None).await
    }

    async fn with_read_timeout(context: Option<&str>, read_timeout: Option<Duration>) -> Result<Self, Error> {
        let options = KubeConfigOptions { context: context.map(str::to_owned), ..KubeConfigOptions::default() };
        let mut config = kube::Config::from_kubeconfig(&options)
            .await
            .or_else(|error| {
                let why = with_causes(&error);
                match context {
                    Some(context) => Err(format!("cannot use the context {context:?} of the kubeconfig file: {why}")),
                    None => kube::Config::incluster()
                        .map_err(|_| format!("no Kubernetes cluster is configured: {why}; set KUBECONFIG")),
                }
            })
            .map_err(Error::Invalid)?;
        config.read_timeout = read_timeout;
        Http::new(config).map(Self)
    }

    /// The name of the current context of the kubeconfig file.
    #[must_use]
    pub fn current_context() -> Option<String> {
        kube::config::Kubeconfig::read().ok()?.current_context
    }

    /// The namespace of the context.
    pub(crate) fn namespace(&self) -> &str {
        self.0.client.default_namespace()
    }

    pub(crate) const fn http(&self) -> &Http {
        &self.0
    }

    pub(crate) fn url(&self) -> &str {
        &self.0.url
    }

    pub(crate) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.0.send(Request::new(&Method::GET, path, b"")).await
    }

    /// Reads an object. `None` if it does not exist.
    pub(crate) async fn get(&self, resource: &Resource, key: &Key) -> Result<Option<Object>, Error> {
        unless(StatusCode::NOT_FOUND, self.read(&resource.path_of(key)).await)
    }

    /// The objects of a namespace, or with `""` of all, that a label selector selects.
    pub(crate) async fn list(&self, resource: &Resource, namespace: &str, labels: &str) -> Result<Vec<Object>, Error> {
        #[derive(Deserialize)]
        struct List {
            items: Vec<Object>,
        }
        let path = format!("{}?labelSelector={}", resource.path(namespace), encode(labels));
        Ok(self.read::<List>(&path).await?.items)
    }

    /// Adds the objects of a kind with all their fields, and returns whether the cluster has that kind.
    pub(crate) async fn list_documents(
        &self,
        resource: &Resource,
        namespace: &str,
        objects: &mut Vec<Value>,
    ) -> Result<bool, Error> {
        let mut next = String::new();
        loop {
            let path = format!("{}?limit=500&continue={}", resource.path(namespace), encode(&next));
            let Some(page) = unless(StatusCode::NOT_FOUND, self.read::<Value>(&path).await)? else {
                return Ok(false);
            };
            for item in page["items"].as_array().into_iter().flatten() {
                objects.push(resource.typed(item.clone()));
            }

            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                return Ok(true);
            }
        }
    }

    /// Reads a pod. `None` if it does not exist.
    pub(crate) async fn pod(&self, key: &Key) -> Result<Option<PodObject>, Error> {
        Ok(self.get(&resource::POD, key).await?.map(Object::into_typed))
    }

    /// Like [`Self::list`], for pods.
    pub(crate) async fn pods(&self, namespace: &str, labels: &str) -> Result<Vec<PodObject>, Error> {
        self.list_typed(&resource::POD, namespace, labels).await
    }

    /// Like [`Self::list`], and decodes the objects.
    pub(crate) async fn list_typed<Spec, Status>(
        &self,
        resource: &Resource,
        namespace: &str,
        labels: &str,
    ) -> Result<Vec<Object<Spec, Status>>, Error>
    where
        Spec: DeserializeOwned + Default,
        Status: DeserializeOwned + Default,
    {
        let objects = self.list(resource, namespace, labels).await?;
        Ok(objects.into_iter().map(Object::into_typed).collect())
    }

    /// Sends an access review, and returns whether the access is allowed.
    pub(crate) async fn is_allowed(&self, resource: &Resource, review: Value) -> Result<bool, Error> {
        let review = self.create(resource, "", review).await?;
        Ok(lenient::decode::<AccessReviewStatus>(&review.status).allowed)
    }

    pub(crate) async fn create(&self, resource: &Resource, namespace: &str, object: Value) -> Result<Object, Error> {
        self.write(&Method::POST, &resource.path(namespace), JSON, &resource.typed(object)).await
    }

    /// Lets the API server and its webhooks check a new object, without storing it.
    pub(crate) async fn try_create(
        &self,
        resource: &Resource,
        namespace: &str,
        object: Value,
    ) -> Result<Object, Error> {
        self.write(&Method::POST, &format!("{}?dryRun=All", resource.path(namespace)), JSON, &resource.typed(object))
            .await
    }

    /// Creates an object, or sets the fields that the controller manages.
    pub(crate) async fn apply(&self, resource: &Resource, key: &Key, mut object: Value) -> Result<Object, Error> {
        object["metadata"]["name"] = json!(key.name);
        let path = format!("{}?fieldManager={MANAGER}&force=true", resource.path_of(key));
        self.write(&Method::PATCH, &path, "application/apply-patch+yaml", &resource.typed(object)).await
    }

    /// Changes fields of an object, unless it has changed since it was read.
    pub(crate) async fn merge(&self, resource: &Resource, read: &Object, patch: Value) -> Result<Object, Error> {
        self.write(&Method::PATCH, &resource.path_of(&read.key()), MERGE_PATCH, &unchanged(read, patch)).await
    }

    /// Changes the status of an object, unless the object has changed since it was read.
    pub(crate) async fn merge_status(
        &self,
        resource: &Resource,
        read: &Object,
        status: Value,
    ) -> Result<Object, Error> {
        let path = format!("{}/status", resource.path_of(&read.key()));
        self.write(&Method::PATCH, &path, MERGE_PATCH, &unchanged(read, json!({"status": status}))).await
    }

    /// Changes fields of an object whose lists are merged by the names of their items.
    pub(crate) async fn merge_by_name(&self, resource: &Resource, key: &Key, patch: Value) -> Result<Object, Error> {
        self.write(&Method::PATCH, &resource.path_of(key), "application/strategic-merge-patch+json", &patch).await
    }

    /// Deletes an object, but not a new one with its name.
    pub(crate) async fn delete<Spec, Status>(
        &self,
        resource: &Resource,
        read: &Object<Spec, Status>,
    ) -> Result<(), Error> {
        let options = json!({"preconditions": {"uid": read.metadata.uid}});
        let deleted = self.write(&Method::DELETE, &resource.path_of(&read.key()), JSON, &options).await;
        unless(StatusCode::NOT_FOUND, deleted).map(drop)
    }

    async fn write(&self, method: &Method, path: &str, content_type: &str, body: &Value) -> Result<Object, Error> {
        self.0.send(Request { content_type, ..Request::new(method, path, body.to_string().as_bytes()) }).await
    }
}

/// Makes a patch fail with status 409 if its object has changed since it was read.
fn unchanged(read: &Object, mut patch: Value) -> Value {
    if let Some(version) = &read.metadata.resource_version {
        patch["metadata"]["resourceVersion"] = json!(version);
    }
    patch
}
