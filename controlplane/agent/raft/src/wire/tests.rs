#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use openraft::Membership;

use super::*;
use crate::testing::{entries, log_id};

fn append() -> AppendEntriesRequest<Types> {
    let mut entries = entries(3, 5..9);
    entries[1].payload = Payload::Blank;
    entries[2].payload = Payload::Membership(Membership::new_with_defaults(vec![BTreeSet::from([1, 2, 3])], [4]));
    let vote = Vote::new_committed(3, 7);
    AppendEntriesRequest { vote, prev_log_id: Some(log_id(2, 4)), entries, leader_commit: None }
}

#[test]
fn an_append_reads_back() {
    let request = append();
    let back = decode_append(encode_append(&request).unwrap()).unwrap();
    assert_eq!((back.vote, back.prev_log_id, back.leader_commit), (request.vote, request.prev_log_id, None));
    let plain = |entries: &[Entry]| weft_codec::msgpack::to_vec(&entries).unwrap();
    assert_eq!(plain(&back.entries), plain(&request.entries));
}

#[test]
fn answers_to_appends_read_back() {
    let answers: [AppendResponse; 4] = [
        Ok(None),
        Ok(Some(log_id(4, 9))),
        Err(AppendError::Conflict { log_id: log_id(4, 9), hint: None }),
        Err(AppendError::HigherVote(Vote::new_committed(5, 2))),
    ];
    for answer in answers {
        assert_eq!(decode_append_response(encode_append_response(&answer)).unwrap(), answer);
    }
}

#[test]
fn a_truncated_frame_is_an_error() {
    let frame = encode_append(&append()).unwrap();
    for length in 0..frame.len() {
        assert!(decode_append(frame.slice(..length)).is_err(), "{length} of {} bytes", frame.len());
    }
}

#[test]
fn a_leadership_transfer_keeps_its_released_form() {
    let leader = Vote::new_committed(4, 1);
    let mut request = VoteRequest::<Types>::new(Vote::new(5, 2), Some(log_id(4, 9)));
    request.leadership_transfer_from = Some(leader);

    let fields = weft_codec::json::to_vec(&VoteMessage::new(&request)).unwrap();
    let released = concat!(
        r#"{"vote":{"leader_id":{"term":5,"voted_for":2},"committed":false},"#,
        r#""last_log_id":{"leader_id":4,"index":9},"leadership_transfer":true}"#
    );
    assert_eq!(String::from_utf8(fields).unwrap(), released);

    assert_eq!(VoteMessage::new(&request).into_request(leader), request);
    let later_leader = Vote::new_committed(6, 3);
    assert_eq!(VoteMessage::new(&request).into_request(later_leader).leadership_transfer_from, None);
}
