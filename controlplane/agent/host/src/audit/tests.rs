//! Each request is a line, part of a summary, or counted as lost.

use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;
use weft_model::acl::Token;
use weft_model::{Timestamp, rfc3339};

use super::*;
use crate::access::{BearerName, TokenLabel};
use crate::forwarded::Origin;

fn log() -> AuditLog {
    AuditLog::new("dc1".into(), "n1".into())
}

fn lines(log: &AuditLog, after_seconds: u64) -> Vec<Value> {
    let mut bytes = Vec::new();
    log.take(Some(Instant::now() + Duration::from_secs(after_seconds)), &mut bytes);
    String::from_utf8(bytes).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn request(kind: Audit, result: AuditResult, address: u32) -> Record {
    let actor = Actor { address: Some(Ipv4Addr::from(address).into()), ..Actor::default() };
    Record { kind, result, actor, ..Record::default() }
}

#[test]
fn floods_are_summarized_and_their_counts_add_up() {
    const REQUESTS: u32 = 6100;
    for (kind, result, addresses, expected) in [
        (Audit::Write, AuditResult::Ok, 1, 6100),
        (Audit::Data, AuditResult::Ok, 1, 6000 + 1),
        (Audit::Heartbeat, AuditResult::Ok, 2, 2 + 2),
        (Audit::Write, AuditResult::Denied, 1, 20 + 1),
        (Audit::Login, AuditResult::Denied, REQUESTS, 1024 + 20 + 1),
    ] {
        let log = log();
        for number in 0..REQUESTS {
            log.record(&request(kind, result, number % addresses));
        }

        let lines = lines(&log, 3600);
        assert_eq!(lines.len(), expected, "{kind:?} {result:?}");
        assert_eq!(lines.iter().map(|line| line["count"].as_u64().unwrap_or(1)).sum::<u64>(), u64::from(REQUESTS));
    }
}

#[test]
fn a_flood_hides_neither_other_clients_nor_a_write_nor_the_next_minute() {
    let log = log();
    let failed = request(Audit::Write, AuditResult::Failed, 1);
    for _ in 0..100 {
        log.record(&failed);
    }
    log.record(&request(Audit::Write, AuditResult::Failed, 2));
    log.record(&Record { index: Some(7), ..failed.clone() });
    assert_eq!(lines(&log, 0).len(), 22);
    assert_eq!(lines(&log, 60)[0]["count"], 80);

    log.record(&failed);
    assert_eq!(lines(&log, 60).len(), 1);
}

#[test]
fn strangers_add_a_limited_number_of_bytes_whatever_they_send() {
    let anonymous = Some(BearerName::Token(Token::ANONYMOUS));
    let routes = Vec::from_iter((0..2000).map(|number| &*number.to_string().leak()));
    for (result, addresses, bytes_max) in
        [(AuditResult::Denied, 1, 140_000), (AuditResult::Ok, 1, 140_000), (AuditResult::Denied, 2000, 1_300_000)]
    {
        let log = log();
        for (number, route) in (0_u32..).zip(routes.iter().copied()) {
            let mut record = request(Audit::Write, result, number % addresses);
            record.actor.token = anonymous;
            log.record(&Record { route, note: "\u{1}".repeat(600), status: Some(200), ..record });
        }
        log.record(&Record { object: "other".into(), ..request(Audit::Read, AuditResult::Denied, 9999) });

        let flood = lines(&log, 60);
        assert!(flood.iter().map(|line| line.to_string().len()).sum::<usize>() < bytes_max);
        assert_eq!(flood.iter().map(|line| line["count"].as_u64().unwrap_or(1)).sum::<u64>(), 2001);
        assert_eq!(flood.iter().any(|line| line["object"] == "other"), addresses == 1);

        log.record(&request(Audit::Read, AuditResult::Denied, 0));
        assert_eq!(lines(&log, 60).len(), 1);
    }
}

#[test]
fn a_line_and_the_queue_are_bounded() {
    let log = log();
    let mut record = Record { object: "é\n".repeat(1000), ..Record::default() };
    record.add((0..1000).map(|_| Change::new("set", "key", &"k".repeat(1000))));
    for _ in 0..200 {
        log.record(&record);
    }

    let lines = lines(&log, 0);
    assert!(log.lost() > 0);
    assert_eq!(lines.len() as u64 + log.lost(), 200);
    assert_eq!(lines[0]["more_changes"], true);
    assert!(lines[0].to_string().len() < 72_000);
}

#[test]
fn a_line_is_what_serde_writes_for_any_text_and_time() {
    let accessor = Uuid::from_u128(0xabc << 100);
    for letter in ('\0'..='\u{80}').chain(['é', '\u{2028}']) {
        let text = format!("a{letter}");
        let actor = Actor {
            token: Some(BearerName::Token(accessor)),
            label: Some(Arc::new(TokenLabel { person: format!("p{text}"), description: format!("d{text}") })),
            address: "10.0.255.7".parse().ok(),
            origin: Some(Origin { datacenter: text.clone(), agent: text.clone(), address: "fd00::1".parse().ok() }),
        };
        let record = Record {
            kind: Audit::Data,
            result: AuditResult::Unchanged,
            actor,
            verb: "PUT",
            route: "",
            object: text.clone(),
            changes: vec![Change::new("set", "key", &text).with(&text), Change::new("delete", "node", "")].into(),
            status: Some(200),
            index: Some(u64::MAX),
            reason: format!("r{text}"),
            note: format!("n{text}"),
            count: Some(0),
            since: Some(Timestamp(5)),
        };

        let mut encoder = Encoder::new("dc1", &text);
        for time in [0, 1, 20_000_000, 999_999_999, 1_800_000_000_012_345_600, 10_000_000_000].map(Timestamp) {
            let expected = json!({
                "time": rfc3339(time), "datacenter": "dc1", "agent": text, "kind": "data",
                "person": format!("p{text}"), "accessor": accessor, "description": format!("d{text}"),
                "address": "10.0.255.7", "origin": {"datacenter": text, "agent": text, "address": "fd00::1"},
                "verb": "PUT", "object": text,
                "changes": [
                    {"action": "set", "type": "key", "name": text, "detail": text},
                    {"action": "delete", "type": "node", "name": ""},
                ],
                "result": "unchanged", "status": 200, "index": u64::MAX, "reason": record.reason, "note": record.note,
                "count": 0, "since": rfc3339(Timestamp(5)),
            });
            let mut line = Vec::new();
            encoder.encode(&record, time, &mut line);
            assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
        }
    }
}
