//! The revocation of a holder only grows, and tells cluster peers no names.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;
use weft_model::revocation::{Closes, Holder, Issued, RevokedHolder, bounded};
use weft_model::{ServiceName, Timestamp};

fn hour(count: u64) -> Timestamp {
    Timestamp(0).plus(Duration::from_secs(count * 3600))
}

fn row() -> RevokedHolder {
    RevokedHolder {
        accessor: Some(Uuid::from_u128(700)),
        services: vec!["web".into()],
        subject: "machine web-1".into(),
        at: hour(1),
        until: hour(10),
        roots: vec![2, 3],
        closes: Closes::Tcp,
        group_token: Some(Uuid::from_u128(800)),
    }
}

fn issued(services: &[&str], until: u64) -> Issued {
    Issued { services: services.iter().copied().map(ServiceName::from).collect(), until: hour(until) }
}

#[test]
fn a_holder_has_32_digits_of_which_proxies_use_the_first_16() {
    let text = "0123456789abcdeffedcba9876543210";
    let holder = Holder::parse(text).unwrap();
    assert_eq!(holder.to_string(), text);
    assert_eq!(holder.short(), 0x0123_4567_89ab_cdef);

    for invalid in [text[1..].to_owned(), format!("+{}", &text[1..]), format!("0{text}")] {
        assert_eq!(Holder::parse(&invalid), None, "{invalid}");
    }
}

#[test]
fn merged_rows_revoke_all_that_either_does_in_any_order() {
    let other = RevokedHolder {
        services: vec!["db".into()],
        at: hour(2),
        until: hour(5),
        roots: vec![1, 2],
        closes: Closes::All,
        ..RevokedHolder::default()
    };
    let expected = RevokedHolder {
        services: vec!["db".into(), "web".into()],
        at: hour(2),
        roots: vec![1, 2, 3],
        closes: Closes::All,
        ..row()
    };

    assert_eq!(row().merged(&other), expected);
    assert_eq!(other.merged(&row()), expected);
}

#[test]
fn a_row_that_outlasts_all_roots_still_does_after_a_merge() {
    let lasting = RevokedHolder { roots: Vec::new(), ..row() };

    assert_eq!(row().merged(&lasting), lasting);
    assert_eq!(lasting.merged(&row()), lasting);
}

#[test]
fn a_row_lasts_an_hour_longer_than_its_last_certificate() {
    for (expiry, until) in [(5, 10), (10, 11)] {
        let mut extended = row();
        extended.add(&issued(&["db"], expiry));
        assert_eq!(extended, RevokedHolder { services: vec!["db".into(), "web".into()], until: hour(until), ..row() });
    }
}

#[test]
fn issued_certificates_add_up() {
    let mut all = issued(&["web"], 5);
    all.add(issued(&["db"], 7));
    assert_eq!(all, issued(&["db", "web"], 7));

    all.add(issued(&["a/*"], 6));
    assert_eq!(all, issued(&["*/*"], 7));
}

#[test]
fn more_than_64_services_count_as_all() {
    let services = |count: u32| BTreeSet::from_iter((0..count).map(|number| ServiceName::from(format!("s{number}"))));

    assert_eq!(bounded(services(64)), services(64));
    assert_eq!(bounded(services(65)), BTreeSet::from(["*/*".into()]));
}

#[test]
fn a_peer_learns_only_the_end_and_what_to_close() {
    assert_eq!(row().for_peer(), RevokedHolder { until: hour(10), closes: Closes::Tcp, ..RevokedHolder::default() });
}

#[test]
fn a_row_belongs_to_the_machine_in_its_subject() {
    for (subject, expected) in
        [("machine web-1", true), ("machine WEB-1", true), ("machine web-10", false), ("web-1", false)]
    {
        assert_eq!(
            RevokedHolder { subject: subject.into(), ..row() }.is_of_machine(&"web-1".into()),
            expected,
            "{subject}"
        );
    }
}
