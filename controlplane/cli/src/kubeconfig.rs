//! The commands that show calls also work with a kubeconfig alone, if no agent is named and none runs on this machine.

use serde::de::DeserializeOwned;
use weft_client::env::Env;
use weft_client::failure::Failure;
use weft_client::{Client, ClientError, HttpFlags, Json, Request, ServiceArg};
#[cfg(feature = "k8s")]
use weft_k8s::access::{Access, Forwarder};
use weft_names::namespace::split;

/// The flags that choose an agent, or a cluster of Kubernetes.
#[derive(Debug, clap::Args)]
pub(crate) struct MeshFlags {
    /// Context of the kubeconfig file; a SERVICE may then be deploy/NAME or svc/NAME [default: the current one, if there is no agent]
    #[cfg(feature = "k8s")]
    #[arg(long, value_name = "NAME", conflicts_with = "http_addr")]
    context: Option<String>,
    /// The same as --namespace
    #[arg(short = 'n', value_name = "NAME", conflicts_with = "namespace")]
    short_namespace: Option<String>,
    #[command(flatten)]
    pub(crate) http: HttpFlags,
}

/// A client, and the server of this process that it may use.
pub(crate) struct Connection {
    pub(crate) client: Client,
    #[cfg(feature = "k8s")]
    pub(crate) forwarder: Option<Forwarder>,
    /// The namespace of the mesh whose calls are shown. Only a namespace of Kubernetes limits them, as it does in kubectl.
    only: Option<String>,
}

impl Connection {
    fn with_agent(client: Client) -> Self {
        Self {
            client,
            #[cfg(feature = "k8s")]
            forwarder: None,
            only: None,
        }
    }

    pub(crate) const fn is_kubernetes(&self) -> bool {
        #[cfg(feature = "k8s")]
        return self.forwarder.is_some();
        #[cfg(not(feature = "k8s"))]
        false
    }

    pub(crate) fn shows(&self, service: &str) -> bool {
        self.only.as_ref().is_none_or(|only| split(service).0 == only)
    }

    /// Reads lists of calls, and keeps those that begin or end in the chosen namespace.
    pub(crate) async fn read_calls<T: DeserializeOwned + Default>(
        &self,
        request: Request<'_>,
    ) -> Result<Json<T>, ClientError> {
        let Json { typed, mut raw } = request.read_json().await?;
        if self.only.is_none() {
            return Ok(Json { typed, raw });
        }
        for rows in raw.as_object_mut().into_iter().flatten().filter_map(|(_, list)| list.as_array_mut()) {
            rows.retain(|row| {
                let ends = Vec::from_iter(["From", "To"].into_iter().filter_map(|end| row[end].as_str()));
                ends.is_empty() || ends.iter().any(|end| self.shows(end))
            });
        }
        Json::of(raw)
    }

    /// The name of a subset in a table. The controller names the pods of a Service by its name and a digest.
    pub(crate) fn subset<'a>(&self, name: &'a str) -> &'a str {
        let is_digest = |suffix: &str| suffix.len() == 6 && suffix.bytes().all(|byte| byte.is_ascii_hexdigit());
        match name.rsplit_once('-') {
            Some((service, suffix)) if self.is_kubernetes() && is_digest(suffix) => service,
            _ => name,
        }
    }
}

impl MeshFlags {
    /// Connects, and resolves the arguments that name objects of Kubernetes.
    pub(crate) async fn connect<'a>(
        &self,
        env: &Env,
        arguments: impl IntoIterator<Item = &'a ServiceArg>,
    ) -> Result<Connection, Failure> {
        self.connect_at(env, &Vec::from_iter(arguments), 0).await
    }

    /// A command line that acts on the chosen context, if it has `kubectl` or is one of weft.
    pub(crate) fn in_context(&self, command: &str) -> String {
        #[cfg(feature = "k8s")]
        if let Some(context) = weft_client::non_empty(&self.context).map(weft_policy::diagnosis::quoted) {
            return match command.rsplit_once("kubectl -n ") {
                Some((before, after)) => format!("{before}kubectl --context {context} -n {after}"),
                None if command.ends_with("--help") => command.to_owned(),
                None => format!("{command} --context {context}"),
            };
        }
        command.to_owned()
    }

    fn of_agent(&self, env: &Env) -> Result<Client, Failure> {
        let client = self.http.client(env)?;
        Ok(self.short_namespace.iter().fold(client, |client, name| client.in_namespace(name)))
    }

    #[cfg(not(feature = "k8s"))]
    pub(crate) async fn connect_at(&self, env: &Env, _: &[&ServiceArg], _: u16) -> Result<Connection, Failure> {
        std::future::ready(self.of_agent(env).map(Connection::with_agent)).await
    }

    /// Connects to an agent, or else to the servers in the cluster of the kubeconfig file through a local forwarder at `port`.
    /// In Kubernetes, it also resolves the service `arguments` to their names in the mesh.
    #[cfg(feature = "k8s")]
    pub(crate) async fn connect_at(
        &self,
        env: &Env,
        arguments: &[&ServiceArg],
        port: u16,
    ) -> Result<Connection, Failure> {
        let client = self.of_agent(env)?;
        let context = weft_client::non_empty(&self.context);
        let has_agent = context.is_none() && (self.http.names_agent(env) || !client.is_absent().await);
        if has_agent {
            return Ok(Connection::with_agent(client));
        }

        let kubernetes = match weft_k8s::Kubernetes::connect(context).await {
            Ok(kubernetes) => kubernetes,
            Err(error) if context.is_some() => return Err(Failure::new(error)),
            // Nobody has asked for Kubernetes, so let the first request report that no agent runs.
            Err(_) => return Ok(Connection::with_agent(client)),
        };

        let namespace =
            self.short_namespace.as_deref().or(Some(self.http.namespace(env))).filter(|name| !name.is_empty());
        let access = Access::open(&kubernetes, namespace).await.map_err(|error| match context {
            Some(_) => Failure::new(error),
            None => Failure::new(format!(
                "No agent runs at {}. In the cluster of your kubeconfig file: {error}",
                client.address()
            )),
        })?;

        for argument in arguments {
            if let Some(name) = access.service_of(argument.given()).await.map_err(Failure::new)? {
                argument.stands_for(name);
            }
        }

        // As in kubectl, a namespace limits the output, unless services are named.
        let mesh_namespace = if access.mirror.is_empty() { "default" } else { &access.mirror };
        let is_limited = namespace.is_some() && arguments.is_empty();
        let only = is_limited.then(|| mesh_namespace.to_owned());

        let (client, forwarder) = forwarded(&self.http, access.into(), port).await?;
        Ok(Connection { client, forwarder: Some(forwarder), only })
    }
}

/// A client whose requests pass the API server, for as long as the forwarder exists.
#[cfg(feature = "k8s")]
pub(crate) async fn forwarded(
    flags: &HttpFlags,
    access: std::sync::Arc<Access>,
    port: u16,
) -> Result<(Client, Forwarder), Failure> {
    access.check_servers().map_err(Failure::new)?;
    let mut flags = flags.clone();
    let namespace = access.mirror.clone();
    let forwarder = Forwarder::start(access, port).await.map_err(Failure::new)?;
    flags.http_addr = Some(forwarder.server.address.to_string());
    let client = flags.client(&Env::default())?.with_token("your rights in Kubernetes", Some(forwarder.key.reveal()));
    Ok((client.in_namespace(&namespace).expecting_filtered(), forwarder))
}
