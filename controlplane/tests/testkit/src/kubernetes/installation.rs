//! An installation of the chart whose servers are external: one agent, and the controller, run as processes of the test.

use serde_json::{Value, json};
use tokio::sync::{OnceCell, watch};
use weft_proto::Name as _;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::listener::Listener;
use weft_proto::google::protobuf;
use weft_proto::message;

use super::{Fault, apply, bash, faults, sh};
use crate::{AdsClient, Agent, Api, Process, SECOND, Scratch, Xds, free_port, grpc_channel, until_ok};

const MANAGEMENT: &str = "6f1c2d3e-4a5b-4c6d-8e7f-9a0b1c2d3e4f";

static DEFINITIONS: OnceCell<String> = OnceCell::const_new();

pub struct Installation {
    /// The name of the release and of its namespace.
    pub name: String,
    /// The namespace of the test's objects, which is in the mesh.
    pub namespace: String,
    /// The API server, for an administrator.
    pub kubernetes: Api,
    pub controller: Option<Process>,
    /// What the API server seems to do for the controller.
    pub fault: watch::Sender<Fault>,
    /// The cluster IP of the controller's Service, which this machine has.
    pub address: String,
    weft: Agent,
    _processes: Vec<Process>,
    pub scratch: Scratch,
}

impl Installation {
    /// `values` are flags of Helm. Unless they mirror namespaces, all services are in `default`.
    pub async fn start(name: &str, values: &str) -> Self {
        let scratch = Scratch::new();
        let dir = scratch.path().display().to_string();
        let namespace = format!("{name}-apps");
        let [as_administrator, as_controller] = [(); 2].map(|()| free_port());
        let start =
            |name: &str, script: String| Process::start(name, &mut bash(&format!("exec {script}")), scratch.path());
        let acl = format!(
            r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
        );
        let weft = Agent::standalone(&["--log-level", "info", "--hcl", &acl]).await;
        let http = weft.http_port;
        let grpc = weft.grpc_port;
        let mut processes = vec![start("administrator", format!("kubectl proxy --port {as_administrator}"))];
        let definitions =
            "kubectl apply -f deploy/helm/weft/generated/crds.yaml; kubectl wait --for condition=Established crd --all";
        DEFINITIONS.get_or_init(|| sh(definitions)).await;
        // The namespaces get the account "default", which a controller of Kubernetes would create.
        sh(&format!(
            "for namespace in {name} {namespace}; do kubectl create namespace $namespace; kubectl -n $namespace create sa default; done
             kubectl label namespace {namespace} weft.internal/inject=enabled
             kubectl -n {name} create secret generic management --from-literal token={MANAGEMENT}
             weft k8s install --write-chart {dir}/chart
             helm install {name} {dir}/chart --namespace {name} --set global.name={name},global.image=test/weft:1 \
               --set server.enabled=false,global.tls.enabled=false,global.acls.bootstrapToken.secretName=management \
               --set externalServers.enabled=true,externalServers.httpsPort={http},externalServers.grpcPort={grpc} \
               --set 'externalServers.hosts={{127.0.0.2,127.0.0.1}},connectInject.k8sAllowNamespaces={{{namespace},{name}-other}}' \
               --set 'syncCatalog.k8sAllowNamespaces={{{namespace},{name}}}' \
               --set connectInject.consulNamespaces.mirroringK8S=false,connectInject.protocolsFromPortNames=false \
               --set connectInject.installCRDs=false,connectInject.apiGateway.managedGatewayClass.enabled=false {values}"
        ))
        .await;
        let address =
            sh(&format!("kubectl -n {name} get service {name}-controller -o 'jsonpath={{.spec.clusterIP}}'")).await;
        let token =
            sh(&format!("ip address add {address}/32 dev lo; kubectl -n {name} create token {name}-controller")).await;
        processes.push(start("account", format!("kubectl proxy --port {as_controller} --token {token}")));
        let (port, fault) = faults::start(as_controller).await;
        let config = json!({
            "current-context": "test", "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": format!("http://127.0.0.1:{port}")}}],
        });
        std::fs::write(format!("{dir}/kubeconfig"), config.to_string()).unwrap();
        let kubernetes = Api::of(as_administrator);
        let mut this = Self {
            name: name.to_owned(),
            namespace,
            kubernetes,
            controller: None,
            fault,
            address,
            weft,
            _processes: processes,
            scratch,
        };
        this.restart().await;
        this
    }

    /// Stops the controller if it runs, starts it with the current settings, and waits until the API server reaches it.
    pub async fn restart(&mut self) {
        self.stop().await;
        let name = &self.name;
        let read = format!("kubectl -n {name} get configmap {name}-controller -o 'jsonpath={{.data.settings\\.json}}'");
        std::fs::write(self.scratch.path().join("settings.json"), sh(&read).await).unwrap();
        self.controller = Some(self.start_replica("controller", &format!("{}:443", self.address)));
        let invalid = json!({"apiVersion": "weft.internal/v1alpha1", "kind": "Mesh", "metadata": {"name": "other"}, "spec": {"tls": {"incoming": {"tlsMinVersion": "0"}}}});
        let path = format!("/apis/weft.internal/v1alpha1/namespaces/{name}/meshes?dryRun=All");
        until_ok("the webhook refuses an invalid resource", 10 * SECOND, async || {
            tokio::time::sleep(SECOND / 10).await;
            let text = self.kubernetes.send("POST", &path, invalid.to_string()).await?.text();
            if text.contains("denied the request") { Ok(()) } else { Err(text) }
        })
        .await;
    }

    pub fn start_replica(&self, name: &str, listen: &str) -> Process {
        let dir = self.scratch.path();
        let mut command =
            bash(&format!("exec weft k8s controller --settings {}/settings.json --listen {listen}", dir.display()));
        Process::start(name, command.env("KUBECONFIG", dir.join("kubeconfig")).env("POD_NAME", name), dir)
    }

    pub async fn stop(&mut self) {
        let Some(mut controller) = self.controller.take() else { return };
        controller.signal("TERM");
        let status = controller.exit().await;
        assert!(status.success(), "{}", controller.log());
    }

    /// Sends a request to the agent, with the management token unless the path has another one.
    pub async fn weft(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path =
            if path.contains("token=") { path.to_owned() } else { format!("{path}{separator}token={MANAGEMENT}") };
        let reply =
            self.weft.try_send(method, &path, if body.is_null() { String::new() } else { body.to_string() }).await?;
        if reply.status == 200 { Ok(reply.json()) } else { Err(format!("{} {}", reply.status, reply.text())) }
    }

    /// Opens the xDS stream of a pod's proxy, which asks for clusters and listeners.
    pub async fn connect_proxy(&self, node: &str, pod: &str) -> AdsClient {
        let name =
            message!(protobuf::Value { kind: Some(protobuf::value::Kind::StringValue(format!("k8s-node-{node}"))) });
        let metadata = Some(message!(protobuf::Struct { fields: [("node_name".to_owned(), name)].into() }));
        let node = message!(Node { id: format!("{}.{pod}_proxy", self.namespace), metadata });
        let first = [Cluster::type_url(), Listener::type_url()].map(|kind| AdsClient::subscription(&kind, &[]));
        let channel = grpc_channel(format!("127.0.0.1:{}", self.weft.grpc_port)).await;
        AdsClient::open(channel, Xds::Delta, Some(node), Some(MANAGEMENT), first.into()).await
    }

    /// A command of weft with the address of the agent.
    pub fn command(&self, arguments: &str) -> String {
        format!("WEFT_HTTP_ADDR=127.0.0.1:{} WEFT_HTTP_TOKEN={MANAGEMENT} weft {arguments}", self.weft.http_port)
    }

    /// A script that logs in with the result of `kubectl create token ARGUMENTS`, and saves the file `token` in `scratch`.
    pub fn login(&self, arguments: &str) -> String {
        let Self { name, namespace, address, .. } = self;
        let dir = self.scratch.path().display();
        // The controller's certificate has the name of its Service.
        format!(
            "kubectl -n {namespace} create token {arguments} >{dir}/bearer
             echo '{address} {name}-controller.{name}.svc' >{dir}/hosts
             export WEFT_CONTROLLER_CA=$(kubectl -n {name} get secret {name}-controller-ca -o 'jsonpath={{.data.tls\\.crt}}' | base64 -d)
             unshare --mount sh -c 'mount --bind {dir}/hosts /etc/hosts &&
               weft k8s login --controller https://{name}-controller.{name}.svc --bearer-token-file {dir}/bearer --dir {dir}'"
        )
    }

    /// Waits until the instances of a service are these, each as `ADDRESS:PORT STATUS`. Returns how long that took.
    pub async fn until_instances(&self, service: &str, wanted: &[&str]) -> std::time::Duration {
        let what = format!("{service} has the instances {wanted:?}");
        let probe = async || {
            let rows = self.weft("GET", &format!("/v1/health/service/{service}"), &Value::Null).await?;
            let text = |value: &Value| value.as_str().unwrap_or("none").to_owned();
            let line = |row: &Value| {
                format!(
                    "{}:{} {}",
                    text(&row["Service"]["Address"]),
                    row["Service"]["Port"],
                    text(&row["Checks"][0]["Status"])
                )
            };
            let mut found: Vec<_> = rows.as_array().unwrap().iter().map(line).collect();
            found.sort();
            if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
        };
        until_ok(&what, SECOND, probe).await.1
    }

    /// Sends a request to the API server, for a path below the test's namespace such as `pods/a`.
    pub async fn core(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let path = format!("/api/v1/namespaces/{}/{path}", self.namespace);
        let reply =
            self.kubernetes.send(method, &path, if body.is_null() { String::new() } else { body.to_string() }).await?;
        if reply.status < 300 { Ok(reply.json()) } else { Err(reply.text()) }
    }

    /// Creates a service account and a Service for the pods of an application.
    pub async fn add_service(&self, name: &str) {
        self.core("POST", "serviceaccounts", &json!({"metadata": {"name": name}})).await.unwrap();
        let spec = json!({"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]});
        self.core("POST", "services", &json!({"metadata": {"name": name}, "spec": spec})).await.unwrap();
    }

    /// A pod of an application, as a Deployment would create it and the scheduler bind it.
    pub fn pod(application: &str, name: &str) -> Value {
        let probe = json!({"httpGet": {"path": "/health", "port": 8080}});
        let container =
            json!({"name": "app", "image": "test/app:1", "ports": [{"containerPort": 8080}], "readinessProbe": probe});
        let spec = json!({"nodeName": "node-1", "serviceAccountName": application, "containers": [container]});
        json!({"metadata": {"name": name, "labels": {"app": application}}, "spec": spec})
    }

    /// Creates a pod, and reports it as ready at this address. Returns the pod.
    pub async fn run_pod(&self, pod: &Value, address: &str) -> Value {
        self.set_status(self.core("POST", "pods", pod).await.unwrap(), address, true).await
    }

    /// Writes the status of a pod as its kubelet would.
    pub async fn set_status(&self, mut pod: Value, address: &str, is_ready: bool) -> Value {
        let ready = if is_ready { "True" } else { "False" };
        let conditions = ["Initialized", "ContainersReady", "Ready"].map(|kind| json!({"type": kind, "status": ready}));
        let container = |container: &Value| {
            let state = json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}});
            json!({"name": container["name"], "image": container["image"], "imageID": "sha256:0", "ready": is_ready, "restartCount": 0, "state": state})
        };
        let statuses =
            |list: &str| pod["spec"][list].as_array().into_iter().flatten().map(container).collect::<Value>();
        pod["status"] = json!({
            "phase": "Running", "hostIP": "10.0.0.1", "podIP": address, "conditions": conditions, "qosClass": pod["status"]["qosClass"],
            "containerStatuses": statuses("containers"), "initContainerStatuses": statuses("initContainers"),
        });
        pod["metadata"]["resourceVersion"] = Value::Null;
        self.core("PUT", &format!("pods/{}/status", pod["metadata"]["name"].as_str().unwrap()), &pod).await.unwrap()
    }

    /// Removes a pod as its kubelet would after the containers have ended.
    pub async fn remove_pod(&self, name: &str) {
        self.core("DELETE", &format!("pods/{name}?gracePeriodSeconds=0"), &Value::Null).await.unwrap();
    }

    pub async fn apply(&self, yaml: &str) -> String {
        apply(&self.namespace, yaml).await
    }

    /// A command that prints fields of an object of the test.
    pub fn get(&self, object: &str, template: &str) -> String {
        format!("kubectl -n {} get {object} -o 'jsonpath={template}'", self.namespace)
    }
}
