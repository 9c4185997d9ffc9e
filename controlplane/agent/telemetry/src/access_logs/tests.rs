#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_calls::ServersAsked;
use weft_model::Timestamp;
use weft_policy::observed::{
    Refusal, RefusalQuery, Refusals, RefusedPair, ReportingProxy, RequestLine, TapEvent, TapQuery, TappedRequest,
};
use weft_state::{State, Store};
use weft_xds::ledger::Ledger;

use super::refusals::{ALL_RECENT_MAX, PAIRS_MAX, RECENT_MAX, RefusalTable};
use super::tap_session::Session;
use super::taps::{Polled, Taps};

fn at(seconds: u64) -> Timestamp {
    Timestamp(0).plus(Duration::from_secs(1_000_000 + seconds))
}

fn proxy() -> ReportingProxy {
    ReportingProxy { node: "n1".into(), id: "proxy".to_owned() }
}

fn refuse(table: &mut RefusalTable, from: &str, to: &str, seconds: u64) -> Option<u64> {
    let pair = RefusedPair { to: to.into(), from: Some(from.into()), peer: None, rule: "default".to_owned() };
    let refusal = Refusal {
        time: at(seconds),
        pair,
        revision: Some(seconds),
        address: String::new(),
        proxy: proxy(),
        request: None,
    };
    table.add(refusal, at(seconds))
}

fn last(seconds: u64, to: Option<&str>) -> RefusalQuery {
    RefusalQuery { window: Duration::from_secs(seconds), to: to.map(Into::into), ..RefusalQuery::default() }
}

#[test]
fn refusals_are_counted_by_window_and_logged_once_a_minute() {
    let mut table = RefusalTable::new(Arc::default());
    let logged: Vec<_> = (0..130).filter_map(|second| refuse(&mut table, "web", "api", second)).collect();
    assert_eq!(logged, [1, 60, 60]);
    let count = |window, now| table.select(&last(window, None), at(now)).pairs.first().map(|pair| pair.count);
    assert_eq!((count(3600, 130), count(30, 130), count(3600, 3800)), (Some(130), Some(30), None));

    let mut other = RefusalTable::new(Arc::default());
    refuse(&mut other, "web", "api", 140);
    let all = Refusals::merge([&other, &table].map(|table| table.select(&last(3600, None), at(150))).into());
    assert_eq!(all.pairs.iter().map(|pair| (pair.count, pair.revision)).collect::<Vec<_>>(), [(131, Some(140))]);
    assert_eq!((all.recent.len(), all.recent[0].time), (131, at(140)));
}

#[test]
fn floods_of_refusals_are_bounded_and_do_not_displace_those_of_other_services() {
    let mut table = RefusalTable::new(Arc::default());
    refuse(&mut table, "web", "quiet", 0);
    for caller in 0..1200 {
        refuse(&mut table, &format!("caller-{caller}"), "api", 1);
    }
    let api = table.select(&last(3600, Some("api")), at(2));
    assert_eq!((api.pairs.len(), api.omitted, api.recent.len()), (PAIRS_MAX, 1200 - PAIRS_MAX as u64, RECENT_MAX));

    let names: Vec<String> = (0..25).map(|service| format!("service-{service}")).collect();
    for name in names.iter().flat_map(|name| std::iter::repeat_n(name, RECENT_MAX)) {
        refuse(&mut table, "web", name, 2);
    }
    let kept = |name: &str| table.select(&last(3600, Some(name)), at(3)).recent.len();
    assert_eq!(kept("quiet"), 1);
    let of_one_token = RefusalQuery { readable: Some(["quiet".into()].into()), ..last(3600, None) };
    assert_eq!(table.select(&of_one_token, at(3)).recent.len(), 1);
    assert_eq!(names.iter().map(|name| kept(name)).sum::<usize>() + kept("api") + 1, ALL_RECENT_MAX);

    // After an hour there is room for pairs again.
    assert_eq!(refuse(&mut table, "caller-1199", "api", 3700), Some(1));
}

#[test]
fn the_series_of_old_refusals_end_and_make_room() {
    let metrics = Arc::new(weft_metrics::Metrics::default());
    let series = |label: &str| metrics.prometheus(&Default::default(), Vec::new()).matches(label).count();
    let mut table = RefusalTable::new(Arc::clone(&metrics));
    for caller in 0..1200 {
        refuse(&mut table, &format!("job-{caller}"), "api", 0);
    }
    assert_eq!(series("source="), 1001);

    refuse(&mut table, "web", "api", 3700);
    table.expire(at(86_400));
    assert_eq!((series("source="), series("source=\"web\"")), (1, 1));

    table.expire(at(3 * 86_400));
    assert_eq!(series("source="), 0);
}

fn query() -> TapQuery {
    let service = "api".into();
    let path_prefix = "/orders".to_owned();
    TapQuery { service, from: None, to: None, method: None, path_prefix, statuses: Some(500..=599), rate_max: 10 }
}

fn tapped(path: &str, status: u16) -> TappedRequest {
    TappedRequest {
        time: at(0),
        from: Some("web".into()),
        peer: None,
        to: Some("api".into()),
        proxy: proxy(),
        is_inbound: true,
        request: RequestLine { method: "GET".to_owned(), path: path.to_owned() },
        status: Some(status),
        duration: None,
        details: String::new(),
        rule: None,
        revision: None,
    }
}

#[tokio::test(start_paused = true)]
async fn a_tap_selects_requests_and_is_switched_off_when_its_polls_end() {
    let taps = Taps::new(Store::new(State::default()).0, Ledger::default());
    let poll = Session::new(query(), Instant::now()).poll;
    let switches = taps.switches();
    for _ in 0..5 {
        taps.poll(poll.clone());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(
            *switches.borrow(),
            BTreeMap::from([(query().service, weft_xds::source::TapSwitch { percent: 100, is_at_callers: true })])
        );
    }
    taps.offer(&"other".into(), &[tapped("/orders/0", 500)]);
    taps.offer(&"api".into(), &[tapped("/orders/1", 200), tapped("/users/1", 500)]);
    taps.offer(&"api".into(), &vec![tapped("/orders/2", 503); 12]);
    let polled = taps.poll(poll);
    assert_eq!((polled.requests, polled.omitted, polled.received), (vec![tapped("/orders/2", 503); 10], 2, 14));
    sleep(Duration::from_secs(3)).await;
    assert!(switches.borrow().is_empty());
}

#[test]
fn a_tap_limits_its_rate_samples_a_busy_service_and_ends_after_ten_minutes() {
    let begun = Instant::now();
    let mut session = Session::new(query(), begun);
    let mut poll = |seconds: u64, rate: u64| {
        let received = rate * u64::from(session.poll.percent) / 100;
        let answer =
            || Polled { requests: vec![tapped("/orders", 500); 8], received: received / 2, ..Polled::default() };
        let now = begun + Duration::from_secs(seconds);
        let events = session.receive(vec![answer(), answer()], ServersAsked::default(), 2, now)?;
        let [TapEvent::Status(status), requests @ ..] = events.as_slice() else { panic!("{events:?}") };
        Some((requests.len(), status.omitted, status.sampled))
    };
    assert_eq!([1, 2, 3].map(|second| poll(second, 20_000).unwrap()), [(10, 6, 100), (10, 12, 100), (10, 18, 5)]);
    assert_eq!([4, 5, 6].map(|second| poll(second, 20_000).unwrap().2), [5, 5, 5]);
    assert_eq!([7, 8, 9].map(|second| poll(second, 500).unwrap().2), [5, 5, 100]);
    assert_eq!(poll(600, 0), None);
}

#[test]
fn calls_keep_their_wire_format() {
    super::REFUSALS.assert_wire_format();
    super::POLL_TAP.assert_wire_format();
    super::TRIAL_COUNTS.assert_wire_format();
}
