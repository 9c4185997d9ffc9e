//! The lifetimes, IDs and secret hashes of tokens.

use std::time::Duration;

use uuid::Uuid;
use weft_model::acl::{ExpiryError, SecretHash, Token, is_reserved};
use weft_model::feature::{LEVEL, LONG_TOKENS};
use weft_model::{GoDuration, Timestamp};

#[test]
fn a_token_lasts_at_least_a_minute_and_in_old_clusters_at_most_a_day() {
    let seconds = |count| GoDuration(Duration::from_secs(count));
    let created = Timestamp(1000);

    for (ttl, level, expected) in [
        (0, LEVEL, Err(ExpiryError::BeforeCreation)),
        (59, LEVEL, Err(ExpiryError::TooSoon { ttl: seconds(59), min: seconds(60) })),
        (60, LEVEL, Ok(())),
        (86_400, LONG_TOKENS - 1, Ok(())),
        (86_401, LONG_TOKENS - 1, Err(ExpiryError::TooLate { ttl: seconds(86_401), max: seconds(86_400) })),
        (86_401, LONG_TOKENS, Ok(())),
        (86_401, LEVEL, Ok(())),
    ] {
        let token = Token { created, expires: Some(created.plus(seconds(ttl).0)), ..Token::default() };
        assert_eq!(token.check_expiry(level), expected, "{ttl}s at level {level}");
    }
    assert_eq!(Token::default().check_expiry(0), Ok(()));
}

#[test]
fn a_token_is_invalid_from_its_expiry_on() {
    for (expires, expected) in [(None, false), (Some(11), false), (Some(10), true), (Some(9), true)] {
        let token = Token { expires: expires.map(Timestamp), ..Token::default() };
        assert_eq!(token.is_expired(Timestamp(10)), expected, "{expires:?}");
    }
}

#[test]
fn the_first_256_ids_are_reserved() {
    assert_eq!([0, 255, 256].map(Uuid::from_u128).map(is_reserved), [true, true, false]);
}

#[test]
fn only_a_hash_of_zeros_is_unset() {
    let mut hash = SecretHash::default();
    assert!(hash.is_empty());

    hash.0[31] = 1;
    assert!(!hash.is_empty());
}

#[test]
fn logs_do_not_show_a_hash() {
    assert_eq!(format!("{:?}", SecretHash([7; 32])), "SecretHash(hidden)");
}
