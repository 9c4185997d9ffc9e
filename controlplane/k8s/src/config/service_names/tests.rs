//! From resources that name Services to their entries, their status and the warnings of the webhook.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_model::settings::Release;

use super::{Accounts, fields};
use crate::cluster::Cluster;
use crate::config::entries::{Entries, EntryKey, Stored};
use crate::config::kinds::CUSTOM_KINDS;
use crate::config::preview::{Preview, as_stored};
use crate::config::sightings::Sightings;
use crate::config::tests::{Planned, namespace, service};
use crate::config::{Plan, WriteResults};
use crate::endpoints::Pods;
use crate::gateway_api::Certificates;
use crate::kubernetes::resource::HTTP_ROUTE;
use crate::kubernetes::{Key, Object};
use crate::names::NAMESPACE_KEY;
use crate::owners::Owners;
use crate::owners::tests::claimed;
use crate::settings::Settings;
use crate::testing::{self, documents, items, pod, text};

const ROUTE: &str =
    "{parentRefs: [{group: '', kind: Service, name: api}], rules: [{backendRefs: [{name: blue, port: 80}]}]}";
const ROUTER: &str = "{name: 'svc:api', routes: [{destination: {numRetries: 2}}]}";

#[test]
fn intentions_never_allow_more_than_the_service_and_always_deny_it() {
    // The destination, the sources, the reason of the condition, and the entries. `get` stands for permissions.
    for line in [
        "svc:api    | svc:web=deny                   | Synced        | the-api: the-web=deny",
        "svc:cart   | shop/svc:web=allow             | Synced        | cart-a: the-web=allow; cart-b: the-web=allow",
        "the-api    | svc:cart=get                   | Synced        | the-api: cart-a=get cart-b=get",
        "svc:web    | svc:blue=deny                  | Warning       | the-web: the-api=deny",
        "svc:web    | svc:blue=allow cart-a=allow    | SharedAccount | the-web: cart-a=allow",
        "svc:web    | svc:blue=get                   | SharedAccount | the-web: the-api=deny",
        "svc:blue   | svc:web=allow cart-a=deny      | SharedAccount | the-api: cart-a=deny",
        "svc:blue   | svc:web=allow                  | SharedAccount | the-api: svc:none=deny",
        "svc:api    | svc:cart=allow cart-b=deny     | Warning       | the-api: cart-a=allow cart-b=deny",
        "svc:api    | cart-b=allow svc:cart=get      | Warning       | the-api: cart-a=get cart-b=get",
        "svc:api    | svc:missing=allow              | Warning       | the-api: svc:none=deny",
        "svc:idle   | svc:web=deny                   | Warning       | ",
        "api        | the-web=deny                   | Warning       | api: the-web=deny",
        "the-api    | web=deny                       | Warning       | the-api: web=deny",
        "svc:shop/a | svc:web=deny                   | Invalid       | ",
    ] {
        let columns: Vec<_> = line.split('|').map(str::trim).collect();
        let found = Outcome::of(&[intentions(columns[0], columns[1])]);
        assert_eq!([found.reason(0), found.intentions().as_str()], columns[2..], "{line}: {:?}", found.statuses);
    }
}

#[test]
fn the_warning_for_the_bare_name_of_a_service_says_what_to_write() {
    let found = Outcome::of(&[intentions("api", "the-web=deny")]);
    assert_eq!(
        found.statuses[0]["conditions"][0]["message"],
        "Warning: nothing runs as shop/api: the pods of the Service shop/api run as shop/the-api, so write svc:api"
    );
}

#[test]
fn a_caller_that_needs_a_token_does_not_fall_back_to_a_wider_rule() {
    let mut guarded = intentions("svc:blue", "svc:web=allow");
    guarded["spec"]["jwt"] = json!({"providers": [{"name": "login"}]});
    assert_eq!(Outcome::of(&[guarded]).intentions(), "the-api: the-web=deny");
}

#[test]
fn other_ports_and_pods_without_ports_count_where_they_matter() {
    let mut admin = service("shop", "admin", &json!({"app": "api"}));
    admin["spec"]["ports"][0]["targetPort"] = json!(9090);
    assert_eq!(Outcome::of(&[admin, intentions("svc:api", "svc:web=allow")]).reason(0), "SharedAccount");

    let mut job = mirrored_pod("job", "the-api", "job");
    job["spec"]["containers"] = json!([{}]);
    assert_eq!(Outcome::of(&[job.clone(), intentions("svc:api", "svc:web=allow")]).reason(0), "Synced");
    assert_eq!(Outcome::of(&[job, intentions("svc:web", "svc:api=allow")]).reason(0), "SharedAccount");
}

#[test]
fn rules_exist_before_the_first_pod_runs_and_after_the_last_has_gone() {
    let mut denial = intentions("svc:idle", "svc:web=deny");
    let mut pending = mirrored_pod("new", "the-idle", "idle");
    pending["status"] = json!({});
    let with_pod = [pending, denial.clone()];
    let accounts = Accounts::of(&settings(), &shop(&with_pod[1..]));
    assert!(accounts.is_outdated(&settings(), &shop(&with_pod)));
    assert!(!accounts.is_outdated(&settings(), &shop(&[mirrored_pod("second", "the-web", "web")])));

    let first = Outcome::of(&with_pod);
    denial["status"] = first.statuses[0].clone();
    assert_eq!([first.intentions(), Outcome::of(&[denial]).intentions()], ["the-idle: the-web=deny"; 2]);
}

#[test]
fn a_new_pod_lets_no_resource_displace_another() {
    let mut younger = intentions("the-idle", "the-web=deny");
    younger["metadata"]["name"] = json!("younger");
    let objects = [intentions("svc:idle", "the-web=allow"), younger, mirrored_pod("new", "the-idle", "idle")];
    let found = Outcome::after(&Outcome::of(&objects[..2]).stored, &objects);
    assert_eq!([found.reason(0), found.intentions().as_str()], ["Conflicted", "the-idle: the-web=deny"]);
}

#[test]
fn defaults_keep_their_limits_and_lose_their_openings_when_an_account_becomes_shared() {
    let defaults =
        resource("ServiceDefaults", "{name: 'svc:web', mutualTLSMode: permissive, maxInboundConnections: 5}");
    let objects = [defaults, mirrored_pod("other", "the-web", "other")];
    let key = (Kind::ServiceDefaults, "shop/the-web".to_owned());
    assert!(!Outcome::of(&objects).entries.contains_key(&key));

    let found = Outcome::after(&Outcome::of(&objects[..1]).stored, &objects);
    assert_eq!(found.entries[&key]["MaxInboundConnections"], 5);
    assert_eq!([found.reason(0), text(&found.entries[&key]["MutualTLSMode"])], ["SharedAccount", ""]);
}

#[test]
fn new_defaults_that_deny_calls_apply_to_a_shared_account() {
    let key = (Kind::ServiceDefaults, "shop/the-api".to_owned());
    for (fields, wanted) in [
        ("mutualTLSMode: strict", "strict"),
        ("outside: deny, mutualTLSMode: permissive", "deny"),
        ("protocol: http, extAuthz: {service: 'svc:web'}", "the-web"),
    ] {
        let found = Outcome::of(&[resource("ServiceDefaults", &format!("{{name: 'svc:blue', {fields}}}"))]);
        assert_eq!(found.reason(0), "SharedAccount", "{:?}", found.statuses);
        let entry = found.entries[&key].to_string();
        assert!(entry.contains(wanted) && !entry.contains("permissive"), "{entry}");
    }
}

#[test]
fn each_kind_can_name_services() {
    for (kind, spec) in [
        (
            "ServiceDefaults",
            "{name: 'svc:api', upstreamConfig: {overrides: [{name: 'svc:cart', connectTimeoutMs: 5}]}}",
        ),
        ("ServiceDefaults", "{name: 'svc:api', protocol: http, extAuthz: {service: 'svc:web'}}"),
        (
            "ServiceDefaults",
            "{name: 'svc:api', protocol: http, rateLimits: {callers: [{name: 'svc:web', requestsPerSecond: 1}]}}",
        ),
        (
            "ServiceRouter",
            "{name: 'svc:cart', routes: [{match: {http: {callers: ['svc:web']}}, destination: {service: 'svc:cart'}}]}",
        ),
        ("ServiceRouter", "{name: 'svc:api', routes: [{destination: {mirror: [{service: 'svc:blue'}]}}]}"),
        (
            "ServiceSplitter",
            "{name: 'svc:api', splits: [{weight: 50, service: 'svc:blue'}, {weight: 50, service: 'svc:web'}]}",
        ),
        ("ServiceResolver", "{name: 'svc:api', failover: {'*': {targets: [{service: 'svc:web', namespace: shop}]}}}"),
        ("IngressGateway", "{name: the-web, listeners: [{port: 80, protocol: http, services: [{name: 'svc:api'}]}]}"),
        ("TerminatingGateway", "{name: the-web, services: [{name: 'svc:api'}]}"),
        ("NetworkIntentions", "{name: 'svc:api', sources: [{network: 10.0.0.1}]}"),
        ("Canary", "{name: 'svc:api', from: 'svc:blue', to: 'svc:web', steps: [50, 100]}"),
        ("ExportedServices", "{name: default, services: [{name: 'shop/svc:cart', consumers: [{peer: east}]}]}"),
        (
            "Invariant",
            "{never: [{from: 'shop/svc:cart', to: 'shop/svc:api'}, {from: '*', to: 'shop/svc:cart', except: ['shop/svc:web']}]}",
        ),
    ] {
        let custom = CUSTOM_KINDS.iter().find(|custom| custom.resource.kind == kind).unwrap();
        let mut object = resource(kind, spec);
        if !custom.entry.has_namespaces() {
            object["metadata"]["namespace"] = json!("weft");
        }
        let reviewed: Object = serde_json::from_value(object.clone()).unwrap();
        assert_eq!(custom.entry(&reviewed, "shop", &Owners::default()).err(), None, "{spec}");

        let found = Outcome::of(&[object]);
        assert_eq!(found.reason(0), "Synced", "{spec}: {:?}", found.statuses);
        assert!(found.entries.values().all(|entry| !entry.to_string().contains("svc:")), "{spec}");
    }
}

#[test]
fn each_field_that_names_a_service_has_a_row() {
    for kind in CUSTOM_KINDS {
        let path = |field: &fields::Field| format!("{}.{}", field.path, field.key).replace(".*", "");
        for reference in kind.entry.references().filter(|reference| !reference.contains("Backends")) {
            let mut known = fields::of(kind.entry).map(path);
            assert!(known.any(|path| path.trim_matches('.').eq_ignore_ascii_case(&reference)), "{reference}");
        }
    }
}

#[test]
fn calls_reach_the_pods_with_the_labels_of_a_subset_or_of_a_named_service() {
    let endpoints = |spec: &str| {
        let mut objects = vec![namespace("shop"), resource("ServiceResolver", spec)];
        for (number, version, tier) in [(1, "v1", "a"), (2, "v2", "a"), (3, "v2", "b")] {
            let labels = json!({"app": "api", "version": version, "example.com/tier": tier});
            let mut pod = pod("shop", &format!("p{number}"), "the-api", &labels);
            pod["status"]["podIP"] = json!(format!("10.1.0.{number}"));
            objects.push(pod);
        }
        objects.push(service("shop", "api", &json!({"app": "api"})));
        objects.push(service("shop", "old", &json!({"version": "v1"})));
        Planned::of(objects, &[], &Certificates::new()).endpoints("api", 80).replace(":20000", "")
    };
    let subset = |fields: &str| endpoints(&format!("{{name: 'svc:api', defaultSubset: a, subsets: {{a: {fields}}}}}"));

    assert_eq!(subset("{labels: {version: v2}}"), "10.1.0.2 10.1.0.3");
    assert_eq!(subset("{labels: {version: v2, example.com/tier: a}}"), "10.1.0.2");
    assert_eq!(subset(r#"{labels: {version: v2}, filter: 'Service.Address != "10.1.0.2"'}"#), "10.1.0.3");
    assert_eq!(subset("{labels: {version: v3}}"), "");
    assert_eq!(endpoints("{name: 'svc:api', redirect: {service: 'svc:old'}}"), "10.1.0.1");
}

#[test]
fn a_preview_warns_whether_the_router_or_the_route_comes_first() {
    let objects = [resource("HTTPRoute", ROUTE), resource("ServiceRouter", ROUTER)];
    let preview = |before: &[Value], added| {
        Preview::new(&settings(), &shop(before), &shop(&objects), (added, Key::new("shop", "a")))
    };

    let router = CUSTOM_KINDS.iter().find(|kind| kind.entry == Kind::ServiceRouter).unwrap().resource;
    let warnings = preview(&objects[..1], router).displaced();
    assert!(warnings[0].starts_with("this ServiceRouter displaces the HTTPRoute shop/a"), "{warnings:?}");
    assert!(preview(&objects, router).displaced().is_empty());

    let warnings = preview(&objects[1..], HTTP_ROUTE).own_warnings();
    assert_eq!(
        warnings,
        ["this HTTPRoute is overridden: the service-router shop/the-api comes from ServiceRouter shop/a"]
    );
}

#[test]
fn a_preview_runs_no_filter_of_its_caller() {
    let objects = [resource("ServiceResolver", "{name: the-api, subsets: {a: {filter: Service.Meta.version == v1}}}")];
    let resolver = CUSTOM_KINDS.iter().find(|kind| kind.entry == Kind::ServiceResolver).unwrap().resource;
    let preview = Preview::new(&settings(), &shop(&[]), &shop(&objects), (resolver, Key::new("shop", "a")));
    assert_eq!(preview.after.resources.iter().map(|planned| planned.doubts.len()).collect::<Vec<_>>(), [0]);
}

#[test]
fn a_router_that_the_calls_to_services_bypass_has_a_warning() {
    let router = resource("ServiceRouter", &ROUTER.replace("svc:api", "cart-a"));
    let objects = [router, resource("HTTPRoute", &ROUTE.replace("api", "cart"))];
    assert_eq!(Outcome::of(&objects[..1]).reason(0), "Synced");
    assert_eq!(Outcome::of(&objects).reason(0), "Warning");
}

fn settings() -> Settings {
    testing::settings().with_release(Release::V0_2)
}

fn mirrored_pod(name: &str, account: &str, app: &str) -> Value {
    let mut pod = pod("shop", name, account, &json!({"app": app, "version": name}));
    pod["metadata"]["annotations"][NAMESPACE_KEY] = json!("shop");
    pod
}

/// `blue` selects a part of the account behind `api`, `cart` has two accounts, and `idle` has no pods.
fn shop(further: &[Value]) -> Cluster {
    let mut objects = vec![namespace("shop"), namespace("weft"), service("shop", "blue", &json!({"version": "blue"}))];
    objects.extend(["api", "web", "cart", "idle"].map(|name| service("shop", name, &json!({"app": name}))));
    objects.extend([
        mirrored_pod("blue", "the-api", "api"),
        mirrored_pod("green", "the-api", "api"),
        mirrored_pod("web", "the-web", "web"),
        mirrored_pod("a", "cart-a", "cart"),
        mirrored_pod("b", "cart-b", "cart"),
    ]);
    objects.extend_from_slice(further);
    claimed(&settings(), &Cluster::default(), objects)
}

fn resource(kind: &str, spec: &str) -> Value {
    json!({"kind": kind, "metadata": {"namespace": "shop", "name": "a"}, "spec": documents(spec)[0]})
}

fn intentions(destination: &str, sources: &str) -> Value {
    let source = |written: &str| match written.split_once('=').unwrap() {
        (name, "get") => json!({"name": name, "permissions": [{"action": "allow", "http": {"methods": ["GET"]}}]}),
        (name, action) => json!({"name": name, "action": action}),
    };
    let sources: Vec<_> = sources.split(' ').map(source).collect();
    resource("ServiceIntentions", &json!({"destination": {"name": destination}, "sources": sources}).to_string())
}

/// A plan for [`shop`], with a catalog that has nothing but its pods.
struct Outcome {
    entries: BTreeMap<EntryKey, Value>,
    stored: Stored,
    statuses: Vec<Value>,
}

impl Outcome {
    fn of(objects: &[Value]) -> Self {
        Self::after(&Stored::new(), objects)
    }

    fn after(stored: &Stored, objects: &[Value]) -> Self {
        let settings = settings();
        let cluster = shop(objects);
        let mut pods = Pods::default();
        pods.update(&settings, cluster.clone(), |_, _| {});
        let none = BTreeMap::new();
        let mut plan = Plan::new(&settings, &cluster, &pods.groups, &Certificates::new(), Entries::new(stored, &none));
        plan.resources.iter_mut().for_each(|resource| resource.confirm_doubts(&Sightings::default()));

        let updates = plan.updates(&WriteResults { refused: &none, deployed: &BTreeMap::new(), now: "now" });
        Self {
            entries: plan.entries.wanted.iter().map(|(key, wanted)| (key.clone(), wanted.fields.clone())).collect(),
            stored: as_stored(&settings, &plan.entries),
            statuses: updates.into_iter().map(|update| update.status).collect(),
        }
    }

    fn reason(&self, position: usize) -> &str {
        let synced = &self.statuses[position]["conditions"][0];
        if text(&synced["message"]).starts_with("Warning") { "Warning" } else { text(&synced["reason"]) }
    }

    fn intentions(&self) -> String {
        let source =
            |source: &Value| format!("{}={}", text(&source["Name"]), source["Action"].as_str().unwrap_or("get"));
        let mut lines = Vec::new();
        for ((_, name), entry) in self.entries.iter().filter(|((kind, _), _)| *kind == Kind::ServiceIntentions) {
            lines
                .push(format!("{name}: {}", items(&entry["Sources"]).iter().map(source).collect::<Vec<_>>().join(" ")));
        }
        lines.join("; ").replace("shop/", "")
    }
}
