//! The reports of proxies name sick instances, and only lost calls make them faults.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use weft_mesh::call::CallView;
use weft_mesh::endpoints::TERMINATING;
use weft_model::acl::{AccessLevel, Permission, permission};
use weft_model::catalog::{Node, Service, ServiceKind};
use weft_model::datacenter::{FederationOp, OtherDatacenter};
use weft_model::health::{Check, CheckStatus, Definition, NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};
use weft_model::registration::Registration;
use weft_model::replication::{Change, Feed, Listing, Origin, Replication, Row};
use weft_model::{Command, feature};
use weft_policy::observed::{CalledTarget, SickEndpoint, SymptomReport};
use weft_policy::verdicts::sick::{self, SickRow};
use weft_resilience::health::Symptom::{self, Failing, Hanging, Slow};
use weft_resilience::report::Remedy::{self, Ejected, FailedOver, NoAlternative, Probing};
use weft_state::{Instance, State, StateView};

use crate::large_mesh::{after, entry, mesh, sidecars};

/// The port of `api-1`.
const SECOND: Option<u16> = Some(20_001);

#[test]
fn each_instance_has_one_row_for_all_callers() {
    let reports = [
        report("web-2", endpoint(SECOND, Hanging, Ejected, 3)),
        report("web-3", endpoint(SECOND, Slow, Probing, 4)),
        report("web-3", endpoint(None, Slow, FailedOver, 0)),
        SymptomReport { node: "n1".into(), id: "api-0".into(), shed: 9, ..SymptomReport::default() },
    ];
    let wanted = [
        "api: api-0 on n1 is overloaded; its sidecar sheds requests (9 in its last report)",
        "api: api-1 on n1 does not answer; ejected (seen by 2 callers for 2 s, 7 attempts lost)",
        "api: the whole service (api-0 on n1, api-1 on n1) is slow; calls fail over (seen by 1 caller for 2 s, 0 attempts lost)",
    ];
    assert_eq!(Vec::from_iter(rows(&reports, &|_| true).into_iter().map(|row| row.message)), wanted);
}

#[test]
fn shed_requests_are_not_also_listed_as_errors() {
    let reports = [
        report("web-2", endpoint(SECOND, Failing, Ejected, 3)),
        report("web-3", endpoint(None, Failing, NoAlternative, 6)),
        SymptomReport { node: "n1".into(), id: "api-1".into(), shed: 9, ..SymptomReport::default() },
    ];
    let found = rows(&reports, &|_| true);
    assert_eq!(found.len(), 1);
    assert!(found[0].message.starts_with("api: api-1 on n1 is overloaded"));
}

#[test]
fn only_lost_calls_make_a_fault() {
    let quiet = |seconds| SickEndpoint { quiet: Duration::from_secs(seconds), ..endpoint(SECOND, Failing, Probing, 5) };
    let cases = [
        (endpoint(SECOND, Failing, Ejected, 5), Some(true)),
        (endpoint(None, Hanging, NoAlternative, 5), Some(true)),
        (endpoint(None, Failing, FailedOver, 5), Some(true)),
        // Long polls.
        (endpoint(SECOND, Hanging, Ejected, 0), Some(false)),
        (endpoint(None, Hanging, NoAlternative, 0), None),
        (SickEndpoint { seconds: 600, ..endpoint(None, Hanging, Probing, 0) }, Some(false)),
        // One client whose requests always fail.
        (endpoint(None, Failing, NoAlternative, 50), Some(false)),
        // A caller that has become idle.
        (quiet(5), Some(true)),
        (quiet(20), Some(false)),
        (quiet(60), None),
    ];

    for (endpoint, wanted) in cases {
        let found = rows(&[report("web-2", endpoint.clone())], &|_| true);
        assert_eq!(found.first().map(|row| row.fault), wanted, "{endpoint:?}");
    }
}

#[test]
fn deregistered_instances_services_and_callers_have_no_row() {
    let target = CalledTarget { service: "gone".into(), ..CalledTarget::default() };
    let reports = [
        report("web-2", endpoint(Some(20_009), Failing, Ejected, 5)),
        report("web-3", SickEndpoint { target, ..endpoint(None, Hanging, FailedOver, 5) }),
        report("web-9", endpoint(SECOND, Failing, Ejected, 5)),
    ];
    assert!(rows(&reports, &|_| true).is_empty());
}

#[test]
fn lost_attempts_outlast_a_failed_check_but_not_maintenance() {
    let reports = [report("web-2", endpoint(SECOND, Failing, Ejected, 5))];
    let maintenance = format!("{SERVICE_MAINTENANCE_PREFIX}api-1");

    for (check, instance, wanted) in [("ready", "api-1", 1), (&maintenance, "api-1", 0), (NODE_MAINTENANCE, "", 0)] {
        let state = after(&registered(), [critical(check, instance)]);
        assert_eq!(rows_in(&state, &reports, &|_| true).len(), wanted, "{check}");
    }
}

#[test]
fn a_terminating_pod_is_listed_only_while_a_backend_calls_it() {
    let reports = [report("web-2", endpoint(SECOND, Failing, Ejected, 5))];
    let Command::Register(mut pods) = sidecars(vec![("api".to_owned(), "db".to_owned()); 2]) else { panic!() };
    pods.services[1].service.meta.insert(TERMINATING.to_owned(), "true".to_owned());
    pods.services[1].service.tags = vec!["canary".to_owned()];
    let with_successor = after(&registered(), [Command::Register(pods), critical("ready-1", "api-1")]);
    let alone = after(&with_successor, [critical("ready-0", "api-0")]);

    let all = json!({"Service": "api"});
    let canary = json!({"Service": "api", "Tags": ["canary"]});
    let standby = json!({"Service": "api", "Datacenter": "dc2", "Standby": true});
    let cases = [
        (&with_successor, json!([all]), false),
        (&with_successor, json!([canary]), true),
        (&with_successor, json!([all, canary]), false),
        (&alone, json!([all, {"Service": "web"}]), false),
        (&with_successor, json!([{"Service": "api", "IncludeUnhealthy": true}]), true),
        (&alone, json!([all]), true),
        (&alone, json!([all, standby]), false),
        (&alone, json!([{"Service": "api", "Tags": ["stable"]}]), false),
        (&alone, json!([]), false),
    ];

    for (state, backends, is_listed) in cases {
        let ports = json!([{"Port": 80, "Backends": backends}]);
        for (field, value) in [("Backends", &backends), ("Ports", &ports)] {
            let resolver = entry(json!({"Kind": "service-resolver", "Name": "front", field: value}));
            let found = rows_in(&after(state, [resolver]), &reports, &|_| true);

            let names_pod =
                |row: &SickRow| row.fault && row.message.starts_with("api: api-1 on n1 answers with errors");
            assert_eq!(found.iter().any(names_pod), is_listed, "{value}");
        }
    }
}

#[test]
fn a_sidecar_that_keeps_its_calls_is_listed_in_spite_of_maintenance() {
    let reports = [report("web-2", endpoint(SECOND, Failing, Ejected, 5))];
    let registration = |id: &str, port| {
        let Command::Register(mut registration) = sidecars([("api".to_owned(), "db".to_owned())]) else { panic!() };
        let service = &mut registration.services[0].service;
        service.id = id.into();
        service.port = port;
        service.proxy.as_mut().unwrap().destination_service_id = "app".into();
        registration
    };
    let named = |state: &State| {
        let rows = rows_in(state, &reports, &|_| true);
        Vec::from_iter(rows.iter().flat_map(|row| &row.instances).map(|name| name.id.to_string()))
    };

    // A successor has the address of an instance in maintenance.
    let maintenance = critical(&format!("{SERVICE_MAINTENANCE_PREFIX}api-1"), "api-1");
    let state = after(&registered(), [maintenance, Command::Register(registration("api-next", 20_001))]);
    assert_eq!(named(&state), ["app"]);

    // Only an alias check would pass the application's maintenance on to this sidecar.
    let mut application = registration("app", 80);
    application.services[0].service = Service { id: "app".into(), name: "api".into(), port: 80, ..Service::default() };
    let maintenance = critical(&format!("{SERVICE_MAINTENANCE_PREFIX}app"), "app");
    let state = after(&state, [Command::Register(application), maintenance]);
    assert_eq!(named(&state), ["app"]);
    assert!(named(&after(&state, [critical("alias", "api-next")])).is_empty());
}

#[test]
fn a_row_needs_the_service_and_its_names_need_the_node() {
    let reports = [report("web-2", endpoint(SECOND, Failing, Ejected, 5))];
    let of_api = permission::service("api", AccessLevel::Read);
    assert!(rows(&reports, &|need| *need != of_api).is_empty());

    let found = rows(&reports, &|need| *need == of_api);
    assert!(found[0].instances.is_empty());
    assert!(found[0].message.starts_with("api: an instance answers with errors"));
}

#[test]
fn the_newest_report_of_a_proxy_counts() {
    let aged = |seconds| vec![SymptomReport { age: Duration::from_secs(seconds), ..SymptomReport::default() }];
    let merged = SymptomReport::merge(vec![aged(5), aged(1), aged(3)]);
    assert_eq!(Vec::from_iter(merged.iter().map(|report| report.age.as_secs())), [1]);
}

#[test]
fn a_failed_check_is_a_note_except_during_maintenance() {
    let state = after(&registered(), [critical("ready", "api-1")]);
    assert_eq!(excluded(&state, &|_| true), ["api: api-1 on n1 fails a health check; it gets no calls"]);
    assert!(excluded(&after(&state, [critical(NODE_MAINTENANCE, "")]), &|_| true).is_empty());

    let of_api = permission::service("api", AccessLevel::Read);
    assert!(excluded(&state, &|need| *need == of_api).is_empty());
    assert!(excluded(&state, &|need| *need != of_api).is_empty());
}

#[test]
fn a_failed_check_in_another_datacenter_is_a_note_too() {
    let source = after(&registered(), [critical("ready", "api-1")]);
    let copy = |instance: &Instance| Change::Set(Row::Instance(Listing::Connect("api".into()), instance.exported()));
    let changes = StateView::new(&source).connect_instances(&"api".into()).iter().map(copy).collect();

    let dc2 =
        OtherDatacenter { name: "dc2".into(), cluster: "dc2".into(), primary: "dc1".into(), ..Default::default() };
    let feed = Feed::Instances(Origin::Datacenter("dc2".into()));
    let replication = Replication { feed, after: 0, source_index: Some(1), changes };
    let commands =
        [Command::Level(feature::LEVEL), FederationOp::Add(dc2).into(), FederationOp::Replicate(replication).into()];
    let state = after(&State::default(), commands);

    assert_eq!(excluded(&state, &|_| true), ["api in dc2: api-1 on n1 fails a health check; it gets no calls"]);

    let of_api = permission::service("api", AccessLevel::Read);
    assert!(excluded(&state, &|need| *need == of_api).is_empty());
    assert!(excluded(&state, &|need| *need != of_api).is_empty());
}

#[test]
fn a_gateway_in_maintenance_on_the_way_to_a_peer_is_not_listed() {
    let Command::Register(mut gateway) = sidecars([("gateway".to_owned(), "db".to_owned())]) else { panic!() };
    gateway.services[0].service = Service {
        kind: ServiceKind::MeshGateway,
        id: "gateway".into(),
        name: "gateway".into(),
        port: 8443,
        ..Service::default()
    };
    let with_gateway = after(&registered(), [Command::Register(gateway)]);

    let mut lost = endpoint(Some(8443), Hanging, Ejected, 5);
    lost.target.peer = "west".to_owned();
    let reports = [report("web-2", lost)];

    for (check, wanted) in [("ready".to_owned(), 1), (format!("{SERVICE_MAINTENANCE_PREFIX}gateway"), 0)] {
        let state = after(&with_gateway, [critical(&check, "gateway")]);
        assert_eq!(rows_in(&state, &reports, &|_| true).len(), wanted, "{check}");
    }
}

#[test]
fn an_instance_stays_listed_while_it_is_probed() {
    let probed = SickEndpoint { seconds: 1, ..endpoint(SECOND, Slow, Probing, 0) };
    assert_eq!(rows(&[report("web-2", probed)], &|_| true).len(), 1);
}

#[test]
fn the_notes_about_a_silent_agent_are_bounded_and_name_the_last_resort() {
    for (is_on, remedy) in [(true, "it gets calls as a last resort"), (false, "it gets no calls")] {
        let instances = sidecars(vec![("api".to_owned(), "db".to_owned()); 9]);
        let choice = entry(json!({"Kind": "service-defaults", "Name": "api", "LastResort": is_on}));
        let commands = [Command::Level(feature::LEVEL), instances, choice, critical(SERF_HEALTH, "")];

        let notes = excluded(&after(&State::default(), commands), &|_| true);
        assert_eq!(notes.len(), 5);
        assert_eq!(notes[0], format!("api: api-0 on n1 has a silent agent; {remedy}"));
    }
}

#[test]
fn a_denied_tcp_caller_makes_no_instance_sick() {
    let reports = [report("web-2", endpoint(SECOND, Failing, Ejected, 5))];
    for (action, wanted) in [("allow", 1), ("deny", 0)] {
        let sources = json!([{"Name": "web", "Action": action}]);
        let intention = entry(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}));
        assert_eq!(rows_in(&after(&registered(), [intention]), &reports, &|_| true).len(), wanted);
    }
}

fn rows(reports: &[SymptomReport], allows: &dyn Fn(&Permission) -> bool) -> Vec<SickRow> {
    rows_in(&registered(), reports, allows)
}

fn rows_in(state: &State, reports: &[SymptomReport], allows: &dyn Fn(&Permission) -> bool) -> Vec<SickRow> {
    let view = StateView::new(state);
    let calls = CallView::of(&mesh(), &view, None);
    sick::find(&calls, &"dc1".into(), reports, allows)
}

fn excluded(state: &State, allows: &dyn Fn(&Permission) -> bool) -> Vec<String> {
    let rows = sick::excluded(&StateView::new(state), &"dc1".into(), &|service| service.as_str() == "api", allows);
    assert!(rows.iter().all(|row| !row.fault));
    rows.into_iter().map(|row| row.message).collect()
}

fn critical(id: &str, instance: &str) -> Command {
    let node = Node { name: "n1".into(), ..Node::default() };
    let check = Check {
        node: "n1".into(),
        id: id.into(),
        name: id.into(),
        service_id: instance.into(),
        status: CheckStatus::Critical,
        notes: String::new(),
        output: String::new(),
        service_name: "".into(),
        service_tags: Vec::new(),
        kind: String::new(),
        definition: Definition::default(),
        definition_public: false,
    };
    Command::Register(Box::new(Registration {
        node,
        skip_node_update: true,
        checks: vec![check],
        ..Registration::default()
    }))
}

fn registered() -> State {
    let registration = sidecars(["api", "api", "web", "web"].map(|name| (name.to_owned(), "db".to_owned())));
    after(&State::default(), [Command::Level(feature::LEVEL), registration])
}

fn report(proxy: &str, endpoint: SickEndpoint) -> SymptomReport {
    SymptomReport { node: "n1".into(), id: proxy.into(), endpoints: vec![endpoint], ..SymptomReport::default() }
}

fn endpoint(port: Option<u16>, symptom: Symptom, remedy: Remedy, lost: u32) -> SickEndpoint {
    let target = CalledTarget { service: "api".into(), ..CalledTarget::default() };
    let address = port.map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
    SickEndpoint { target, address, symptom, remedy, seconds: 2, lost, quiet: Duration::ZERO }
}
