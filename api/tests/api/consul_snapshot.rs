//! The conversion of Consul's records. The page "Move from Consul" of the book tests a snapshot of a real Consul.

use serde_json::{Value, json};
use uuid::Uuid;
use weft_ca::rotation::{self, PlanInputs};
use weft_ca::seal::field::Field;
use weft_ca::seal::{self, Keyring};
use weft_ca::{CaKey, config};
use weft_model::acl::{
    AccessLevel, AclOp, Authorizer, Fallback, GlobalResource, Link, NamedResource, Permission, Policy, Rules, Token,
};
use weft_model::ca::CaState;
use weft_model::config_entry::Kind;
use weft_model::intention::DefaultPolicy;
use weft_model::{Command, Timestamp};
use weft_names::TrustDomain;
use weft_snapshot::consul::report::{Report, Treatment};
use weft_snapshot::consul::{Target, convert, inspect};
use weft_state::{State, StateView, secret_hash};

const REGISTRATION: u8 = 0;
const KEY: u8 = 2;
const SESSION: u8 = 3;
const QUERY: u8 = 7;
const INTENTION: u8 = 12;
const CA_ROOT: u8 = 13;
const CA_KEY: u8 = 14;
const CA_CONFIG: u8 = 15;
const TOKEN: u8 = 17;
const POLICY: u8 = 19;
const CONFIG_ENTRY: u8 = 22;
const ROLE: u8 = 23;
const BINDING_RULE: u8 = 25;
const AUTH_METHOD: u8 = 27;
const VIRTUAL_IP: u8 = 32;
const NAMESPACE: u8 = 65;
const PARTITION: u8 = 69;

const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

#[test]
fn keys_keep_their_bytes_and_lose_their_locks() {
    let (state, report) = converted(&[
        record(KEY, json!({"Key": "a", "Value": raw(&[0xff, 0]), "Flags": u64::MAX, "Session": ""})),
        record(KEY, json!({"Key": "lock", "Value": null, "Session": id(1)})),
        record(KEY, json!({"Key": "ephemeral", "Session": id(2)})),
        record(KEY, json!({"Key": "a", "Value": "other", "Namespace": "team"})),
        record(SESSION, json!({"ID": id(2), "Behavior": "delete"})),
    ]);
    let view = StateView::new(&state);
    let stored = view.kv("a").unwrap().value;
    assert_eq!((&stored.value[..], stored.flags, view.kv_count()), (&[0xff, 0][..], u64::MAX, 2));
    assert_eq!(lines(&report, Treatment::Changed)[0], "key (lock): the lock is released");
    assert_eq!(
        lines(&report, Treatment::Lost),
        ["key (team/a): keys have no namespaces in weft: export them from Consul, and import them below a prefix"]
    );
}

#[test]
fn only_nodes_without_an_agent_are_taken() {
    let service = json!({
        "ID": "db", "Service": "db", "Kind": "", "Proxy": {"Expose": {"Checks": false}}, "Meta": {"Hash": ""},
        "Weights": {"Passing": 3, "Warning": 0}, "Ports": [{"Name": "sql", "Port": 5432, "Default": true}],
    });
    let check = json!({"CheckID": "c", "ServiceID": "db", "Status": "passing", "Interval": "1s"});
    let records = [
        json!({"Node": "agent", "ID": id(1), "Service": service}),
        json!({"Node": "agent", "ID": id(1), "Datacenter": "east", "Check": {"CheckID": "serfHealth"}}),
        json!({"Node": "copy", "PeerName": "other"}),
        json!({"Node": "ext", "Address": "10.0.0.9", "Service": service, "Token": ""}),
        json!({"Node": "ext", "Address": "10.0.0.9", "Check": check}),
    ]
    .map(|fields| record(REGISTRATION, fields));
    let present = State::default();
    let keys = Keyring::default();
    let own = "dc1".into();
    let target = Target { datacenter: Some(&own), ..Target::unknown(&present, &keys, NOW) };
    let (state, report) = convert(&snapshot(&records), &target).unwrap();
    assert_eq!(lost(&report), ["datacenter name (east)"]);
    let view = StateView::new(&state);
    let db = view.service(&"ext".into(), &"db".into()).unwrap().value;
    assert_eq!((view.nodes().len(), view.checks().len()), (1, 1));
    assert_eq!((db.weights.warning, db.meta.len(), db.port, db.proxy.is_none()), (0, 1, 5432, true));
}

#[test]
fn entries_are_taken_in_any_order_with_the_zeros_that_are_set() {
    let splits = json!([{"Weight": 33.33, "Service": "a"}, {"Weight": 66.67, "Service": "b", "Namespace": "default"}]);
    let config = json!({"protocol": "http", "local_request_timeout_ms": 0});
    let defaults = json!({"Name": "global", "Protocol": "http", "Mode": "", "Config": config});
    let upstreams = json!({"Defaults": {"PassiveHealthCheck": {"EnforcingConsecutive5xx": 0}}});
    let (state, report) = converted(&[
        entry("service-splitter", json!({"Name": "web", "Splits": splits})),
        entry("proxy-defaults", raw(&pack(&defaults))),
        entry("service-defaults", json!({"Name": "db", "Protocol": "tcp", "MaxLater": 0, "UpstreamConfig": upstreams})),
        entry("service-splitter", json!({"Name": "db", "Splits": splits})),
        entry("mesh", json!({"Later": true})),
    ]);
    assert_eq!(lost(&report), ["mesh", "service-splitter (db)"]);
    assert!(stored(&state, Kind::Mesh, "mesh").contains(r#""ConsulDefaults":true"#));
    assert!(stored(&state, Kind::ServiceSplitter, "web").contains("33.33,"));
    assert!(stored(&state, Kind::ProxyDefaults, "global").contains(r#""local_request_timeout_ms":0"#));
    assert!(stored(&state, Kind::ServiceDefaults, "db").contains(r#""EnforcingConsecutive5xx":0"#));
}

#[test]
fn manual_virtual_ips_are_kept_or_reported_as_lost() {
    let assigned = |name: &str, addresses: &[&str]| {
        record(VIRTUAL_IP, json!({"Service": {"ServiceName": {"Name": name}}, "ManualIPs": addresses}))
    };
    let (state, report) = converted(&[
        assigned("web", &["10.0.0.1", "10.0.0.2"]),
        assigned("db", &["10.0.0.3", "db.test"]),
        assigned("absent", &["10.0.0.4"]),
        assigned("automatic", &[]),
        entry("service-resolver", json!({"Name": "web"})),
        entry("service-resolver", json!({"Name": "db"})),
    ]);

    let view = StateView::new(&state);
    let addresses = |name: &str| json!(view.chosen_ips(&name.into()));
    assert_eq!(addresses("web"), json!(["10.0.0.1", "10.0.0.2"]));
    assert_eq!(addresses("db"), json!([]));
    assert_eq!(
        lines(&report, Treatment::Lost),
        [
            "manual virtual IPs (db): ManualIPs: expected IP addresses",
            "manual virtual IPs (absent): the service is not in weft's mesh yet: assign the addresses again then",
        ]
    );
}

#[test]
fn intentions_keep_their_ids_peers_and_jwts() {
    let old = json!({
        "ID": id(1), "SourceNS": "default", "SourceName": "web", "DestinationNS": "default", "DestinationName": "old",
        "SourceType": "consul", "Action": "deny", "Meta": {"owner": "ops"}, "CreatedAt": time(0), "Hash": raw(&[0xff]),
    });
    let sources = json!([
        {"Name": "web", "Action": "allow", "LegacyID": id(2), "LegacyCreateTime": time(0)},
        {"Name": "web", "Peer": "other", "Action": "", "Permissions": [{"Action": "deny", "HTTP": {"PathExact": "/a"}}]},
    ]);
    let (state, report) = converted(&[
        record(INTENTION, old),
        entry(
            "service-intentions",
            json!({"Name": "new", "Sources": sources, "JWT": {"Providers": [{"Name": "idp"}]}}),
        ),
        entry("jwt-provider", json!({"Name": "idp", "JSONWebKeySet": {"Remote": {"URI": "https://idp.test/keys"}}})),
    ]);
    assert_eq!(lines(&report, Treatment::Lost), [""; 0]);
    for (name, parts) in [("old", [&id(1), "deny", "ops"]), ("new", [&id(2), "other", "idp"])] {
        let entry = stored(&state, Kind::ServiceIntentions, name);
        assert!(parts.iter().all(|part| entry.contains(part)) && entry.contains(&NOW.0.to_string()), "{entry}");
    }
}

#[test]
fn lost_intentions_deny_all_callers() {
    for fields in [
        json!({"Name": "db", "Sources": [{"Name": "web", "Action": "allow", "SamenessGroup": "group"}]}),
        json!({"Name": "db", "Sources": [{"Name": "web", "Action": "allow", "OnlyAtNight": true}]}),
        json!({"Name": "db", "Sources": [{"Name": "web", "Action": "allow"}], "JWT": {"Providers": [{"Name": "lost"}]}}),
    ] {
        let (state, report) = converted(&[entry("service-intentions", fields)]);
        assert_eq!(lost(&report), ["service-intentions (db)"]);
        let entry = stored(&state, Kind::ServiceIntentions, "db");
        assert!(entry.contains(r#""Name":"*","Action":"deny""#) && !entry.contains("allow"), "{entry}");
    }
}

#[test]
fn a_cluster_that_allows_by_default_needs_to_be_told_the_policy_of_consul() {
    use DefaultPolicy::{Allow, Deny};
    let present = State::default();
    let keys = Keyring::default();
    for (name, own, stated_policy, losses) in
        [("db", Allow, None, 1), ("db", Deny, None, 0), ("db", Allow, Some(Deny), 0), ("*", Allow, None, 0)]
    {
        let records =
            [entry("service-intentions", json!({"Name": name, "Sources": [{"Name": "*", "Action": "deny"}]}))];
        let target = Target { default_policy: Some(own), stated_policy, ..Target::unknown(&present, &keys, NOW) };
        let (state, report) = convert(&snapshot(&records), &target).unwrap();
        assert_eq!((lost(&report).len(), StateView::new(&state).default_policy()), (losses, stated_policy));
    }
}

#[test]
fn tokens_keep_their_rights_and_nobody_can_bootstrap_again() {
    let links = json!([{"ID": id(1)}, {"ID": id(9), "Name": "deleted"}]);
    let (state, report) = converted(&[
        record(TOKEN, json!({"AccessorID": Token::ANONYMOUS, "SecretID": "anonymous", "Policies": links})),
        record(TOKEN, json!({"SecretID": "secret-1", "Type": "client", "Rules": r#"key "a" { policy = "deny" }"#})),
        record(TOKEN, json!({"AccessorID": id(2), "SecretID": "secret-2", "Type": "management"})),
        record(TOKEN, json!({"AccessorID": id(3), "SecretID": "secret-3", "ExpirationTime": time(-1)})),
        record(TOKEN, json!({"AccessorID": id(4), "SecretID": "secret-4", "ExpirationTime": time(6_000_000)})),
        record(POLICY, json!({"ID": id(1), "Name": "read", "Rules": r#"operator = "read""#, "Syntax": 0})),
    ]);
    let view = StateView::new(&state);
    let token = |secret: &str| view.token_by_secret(&secret_hash(&secret.into())).unwrap().value;
    assert_eq!(token("anonymous").policies, [Link::to(id(1).parse().unwrap())]);
    assert!(view.policy(token("secret-1").policies[0].id).unwrap().value.rules.starts_with(r#"key_prefix "a""#));
    assert_eq!(token("secret-2").policies, [Link::to(Policy::MANAGEMENT)]);
    assert_eq!(token("secret-4").expires, Some(Timestamp(NOW.0 + 6_000_000_000_000_000)));
    assert_eq!((view.tokens().len(), report.count(Treatment::Changed), lost(&report).len()), (4, 3, 0));
    assert!(!format!("{report:?}").contains("secret-"));
    let bootstrap = Command::Acl(Box::new(AclOp::Bootstrap { token: Box::default(), reset: 0 }));
    assert!(state.after(bootstrap.clone(), NOW).reply.is_err());

    // A snapshot without ACLs leaves the management token of the cluster.
    let (next, _) = convert(&snapshot(&[]), &Target::unknown(&state, &Keyring::default(), NOW)).unwrap();
    assert!(StateView::new(&next).token_by_secret(&secret_hash(&"secret-2".into())).is_some());
    assert!(next.after(bootstrap, NOW).reply.is_err());
}

#[test]
fn whatever_needs_a_lost_policy_is_lost() {
    let rule = json!({"ID": id(4), "AuthMethod": "m", "BindType": "role", "BindName": "r${value.team}"});
    let (state, report) = converted(&[
        record(POLICY, json!({"ID": id(1), "Name": "p", "Rules": r#"later "a" { policy = "deny" }"#})),
        record(ROLE, json!({"ID": id(2), "Name": "r1", "Policies": [{"ID": id(1)}]})),
        record(TOKEN, json!({"AccessorID": id(3), "SecretID": "s", "Roles": [{"ID": id(2)}]})),
        record(BINDING_RULE, rule),
        record(AUTH_METHOD, json!({"Name": "m", "Type": "jwt"})),
        record(AUTH_METHOD, json!({"Name": "other", "Type": "jwt"})),
    ]);
    let view = StateView::new(&state);
    assert_eq!((lost(&report).len(), view.tokens().len(), view.auth_methods().len()), (5, 1, 1), "{report:?}");
}

#[test]
fn instances_entries_and_intentions_keep_their_namespaces() {
    let instance = |own: &str, partition: &str| {
        let tenancy = json!({"Namespace": own, "Partition": partition});
        let mut service = tenancy.clone();
        let mut check = tenancy;
        (service["ID"], service["Service"]) = ("db".into(), "db".into());
        (check["CheckID"], check["ServiceID"]) = ("c".into(), "db".into());
        [("Service", service), ("Check", check)].map(|(field, value)| {
            record(REGISTRATION, json!({"Node": "ext", "Namespace": "default", "Partition": partition, field: value}))
        })
    };
    let sources = json!([
        {"Name": "web", "Namespace": "default", "Partition": "default", "Action": "allow"},
        {"Name": "api", "Namespace": "red", "Action": "allow"},
    ]);
    let query = json!({"ID": id(1), "Name": "q", "Service": {"Service": "db", "Namespace": "red"}});
    let mut records = [instance("default", "default"), instance("red", "default"), instance("blue", "other")].concat();
    records.extend([
        entry("service-intentions", json!({"Name": "db", "Namespace": "red", "Sources": sources})),
        entry("service-intentions", json!({"Name": "db", "Namespace": "blue", "Sources": sources, "Later": true})),
        entry("service-intentions", json!({"Name": "*", "Namespace": "*", "Sources": [{"Name": "*", "Action": "allow"}]})),
        entry("service-resolver", json!({"Name": "db", "Namespace": "red", "Redirect": {"Namespace": "default"}})),
        record(INTENTION, json!({"SourceNS": "*", "SourceName": "*", "DestinationNS": "red", "DestinationName": "old", "Action": "deny"})),
        record(QUERY, query),
        // These two are as in a snapshot of Consul Enterprise 1.19.
        record(NAMESPACE, raw(b"\n\x07default\x12\x19Builtin Default Namespace0\n8\n")),
        record(PARTITION, raw(b"\n\x07default\x12\x19Builtin Default Partition \t(\t")),
    ]);
    let (state, report) = converted(&records);
    assert_eq!(lost(&report), ["check (ext/blue/c)", "service instance (ext/blue/db)", "service-intentions (blue/db)"]);
    let view = StateView::new(&state);
    for (name, check) in [("db", "c"), ("red/db", "red/c")] {
        assert_eq!(view.check(&"ext".into(), &check.into()).unwrap().value.service_name, name);
    }
    for (kind, name, part) in [
        (Kind::ServiceIntentions, "red/db", r#""Name":"web","Action":"allow""#),
        (Kind::ServiceIntentions, "red/db", r#""Name":"red/api","Action":"allow""#),
        (Kind::ServiceIntentions, "blue/db", r#""Name":"*/*","Action":"deny""#),
        (Kind::ServiceIntentions, "red/old", r#""Name":"*/*","Action":"deny""#),
        (Kind::ServiceIntentions, "*/*", r#""Name":"*","Action":"allow""#),
        (Kind::ServiceResolver, "red/db", r#""Service":"db""#),
    ] {
        assert!(stored(&state, kind, name).contains(part), "{}", stored(&state, kind, name));
    }
    assert!(state.uses_namespaces() && String::from_utf8_lossy(&state.encode()).contains("red/db"));
}

#[test]
fn acls_of_a_namespace_allow_nothing_outside_it() {
    let all = r#"acl = "write" key_prefix "" { policy = "write" } node_prefix "" { policy = "write" }
        service_prefix "" { policy = "write" } identity_prefix "" { policy = "write" }"#;
    let closed = r#"partition "default" { namespace_prefix "" { acl = "write" service "vault" { policy = "deny" } } }"#;
    let message =
        |number: u8, content: &[u8]| [&[(number << 3) | 2, u8::try_from(content.len()).unwrap()], content].concat();
    let defaults = message(3, &message(1, &message(1, id(2).as_bytes())));
    let token = |number, mut fields: Value| {
        (fields["AccessorID"], fields["SecretID"], fields["Namespace"]) =
            (id(number).into(), id(number).into(), "red".into());
        record(TOKEN, fields)
    };
    let rule = |number, own: &str, method: &str, kind: &str| {
        let fields = json!({"ID": id(number), "Namespace": own, "AuthMethod": method, "BindType": kind, "BindName": "${value.name}"});
        record(BINDING_RULE, fields)
    };
    let (state, report) = converted(&[
        record(NAMESPACE, raw(&[message(1, b"red"), defaults].concat())),
        record(POLICY, json!({"ID": id(1), "Name": "p", "Namespace": "red", "Rules": all})),
        record(POLICY, json!({"ID": id(2), "Name": "p", "Namespace": "default", "Rules": closed})),
        record(
            ROLE,
            json!({"ID": id(3), "Name": "r", "Namespace": "red", "ServiceIdentities": [{"ServiceName": "web"}]}),
        ),
        token(4, json!({"Policies": [{"ID": id(1)}], "Roles": [{"ID": id(3)}]})),
        token(5, json!({"Policies": [{"ID": Policy::MANAGEMENT}]})),
        token(6, json!({"TemplatedPolicies": [{"TemplateName": "builtin/nomad-server"}]})),
        record(AUTH_METHOD, json!({"Name": "m", "Namespace": "red", "Type": "jwt"})),
        rule(7, "red", "m", "service"),
        // A login could name the role of the namespace.
        record(AUTH_METHOD, json!({"Name": "m", "Namespace": "default", "Type": "jwt"})),
        rule(8, "default", "m", "role"),
        // A login could name no role, and would get the default policy.
        record(AUTH_METHOD, json!({"Name": "n", "Namespace": "red", "Type": "jwt"})),
        rule(9, "red", "n", "role"),
    ]);
    let tokens = [5, 6].map(|number| format!("ACL token ({})", id(number)));
    let [eight, nine] = [8, 9].map(|number| format!("ACL binding rule ({})", id(number)));
    let others = ["ACL auth method (m)".to_owned(), "ACL auth method (red/n)".to_owned(), eight, nine];
    let mut found = lost(&report);
    found.sort();
    assert_eq!(found, [&others[..], &tokens].concat());

    let view = StateView::new(&state);
    let token = view.token(id(4).parse().unwrap()).unwrap().value;
    let mut rules = Rules::default();
    assert_eq!(view.role(token.roles[0].id).unwrap().value.identities.services[0].service, "red/web");
    let policies = Vec::from_iter(token.policies.iter().map(|link| view.policy(link.id).unwrap().value));
    assert_eq!([&policies[0].name, &policies[1].name], ["red_p", "p"]);
    policies.iter().for_each(|policy| rules.merge(&Rules::parse(&policy.rules).unwrap()));
    let authorizer = Authorizer::new(rules, Fallback::Deny);
    let may = |resource, name: &str, wanted| authorizer.allows(&Permission::Named(resource, name.into(), wanted));
    assert!(
        may(NamedResource::Service, "red/db", AccessLevel::Write) && may(NamedResource::Node, "n", AccessLevel::Read)
    );
    for name in ["db", "blue/db", "blue/vault"] {
        assert!(!may(NamedResource::Service, name, AccessLevel::Read), "{name}");
    }
    assert!(!may(NamedResource::Key, "a", AccessLevel::Read) && !may(NamedResource::Node, "n", AccessLevel::Write));
    assert!(!authorizer.allows(&Permission::Global(GlobalResource::Acl, AccessLevel::Read)));
    let mut bound = Vec::from_iter(view.binding_rules().iter().map(|rule| rule.value.bind_name.clone()));
    bound.sort();
    assert_eq!(bound, ["p", "red/${value.name}"]);
}

#[test]
fn the_ca_keeps_its_roots_and_all_secrets_are_sealed() {
    let (ca, mut records) = rotated_ca("consul");
    records.push(record(TOKEN, json!({"AccessorID": id(2), "SecretID": "secret-1"})));
    records.push(record(QUERY, json!({"ID": id(3), "Name": "q", "Token": "secret-2", "Service": {"Service": "db"}})));
    let present = State::default();
    let keys = Keyring::read("pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=").unwrap();
    let target = Target { reveals_secrets: true, ..Target::unknown(&present, &keys, NOW) };
    let (state, report) = convert(&snapshot(&records), &target).unwrap();
    assert_eq!(lines(&report, Treatment::Lost), [""; 0]);
    let view = StateView::new(&state);
    assert_eq!(*seal::state::open(&keys, &view.ca().unwrap().value), ca);
    let token = view.token(id(2).parse().unwrap()).unwrap().value;
    assert_eq!(keys.open_field(Field::TokenSecret(&id(2)), &token.sealed_secret).unwrap().reveal(), "secret-1");
    let encoded = String::from_utf8_lossy(&state.encode()).into_owned();
    assert!(!encoded.contains("secret-") && !encoded.contains("EC PRIVATE KEY"));
    assert!(convert(&snapshot(&records), &Target::unknown(&state, &Keyring::default(), NOW)).is_err());

    let (next, report) = convert(&snapshot(&rotated_ca("aws-pca").1), &Target::unknown(&state, &keys, NOW)).unwrap();
    assert_eq!(lost(&report), ["certificate authority (aws-pca)"]);
    assert_eq!(StateView::new(&next).ca().unwrap().value, view.ca().unwrap().value);
}

#[test]
fn unknown_records_are_losses() {
    let peering = raw(&[b"\n$", id(1).as_bytes(), b"\x12\x04east"].concat());
    let (_, report) = converted(&[record(16, json!({})), record(35, peering), record(63, json!([1]))]);
    assert_eq!(lost(&report), ["cluster peering (east)", "record of type 63"]);
}

#[test]
fn damaged_states_give_errors() {
    for (value, reason) in [
        (vec![0x91; 10_000], "nested deeper than 48 levels"),
        (vec![0xdd, 0xff, 0xff, 0xff, 0xff], "incomplete"),
        (vec![0xdb, 0xff, 0xff, 0xff, 0xff], "incomplete"),
        (vec![0xdb; 17 << 20], "larger than 16777216 bytes"),
        (vec![0xc1], "not Consul's MessagePack"),
    ] {
        let error = inspect(&snapshot(&[vec![KEY], value])).unwrap_err().to_string();
        assert!(error.starts_with("cannot read the record of type 2 at byte") && error.contains(reason), "{error}");
    }
    // No type of record panics on a value of another shape.
    for value in [json!(null), json!("text"), json!({}), json!({"CreateTime": 1, "Service": [], "ID": {}})] {
        (0..45).for_each(|kind| drop(inspect(&snapshot(&[record(kind, value.clone())]))));
    }
}

fn rotated_ca(provider: &str) -> (CaState, Vec<Vec<u8>>) {
    let domain = TrustDomain::of_cluster(&id(1)).unwrap();
    let config = config::default_config();
    let first = rotation::bootstrap(&domain, &config, &PlanInputs::new(NOW), &mut CaKey::generate).unwrap();
    let ca =
        rotation::rotate(&first, rotation::Activation::AtOnce, &PlanInputs::new(NOW), &mut CaKey::generate).unwrap();
    let mut records =
        vec![record(CA_CONFIG, json!({"ClusterID": id(1), "Provider": provider, "Config": config.config}))];
    for root in &ca.roots {
        let fields = json!({
            "Name": root.name, "RootCert": root.root_cert.trim(), "IntermediateCerts": root.intermediate_certs,
            "Active": root.active, "ExternalTrustDomain": id(1), "PrivateKeyType": "ec",
        });
        records.push(record(CA_ROOT, fields));
        records.push(record(CA_KEY, json!({"RootCert": root.root_cert, "PrivateKey": root.signing_key})));
    }
    (ca, records)
}

fn converted(records: &[Vec<u8>]) -> (State, Report) {
    convert(&snapshot(records), &Target::unknown(&State::default(), &Keyring::default(), NOW)).unwrap()
}

fn stored(state: &State, kind: Kind, name: &str) -> String {
    serde_json::to_string(&*StateView::new(state).config_entry(kind, name).unwrap().value).unwrap()
}

fn lines(report: &Report, treatment: Treatment) -> Vec<String> {
    report.with(treatment).map(ToString::to_string).collect()
}

/// The losses without their reasons.
fn lost(report: &Report) -> Vec<String> {
    lines(report, Treatment::Lost).iter().map(|line| line.split(':').next().unwrap().to_owned()).collect()
}

fn id(number: u128) -> String {
    Uuid::from_u128(number << 64).to_string()
}

fn time(seconds_from_now: i64) -> Value {
    let seconds = 62_135_596_800 + NOW.0 / 1_000_000_000 + seconds_from_now;
    raw(&[&[1][..], &seconds.to_be_bytes(), &[0, 0, 0, 0, 0xff, 0xff]].concat())
}

fn snapshot(records: &[Vec<u8>]) -> Vec<u8> {
    [pack(&json!({"LastIndex": 9})), records.concat()].concat()
}

fn entry(kind: &str, fields: Value) -> Vec<u8> {
    record(CONFIG_ENTRY, raw(&[pack(&kind.into()), pack(&Value::from_iter([("Entry", fields)]))].concat()))
}

#[allow(clippy::needless_pass_by_value)]
fn record(kind: u8, fields: Value) -> Vec<u8> {
    [vec![kind], pack(&fields)].concat()
}

/// Bytes, which [`pack`] writes as a string, like Consul.
fn raw(bytes: &[u8]) -> Value {
    json!({"raw": bytes})
}

fn pack(value: &Value) -> Vec<u8> {
    let (marker, parts): (u8, Vec<Vec<u8>>) = if let Some(bytes) = value["raw"].as_array() {
        (0xda, bytes.iter().map(|byte| vec![u8::try_from(byte.as_u64().unwrap()).unwrap()]).collect())
    } else if let Some(fields) = value.as_object() {
        (0xde, fields.iter().map(|(key, value)| [pack(&key.as_str().into()), pack(value)].concat()).collect())
    } else if let Some(items) = value.as_array() {
        (0xdc, items.iter().map(pack).collect())
    } else if value.is_f64() {
        return rmp_serde::to_vec(&(value.as_f64().unwrap() as f32)).unwrap();
    } else {
        return rmp_serde::to_vec(value).unwrap();
    };
    [vec![marker], u16::try_from(parts.len()).unwrap().to_be_bytes().to_vec(), parts.concat()].concat()
}
