//! Plans from objects to the decisions of proxies: the entries of a plan are applied to a state, as the servers would.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_mesh::plan::{self, GatewayPart, ListenerForm, SharedHost};
use weft_mesh::request::Request;
use weft_mesh::routing::{Action, Handling as Decided, MILLION, RedirectPath, Rewrite, Route, Routing, decide};
use weft_mesh::{Mesh, Part, ProxyId, Scope};
use weft_model::catalog::{Node, Service, ServiceKind};
use weft_model::config_entry::{ApiGatewayListener, ConfigEntry, Kind, Protocol};
use weft_model::discovery_chain::{Client, digest};
use weft_model::intention::DefaultPolicy;
use weft_model::txn::CatalogVerb;
use weft_model::{ConfigOp, Timestamp, TxnOp};
use weft_state::{State, StateView};

use super::entries::{Stored, StoredEntry};
use super::{Plan, Update, WriteResults};
use crate::cluster::Cluster;
use crate::endpoints::Pods;
use crate::gateway_api::Certificates;
use crate::kubernetes::Key;
use crate::testing::{cluster_of, documents, pod, settings, text};

/// The result of a plan.
pub(crate) struct Planned {
    cluster: Cluster,
    pub(crate) state: State,
    /// The service that each cluster IP leads to.
    services: BTreeMap<String, String>,
    pub(crate) updates: Vec<Update>,
    pub(crate) problems: Vec<String>,
}

/// A Service with a cluster IP, whose port 80 leads to port 8080.
pub(crate) fn service(namespace: &str, name: &str, selector: &Value) -> Value {
    let spec = json!({"clusterIP": format!("ip of {namespace}/{name}"), "selector": selector, "ports": [{"name": "http", "port": 80, "targetPort": 8080}]});
    json!({"kind": "Service", "metadata": {"namespace": namespace, "name": name}, "spec": spec})
}

pub(crate) fn namespace(name: &str) -> Value {
    json!({"kind": "Namespace", "metadata": {"name": name, "labels": {"weft.internal/inject": "enabled", "name": name}}})
}

pub(super) fn mesh() -> Mesh {
    Mesh::new(Scope {
        datacenter: "dc1".into(),
        default_policy: DefaultPolicy::Deny,
        unsealer: None,
        dns_domains: Vec::new(),
    })
}

impl Planned {
    /// `foreign` are entries that somebody else has written.
    pub(crate) fn of(objects: Vec<Value>, foreign: &[Value], certificates: &Certificates) -> Self {
        Self::with_settings(settings(), cluster_of(objects), foreign, certificates)
    }

    pub(crate) fn with_settings(
        settings: crate::Settings,
        cluster: Cluster,
        foreign: &[Value],
        certificates: &Certificates,
    ) -> Self {
        let mut pods = Pods::default();
        let mut catalog = Vec::new();
        pods.update(&settings, cluster.clone(), |key, own| {
            catalog.extend(
                own.instances.iter().flat_map(|instance| instance.operations(cluster.pods[key].is_ready).unwrap()),
            );
        });
        let key = |entry: &Value| (Kind::parse(text(&entry["Kind"])).unwrap(), text(&entry["Name"]).to_owned());
        let stored: Stored =
            foreign.iter().map(|entry| (key(entry), StoredEntry::read(entry, &settings.owner()))).collect();
        let none = BTreeMap::new();
        let plan =
            Plan::new(&settings, &cluster, &pods.groups, certificates, super::entries::Entries::new(&stored, &none));
        let own = plan.entries.wanted.iter().map(|((kind, name), wanted)| {
            let mut entry = wanted.fields.clone();
            (entry["Kind"], entry["Name"]) = (json!(kind), json!(name));
            entry
        });
        let set = |document: Value| {
            let entry = ConfigEntry::decode(document.clone()).unwrap_or_else(|error| panic!("{error}: {document}"));
            entry.validate().unwrap_or_else(|error| panic!("{error}: {document}"));
            TxnOp::Config(ConfigOp::Set { entry: entry.into(), cas: None })
        };
        let operations: Vec<_> = foreign.iter().cloned().chain(own).map(set).chain(catalog).collect();
        let addresses = plan
            .addresses
            .iter()
            .flat_map(|(service, addresses)| addresses.ips.iter().map(|ip| (ip.clone(), service.clone())));
        Self {
            state: State::default().with(&operations, Timestamp(0)).unwrap(),
            services: addresses.collect(),
            updates: plan.updates(&WriteResults { refused: &BTreeMap::new(), deployed: &BTreeMap::new(), now: "now" }),
            problems: plan.problems.iter().map(|problem| format!("{}: {}", problem.key, problem.message)).collect(),
            cluster,
        }
    }

    /// The routes of a service.
    pub(crate) fn routes(&self, service: &str) -> Vec<Route> {
        mesh().chain(&StateView::new(&self.state), &service.into()).value.requests.as_ref().unwrap().routes.clone()
    }

    /// The route table that a proxy of a gateway has for a listener.
    pub(crate) fn virtual_hosts(&self, name: &str, listener: &ApiGatewayListener) -> Option<Vec<SharedHost>> {
        let service =
            Service { id: name.into(), name: name.into(), kind: ServiceKind::ApiGateway, ..Service::default() };
        let verb = CatalogVerb::Set;
        let proxy = ProxyId { node: "gateways".into(), id: service.id.clone() };
        let node = Node { name: proxy.node.clone(), address: "10.0.0.1".into(), ..Node::default() }.into();
        let operations =
            [TxnOp::Node { verb, node }, TxnOp::Service { verb, node: proxy.node.clone(), service: service.into() }];
        let state = self.state.with(&operations, Timestamp(0)).unwrap();
        let plan = plan::plan(&mesh(), &StateView::new(&state), &proxy, ListenerForm::LATEST)?;
        let name = match listener.connections() {
            (port, "*") => port.to_string(),
            (port, server_name) => format!("{port}_{}", digest(server_name)),
        };
        plan.parts.iter().find_map(|part| {
            let Part::Gateway(part) = part else { return None };
            if let GatewayPart::Routes(table) = &**part
                && table.name == name
            {
                Some(table.hosts.clone())
            } else {
                None
            }
        })
    }

    /// The routes that a caller has for the cluster IP of a Service; `None` if its calls leave the mesh.
    pub(crate) fn routes_to(&self, service: &Key, caller: &str) -> Option<Vec<Route>> {
        let ip = &self.cluster.service(service).unwrap().spec.cluster_ip;
        let name = self.services.get(ip)?;
        let of_port = mesh().port_chain(&StateView::new(&self.state), &name.into(), 80, Protocol::Http);
        let mut routes = of_port.value.requests.as_ref().map_or_else(|_| self.routes(name), |it| it.routes.clone());
        routes.retain(|route| route.callers.is_empty() || route.callers.contains(&caller.into()));
        Some(routes)
    }

    /// The endpoints that a sidecar on the node `n1` calls for a port of a Service in `shop`.
    pub(super) fn endpoints(&self, service: &str, port: u16) -> String {
        let mesh = mesh();
        let view = StateView::new(&self.state);
        let mut found = std::collections::BTreeSet::new();
        let chain = mesh.port_chain(&view, &format!("k8s_dc1_shop_{service}").into(), port, Protocol::Tcp);
        for mut target in chain.value.connections.as_ref().unwrap().all_targets().cloned() {
            let client = Client { node: "k8s-node-n1".into(), address: "".into() };
            target.selection.iter_mut().for_each(|it| std::sync::Arc::make_mut(it).client = Some(client.clone()));
            found.extend(mesh.endpoints(&view, &target).value.list.iter().map(|it| format!("{}:{}", it.ip, it.port)));
        }
        Vec::from_iter(found).join(" ")
    }

    fn call(&self, name: &str) -> String {
        let request = Request { method: "GET".to_owned(), path: "/".to_owned(), ..Request::default() };
        self.routes_to(&Key::new("shop", name), "web")
            .map_or_else(|| "outside".to_owned(), |routes| outcomes(routes, &request))
    }
}

/// What happens to a request, such as `api/v1 90%, 500 10%`. A subset has the name of its Service.
pub(crate) fn outcomes(routes: Vec<Route>, request: &Request) -> String {
    let routing = Routing { routes, ..Routing::default() };
    let mut counts = BTreeMap::<String, u32>::new();
    // The share of a route depends on the first digits of the random number, and that of a backend on the last ones. A
    // decision compiles regular expressions, so only a request that has several outcomes is decided for many numbers.
    let first = decide(&routing, request, 0).unwrap().route;
    let routes = if first.criteria.share < MILLION { 4 } else { 1 };
    let backends =
        if routes > 1 || matches!(&first.action, Action::Forward(forward) if forward.legs.len() > 1) { 20 } else { 1 };
    for random in (0..routes).flat_map(|route| (0..backends).map(move |backend| route * 250_000 + backend * 500 + 250))
    {
        let decision = decide(&routing, request, random.into()).unwrap();
        let outcome = match (&decision.route.action, decision.outcome) {
            (Action::Forward(forward), Decided::Forwarded { leg: Some(leg), path }) => {
                let subset = leg.target.subset.rsplit_once('-').map(|(name, _)| format!("/{name}")).unwrap_or_default();
                let mirrors = forward.mirrors.iter().map(|mirror| format!("mirror={}", mirror.target.service));
                let rewritten = (path != request.path)
                    .then_some(path)
                    .into_iter()
                    .chain(Some(forward.host.clone()).filter(|host| !host.is_empty()));
                [format!("{}{subset}", leg.target.service)]
                    .into_iter()
                    .chain(rewritten)
                    .chain(mirrors)
                    .collect::<Vec<_>>()
                    .join(" ")
            }
            (Action::Respond(respond), _) => respond.status.to_string(),
            (Action::Redirect(redirect), _) => {
                let prefix = match &redirect.path {
                    Some(RedirectPath::Rewrite(Rewrite::Prefix(prefix))) => format!(" prefix {prefix}"),
                    Some(RedirectPath::Rewrite(Rewrite::Regex { substitution, .. })) => {
                        format!(" regex {substitution}")
                    }
                    path => path.as_ref().map(|path| format!(" {path:?}")).unwrap_or_default(),
                };
                format!(
                    "{} {}://{}:{}{prefix}",
                    redirect.status,
                    redirect.scheme,
                    redirect.host,
                    redirect.port.unwrap_or_default()
                )
            }
            (Action::Forward(_), _) => "no backend".to_owned(),
        };
        *counts.entry(outcome).or_default() += 1;
    }
    let share = |(outcome, count): (String, u32)| {
        if count == routes * backends { outcome } else { format!("{outcome} {}%", count * 100 / (routes * backends)) }
    };
    counts.into_iter().map(share).collect::<Vec<_>>().join(", ")
}

/// Two versions of `api` with one account, two services with accounts of their own, and `more`.
fn shop(more: &str, foreign: &[Value]) -> Planned {
    let mut objects = vec![namespace("shop")];
    for (name, account, app) in
        [("v1", "api", "api"), ("v2", "api", "api"), ("a", "cart-a", "cart"), ("b", "cart-b", "cart")]
    {
        objects.push(pod("shop", name, account, &json!({"app": app, "version": name})));
    }
    for (name, selector) in [
        ("all", json!({"app": "api"})),
        ("stable", json!({"version": "v1"})),
        ("cart", json!({"app": "cart"})),
        ("db", json!({"app": "db"})),
    ] {
        objects.push(service("shop", name, &selector));
    }
    Planned::of([objects, documents(more)].concat(), foreign, &Certificates::new())
}

#[test]
fn a_service_leads_to_the_pods_that_it_selects() {
    let planned = shop("", &[]);
    assert_eq!(
        ["all", "stable", "db", "cart"].map(|name| planned.call(name)),
        ["api", "api/stable", "db", "cart-a 50%, cart-b 50%"]
    );
    let planned = shop("", &[json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})]);
    assert_eq!((planned.call("cart").as_str(), planned.problems.len()), ("cart-a 50%, cart-b 50%", 0));
}

#[test]
fn subsets_are_added_to_a_resource_but_not_to_the_entry_of_somebody_else() {
    let planned = shop(
        "{kind: ServiceResolver, metadata: {namespace: shop, name: api}, spec: {subsets: {own: {onlyPassing: true}}}}",
        &[],
    );
    assert_eq!(planned.call("stable"), "api/stable");
    let resolver = StateView::new(&planned.state).config_entry(Kind::ServiceResolver, "api").unwrap().value;
    assert_eq!(resolver.document::<weft_model::config_entry::ServiceResolver>().unwrap().subsets.len(), 2);
    let planned = shop("", &[json!({"Kind": "service-resolver", "Name": "api"})]);
    assert_eq!((planned.call("stable").as_str(), planned.problems.len()), ("api", 0));
}

#[test]
fn a_pod_without_a_port_does_not_make_a_service_a_subset() {
    let mut job = pod("shop", "job", "api", &json!({}));
    job["spec"]["containers"] = json!([{}]);
    assert_eq!(shop(&job.to_string(), &[]).call("all"), "api");
}

#[test]
fn a_pod_without_a_port_is_no_member_of_a_service_with_its_labels() {
    let mut job = pod("shop", "job", "migration", &json!({"app": "api"}));
    job["spec"]["containers"] = json!([{}]);
    let mut all = service("shop", "all", &json!({"app": "api"}));
    all["spec"]["ports"] = json!([{"port": 80, "targetPort": "http", "appProtocol": "http"}]);
    let objects = vec![namespace("shop"), pod("shop", "v1", "api", &json!({"app": "api"})), job, all];
    let planned = Planned::of(objects, &[], &Certificates::new());
    assert_eq!((planned.call("all").as_str(), planned.problems.len()), ("api", 0));
}

#[test]
fn settings_without_effect_are_problems() {
    let defaults = "{kind: ServiceDefaults, metadata: {namespace: shop, name: db}, spec: {protocol: htp, mutualTLSMode: permissive}}";
    let mesh = "{kind: Mesh, metadata: {namespace: shop, name: mesh}, spec: {allowEnablingPermissiveMutualTLS: true}}";
    let count = |planned: Planned, words: [&str; 2]| {
        words.map(|word| planned.problems.iter().filter(|it| it.contains(word)).count())
    };
    let words = ["\"htp\" is unknown", "permissive has no effect"];
    assert_eq!(count(shop(defaults, &[]), words), [1, 1]);
    assert_eq!(count(shop(&format!("{defaults}\n---\n{mesh}"), &[]), words), [1, 0]);
    let foreign = json!({"Kind": "mesh", "Name": "mesh", "AllowEnablingPermissiveMutualTLS": true});
    assert_eq!(count(shop(defaults, &[foreign]), words), [1, 0]);
}

#[test]
fn a_service_without_a_selector_can_name_a_service_of_the_mesh() {
    let annotations = "{consul.hashicorp.com/connect-service: billing}";
    let planned = shop(
        &format!(
            "{{kind: Service, metadata: {{namespace: shop, name: pay, annotations: {annotations}}}, spec: {{clusterIP: x}}}}"
        ),
        &[],
    );
    assert_eq!(planned.call("pay"), "billing");
    // The servers keep eight addresses for a service.
    let service = |number| {
        format!(
            "{{kind: Service, metadata: {{namespace: shop, name: pay-{number}, annotations: {annotations}}}, spec: {{clusterIP: x{number}, ports: [{{port: 80}}]}}}}"
        )
    };
    let planned = shop(&(0..10).map(service).collect::<Vec<_>>().join("\n---\n"), &[]);
    assert!((0..10).all(|number| planned.call(&format!("pay-{number}")) == "billing"));
}

#[test]
fn a_namespace_configures_only_its_own_names() {
    let objects = "
{kind: Namespace, metadata: {name: team, labels: {weft.internal/inject: enabled}, annotations: {weft.internal/services: 'egress, team-*'}}}
---
{kind: ServiceDefaults, metadata: {namespace: team, name: team-web}}
---
{kind: ServiceDefaults, metadata: {namespace: team, name: api}}
---
{kind: ServiceIntentions, metadata: {namespace: team, name: all}, spec: {destination: {name: '*'}, sources: [{name: team-web, action: allow}]}}
---
{kind: TerminatingGateway, metadata: {namespace: team, name: egress}, spec: {services: [{name: api}]}}
---
{kind: ProxyDefaults, metadata: {namespace: team, name: global}}";
    let reason =
        |update: &Update| format!("{} {}", update.object.name(), text(&update.status["conditions"][0]["reason"]));
    let reasons: Vec<_> = shop(objects, &[]).updates.iter().map(reason).collect();
    assert_eq!(
        reasons,
        [
            "team-web Synced",
            "api NameNotAllowed",
            "all NameNotAllowed",
            "global NameNotAllowed",
            "egress NameNotAllowed"
        ]
    );
}

#[test]
fn a_new_ingress_host_is_closed_if_the_servers_refuse_its_routes() {
    let class = json!({"controller": crate::names::INGRESS_CONTROLLER});
    let spec = json!({"ingressClassName": "weft", "rules": [{"host": "a.test"}]});
    let cluster = cluster_of(vec![
        namespace("weft"),
        namespace("shop"),
        json!({"kind": "IngressClass", "metadata": {"name": "weft"}, "spec": class}),
        json!({"kind": "Ingress", "metadata": {"namespace": "shop", "name": "site"}, "spec": spec}),
    ]);
    let source = "the host shop/a.test of weft-ingress";
    assert!(crate::gateway_api::ingress::is_host(source));

    let stored = Stored::new();
    let refusal = BTreeMap::from([(source.to_owned(), "breaks an invariant".to_owned())]);
    for (refused, status) in [(BTreeMap::new(), 404), (refusal, 500)] {
        let entries = super::entries::Entries::new(&stored, &refused);
        let plan = Plan::new(&settings(), &cluster, &Pods::default().groups, &Certificates::new(), entries);
        let mut wanted = plan.entries.wanted.iter();
        let (_, router) = wanted.find(|(key, entry)| key.0 == Kind::ServiceRouter && entry.source == source).unwrap();
        assert_eq!(router.fields["Routes"][0]["Respond"]["Status"], status);
    }
}
