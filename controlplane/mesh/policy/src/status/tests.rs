#![allow(clippy::unwrap_used)]

use std::time::Duration;

use weft_model::Timestamp;
use weft_model::acl::{NamedResource, Permission};

use super::SubjectKind::{Agent, Call, Instance, Proxy, Service};
use super::*;

const ALL: Reader<'static> = Reader { allows: None, selects: &|_| true, focus: None, lists_holding: false };

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus(Duration::from_secs(1_000_000 + seconds))
}

/// A memory that has seen a healthy cluster.
fn warm() -> Memory {
    let mut memory = Memory::default();
    memory.conclude(Sheet::default(), 1, &[], at(0));
    memory
}

fn report(memory: &mut Memory, seconds: u64, fill: impl FnOnce(&mut Sheet)) -> StatusReport {
    let mut sheet = Sheet::default();
    fill(&mut sheet);
    memory.conclude(sheet, 1, &[], at(seconds)).report(&"dc1".into(), &ALL)
}

fn failing(sheet: &mut Sheet, subject: Subject, code: Code, grade: Grade) -> &mut SubjectRow {
    let evidence = format!("{} of {subject}", code.name());
    let row = sheet.add(subject);
    row.judge(code, grade, evidence);
    row.waive_others();
    row
}

fn service(name: &str) -> Subject {
    Subject::new(Service, name).of(&name.into())
}

fn proxy(service: &str) -> Subject {
    Subject::new(Proxy, format!("{service}-proxy")).of(&service.into()).on(&"m1".into())
}

fn causes(report: &StatusReport) -> Vec<&str> {
    report.causes().map(|cause| cause.evidence.as_str()).collect()
}

#[test]
fn the_table_is_in_the_order_of_its_codes_and_fits_the_bits() {
    assert!(CONDITIONS.len() <= 64);
    for definition in CONDITIONS {
        assert_eq!(definition.code.definition().name, definition.name);
        assert_eq!(Code::parse(definition.name), Some(definition.code));
    }
}

#[test]
fn a_condition_without_evidence_is_never_green_for_long() {
    let unjudged = |sheet: &mut Sheet| _ = sheet.add(proxy("web"));
    assert_eq!(report(&mut Memory::default(), 0, unjudged).verdict, Verdict::Unknown);

    let mut memory = warm();
    assert_eq!(report(&mut memory, 1, unjudged).verdict, Verdict::Healthy);
    assert_eq!(report(&mut memory, 16, unjudged).verdict, Verdict::Unknown);
}

#[test]
fn the_evidence_of_a_fault_outlasts_a_gap_and_then_expires() {
    let mut memory = warm();
    report(&mut memory, 1, |sheet| _ = failing(sheet, proxy("web"), Code::ProxyAccepts, Grade::Fault));

    let silent = |sheet: &mut Sheet| {
        let row = sheet.add(proxy("web"));
        [Code::ProxyCertificate, Code::ProxyConnected, Code::ProxySynced].into_iter().for_each(|code| row.holds(code));
    };
    assert_eq!(report(&mut memory, 10, silent).verdict, Verdict::Failing);
    let expired = report(&mut memory, 17, silent);
    assert_eq!(
        (expired.verdict, expired.conditions[0].since.clone()),
        (Verdict::Unknown, Some(weft_model::rfc3339(at(1))))
    );
}

#[test]
fn a_new_fault_settles_unless_it_fails_calls_or_the_server_has_just_started() {
    let away = |sheet: &mut Sheet| _ = failing(sheet, proxy("web"), Code::ProxyConnected, Grade::Fault);
    assert!(!report(&mut Memory::default(), 0, away).healthy);

    let mut memory = warm();
    assert_eq!([1, 15, 16].map(|seconds| report(&mut memory, seconds, away).healthy), [true, true, false]);

    let harmful = report(&mut warm(), 1, |sheet| {
        away(sheet);
        failing(sheet, service("web"), Code::CallsSucceed, Grade::Fault);
    });
    assert_eq!(causes(&harmful), ["proxy-connected of web-proxy on m1"]);
    assert!(!harmful.conditions[0].settling);
}

#[test]
fn a_failed_check_is_named_while_it_settles() {
    let instance = Subject::new(Instance, "api-2").of(&"api".into()).on(&"m2".into()).behind("dc2");
    let report = report(&mut warm(), 1, |sheet| _ = failing(sheet, instance, Code::ChecksPassing, Grade::Note));
    assert_eq!(report.verdict, Verdict::Healthy);

    let line = report.parts.iter().find(|part| part.name == "Instances").unwrap();
    assert_eq!(line.state, PartState::Well);
    assert!(line.summary.starts_with("settling: checks-passing of api-2"), "{}", line.summary);
}

#[test]
fn a_proxy_that_keeps_crashing_counts_and_a_long_deployment_does_not() {
    let mut memory = warm();
    let crashes = [1, 11, 21].map(|seconds| {
        let down =
            report(&mut memory, seconds, |sheet| _ = failing(sheet, proxy("web"), Code::ProxyConnected, Grade::Fault));
        report(&mut memory, seconds + 5, |_| {});
        down.healthy
    });
    assert_eq!(crashes, [true, true, false]);

    let mut memory = warm();
    for number in 0..10 {
        let deploying = report(&mut memory, 1 + number * 10, |sheet| {
            failing(sheet, service("web"), Code::ServiceAvailable, Grade::Note);
            failing(
                sheet,
                Subject::new(Instance, format!("web-{number}")).of(&"web".into()),
                Code::ChecksPassing,
                Grade::Note,
            );
        });
        assert_eq!(deploying.verdict, Verdict::Healthy);
    }
}

#[test]
fn a_lost_machine_is_one_cause() {
    let report = report(&mut Memory::default(), 0, |sheet| {
        for name in ["a", "b", "c"] {
            failing(sheet, service(name), Code::ServiceAvailable, Grade::Fault);
            failing(sheet, proxy(name), Code::ProxyConnected, Grade::Fault);
            failing(
                sheet,
                Subject::new(Instance, name).of(&name.into()).on(&"m1".into()),
                Code::ChecksPassing,
                Grade::Note,
            );
        }
        failing(sheet, Subject::new(Agent, "m1").on(&"m1".into()), Code::AgentConnected, Grade::Fault);
    });
    assert_eq!(causes(&report), ["agent-connected of m1"]);
    assert_eq!(report.conditions[0].explains, 9);
}

#[test]
fn the_deepest_service_of_a_chain_is_the_cause_and_a_circle_has_one() {
    let chain = |callees: [&[&str]; 3]| {
        report(&mut Memory::default(), 0, |sheet| {
            for (name, callees) in ["front", "search", "rate"].into_iter().zip(callees) {
                let row = failing(sheet, service(name), Code::CallsSucceed, Grade::Fault);
                row.failing_callees = callees.iter().map(|callee| (*callee).into()).collect();
            }
        })
    };

    let line = chain([&["search"], &["rate"], &[]]);
    assert_eq!(causes(&line), ["calls-succeed of rate"]);
    assert_eq!(line.conditions[0].failing_services, ["front", "rate", "search"]);
    assert_eq!(causes(&chain([&["search"], &["rate"], &["front"]])).len(), 1);
}

#[test]
fn a_fault_names_the_change_before_it_only_to_its_readers() {
    let need = Permission::Intention("db".to_owned(), weft_model::acl::AccessLevel::Read);
    let change = |revision, service: &str| RecentChange {
        is_restore: false,
        revision,
        at: at(8),
        object: format!("service-intentions/{service}"),
        services: vec![service.into()],
        is_access_rule: true,
        need: Some(need.clone()),
    };
    let mut sheet = Sheet::default();
    let call = Subject::new(Call, "web → db").of(&"db".into()).called_by(&"web".into());
    failing(&mut sheet, call, Code::CallsAllowed, Grade::Note);
    failing(&mut sheet, service("secret"), Code::CallsSucceed, Grade::Fault);
    let snapshot = warm().conclude(sheet, 9, &[change(9, "other"), change(7, "db")], at(10));

    let all = snapshot.report(&"dc1".into(), &ALL);
    assert_eq!(all.conditions[1].preceded_by.as_deref(), Some("revision 7 changed service-intentions/db 2s earlier"));

    let reads_web =
        |need: &Permission| matches!(need, Permission::Named(NamedResource::Service, name, _) if name == "web");
    let own = snapshot.report(&"dc1".into(), &Reader { allows: Some(&reads_web), ..ALL });
    assert_eq!(causes(&own), ["calls-allowed of web → db"]);
    assert_eq!((own.complete, &own.conditions[0].preceded_by), (false, &None));
    assert!(!format!("{own:?}").contains("secret"));
}

#[test]
fn an_intention_is_not_blamed_for_a_lost_proxy() {
    let object = "service-intentions/db".to_owned();
    let change = RecentChange {
        is_restore: false,
        revision: 7,
        at: at(8),
        object,
        services: vec!["db".into()],
        is_access_rule: true,
        need: None,
    };
    let mut sheet = Sheet::default();
    failing(&mut sheet, proxy("db"), Code::ProxyConnected, Grade::Fault);

    let report = warm().conclude(sheet, 9, &[change], at(10)).report(&"dc1".into(), &ALL);
    assert_eq!(report.conditions[0].preceded_by, None);
}

#[test]
fn a_refusal_explains_failing_calls_only_if_its_caller_has_errors() {
    for (causes_errors, first) in [(true, "calls-allowed of reports → db"), (false, "calls-succeed of db")] {
        let report = report(&mut Memory::default(), 0, |sheet| {
            let call = Subject::new(Call, "reports → db").of(&"db".into()).called_by(&"reports".into());
            failing(sheet, call, Code::CallsAllowed, Grade::Note).causes_errors = causes_errors;
            failing(sheet, service("db"), Code::CallsSucceed, Grade::Fault);
        });
        assert_eq!(causes(&report)[0], first);
    }
}

#[test]
fn the_causes_about_a_service_may_belong_to_another() {
    let mut sheet = Sheet::default();
    failing(&mut sheet, service("web"), Code::CallsSucceed, Grade::Fault).failing_callees = vec!["db".into()];
    for name in ["other", "db"] {
        failing(&mut sheet, service(name), Code::CallsSucceed, Grade::Fault);
    }

    let causes = Memory::default().conclude(sheet, 1, &[], at(0)).causes_about(&["web".into()].into(), &ALL);
    assert_eq!(Vec::from_iter(causes.iter().map(|cause| cause.evidence.as_str())), ["calls-succeed of db"]);
}

#[test]
fn the_4xx_answers_of_a_service_explain_its_callers_errors_if_they_began_together() {
    let rejecting = |sheet: &mut Sheet| _ = failing(sheet, service("db"), Code::CallsAccepted, Grade::Note);
    let both = |sheet: &mut Sheet| {
        failing(sheet, service("api"), Code::CallsSucceed, Grade::Fault).callees.push("db".into());
        rejecting(sheet);
    };

    for (seconds, first) in [(10, "calls-accepted of db"), (60, "calls-succeed of api")] {
        let mut memory = warm();
        report(&mut memory, 1, rejecting);
        assert_eq!(causes(&report(&mut memory, seconds, both))[0], first);
    }
}
