//! The codec writes and reads what `serde_json` and `rmp_serde` do. Released versions of weft have used those.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use uuid::Uuid;
use weft_codec::{json, msgpack};

/// Each form of serde's data model, and the attributes that change how a type uses it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Form {
    Unit,
    Empty(Empty, ()),
    Numbers(u8, u16, u32, u64, i8, i16, i32, i64),
    Floats(f32, f64),
    Text(String, char),
    Binary(Bytes, Vec<u8>, [u8; 2]),
    Addresses(Uuid, SocketAddr),
    Named {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        skipped: Option<Box<Form>>,
        optional: Option<Pair>,
    },
    List(Vec<Form>),
    Uncounted(#[serde(serialize_with = "without_length")] Vec<Form>),
    Keys(BTreeMap<i64, Form>, BTreeMap<bool, u8>, BTreeMap<Name, u8>, BTreeMap<Level, u8>),
    Flattened(Outer),
    Document(Value),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Empty;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Pair(bool, Name);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Name(String);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Level {
    Low,
    High,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Outer {
    id: u32,
    #[serde(flatten)]
    inner: Inner,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Inner {
    either: Either,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Either {
    Level(Level),
    Numbers(Vec<i16>),
}

fn without_length<S: Serializer>(items: &[Form], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(items.iter().filter(|_| true))
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![r#"[a-c"\\/\[\]{},: \n\x00-\x1f]{0,8}"#, ".{0,40}", "a{250,260}"]
}

fn level() -> impl Strategy<Value = Level> {
    prop_oneof![Just(Level::Low), Just(Level::High)]
}

/// Numbers of every width.
fn number() -> impl Strategy<Value = i64> {
    (any::<i64>(), 0..64).prop_map(|(number, shift)| number >> shift)
}

fn document() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        number().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<i16>().prop_map(|eighths| Value::from(f64::from(eighths) / 8.0)),
        text().prop_map(Value::from),
    ];
    scalar.prop_recursive(3, 20, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            btree_map(text(), inner, 0..4).prop_map(Value::from_iter)
        ]
    })
}

fn form() -> impl Strategy<Value = Form> {
    let either = prop_oneof![level().prop_map(Either::Level), vec(any::<i16>(), 0..20).prop_map(Either::Numbers)];
    let leaf = prop_oneof![
        Just(Form::Unit),
        Just(Form::Empty(Empty, ())),
        number().prop_map(|n| Form::Numbers(n as _, n as _, n as _, n as _, n as _, n as _, n as _, n)),
        any::<i16>().prop_map(|n| Form::Floats(f32::from(n) / 10.0, f64::from(n) / 10.0)),
        (text(), any::<char>()).prop_map(|(text, letter)| Form::Text(text, letter)),
        (vec(any::<u8>(), 0..300), any::<[u8; 2]>()).prop_map(|(a, b)| Form::Binary(a.clone().into(), a, b)),
        any::<(u128, IpAddr, u16)>().prop_map(|(id, ip, port)| Form::Addresses(Uuid::from_u128(id), (ip, port).into())),
        (any::<u32>(), either).prop_map(|(id, either)| Form::Flattened(Outer { id, inner: Inner { either } })),
        document().prop_map(Form::Document),
    ];
    leaf.prop_recursive(3, 40, 18, |inner| {
        let pair = (any::<bool>(), text()).prop_map(|(flag, name)| Pair(flag, Name(name)));
        let keys = (
            btree_map(number(), inner.clone(), 0..18),
            btree_map(any::<bool>(), any::<u8>(), 0..2),
            btree_map(text().prop_map(Name), any::<u8>(), 0..3),
            btree_map(level(), any::<u8>(), 0..2),
        );
        prop_oneof![
            (proptest::option::of(inner.clone().prop_map(Box::new)), proptest::option::of(pair))
                .prop_map(|(skipped, optional)| Form::Named { skipped, optional }),
            vec(inner.clone(), 0..18).prop_map(Form::List),
            vec(inner, 0..18).prop_map(Form::Uncounted),
            keys.prop_map(|(a, b, c, d)| Form::Keys(a, b, c, d)),
        ]
    })
}

/// Replaces, removes or inserts a byte, or cuts the rest off.
fn damaged(mut bytes: Vec<u8>, (at, how, byte): (usize, u8, u8)) -> Vec<u8> {
    let at = at % bytes.len();
    match how % 4 {
        0 => bytes[at] = byte,
        1 => _ = bytes.remove(at),
        2 => bytes.insert(at, byte),
        _ => bytes.truncate(at),
    }
    bytes
}

proptest! {
    #[test]
    fn message_pack_has_the_bytes_of_rmp_serde(form in form()) {
        let bytes = rmp_serde::to_vec_named(&form).unwrap();
        prop_assert_eq!(&msgpack::to_vec(&form).unwrap(), &bytes);
        prop_assert_eq!(msgpack::from_slice::<Form>(&bytes).unwrap(), form);
    }

    #[test]
    fn json_has_the_bytes_of_serde_json(form in form()) {
        let (compact, pretty) = (serde_json::to_vec(&form).unwrap(), serde_json::to_vec_pretty(&form).unwrap());
        prop_assert_eq!(&json::to_vec(&form).unwrap(), &compact);
        prop_assert_eq!(&json::indented(&compact, 2), &pretty);
        prop_assert_eq!(&json::from_slice::<Form>(&compact).unwrap(), &form);
        prop_assert_eq!(&json::from_slice::<Form>(&pretty).unwrap(), &form);
        let value = json::to_value(&form).unwrap();
        prop_assert_eq!(value.to_string(), serde_json::to_value(&form).unwrap().to_string());
        prop_assert_eq!(json::from_value::<Form>(&value).unwrap(), form);
    }

    #[test]
    fn unknown_fields_are_skipped(later in form()) {
        #[derive(Serialize)]
        struct Later { first: Form, either: Level, last: Form }
        let later = Later { first: later.clone(), either: Level::Low, last: later };
        let known = Inner { either: Either::Level(Level::Low) };
        prop_assert_eq!(&msgpack::from_slice::<Inner>(&msgpack::to_vec(&later).unwrap()).unwrap(), &known);
        prop_assert_eq!(&json::from_slice::<Inner>(&json::to_vec(&later).unwrap()).unwrap(), &known);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn damaged_json_is_accepted_only_if_serde_json_accepts_it(
        document in document(),
        (at, how) in any::<(usize, u8)>(),
        byte in prop_oneof![any::<u8>(), proptest::sample::select(&br#"[]{}",:\-+.e0 u"#[..])],
    ) {
        let text = damaged(document.to_string().into_bytes(), (at, how, byte));
        prop_assert_eq!(json::from_slice::<Value>(&text).ok(), serde_json::from_slice::<Value>(&text).ok());
    }

    #[test]
    fn damaged_message_pack_is_accepted_only_if_rmp_serde_accepts_it(document in document(), damage in any::<(usize, u8, u8)>()) {
        let bytes = damaged(rmp_serde::to_vec_named(&document).unwrap(), damage);
        if let Ok(read) = msgpack::from_slice::<Value>(&bytes) {
            prop_assert_eq!(read, rmp_serde::from_slice::<Value>(&bytes).unwrap());
        }
    }
}

#[test]
fn errors_of_json_have_the_texts_of_serde_json() {
    for text in [
        "",
        r#"{"Named": {}} x"#,
        r#"{"List": ["Unit"}}"#,
        "{\"Named\": {\n  \"optional\": [null, \"a\"]}}",
        r#"{"Numbers": [256]}"#,
        r#""Later""#,
    ] {
        let expected = serde_json::from_str::<Form>(text).unwrap_err().to_string();
        assert_eq!(json::from_str::<Form>(text).unwrap_err().to_string(), expected);
    }
    let twice = json::from_str::<Inner>(r#"{"either": "Low", "either": "High"}"#).unwrap_err();
    assert_eq!(twice.to_string(), "duplicate field `either` at line 1 column 27");
    assert_eq!(
        json::from_value::<u8>(&json!("1")).unwrap_err().to_string(),
        r#"invalid type: string "1", expected u8"#
    );
}

#[test]
fn the_content_of_an_unknown_field_is_not_decoded() {
    let text = b"{\"a\": \"caf\xe9 \\ud83d\", \"b\": 1e999, \"either\": \"Low\", \"c\": true}";
    assert_eq!(json::from_slice::<Inner>(text).unwrap(), serde_json::from_slice::<Inner>(text).unwrap());
    for damaged in [r#"{"a": , "either": "Low"}"#, r#"{"a": 1x, "either": "Low"}"#, r#"{"either": "Low", "a":"#] {
        assert!(json::from_str::<Inner>(damaged).is_err(), "{damaged}");
    }
}

#[test]
fn a_list_with_more_items_than_the_tuple_is_refused() {
    assert!(json::from_str::<(u8, u8)>("[1, 2, 3]").is_err());
    assert!(msgpack::from_slice::<(u8, u8)>(&msgpack::to_vec(&(1, 2, 3)).unwrap()).is_err());
    let two_variants = json!({"List": [], "Uncounted": []});
    assert!(json::from_value::<Form>(&two_variants).is_err());
    assert!(msgpack::from_slice::<Form>(&msgpack::to_vec(&two_variants).unwrap()).is_err());
}

#[test]
fn a_key_with_parts_has_no_json() {
    let map = BTreeMap::from([((1, 2), 3)]);
    assert_eq!(json::to_vec(&map).unwrap_err().to_string(), "key must be a string");
    assert_eq!(json::to_value(&map).unwrap_err().to_string(), "key must be a string");
}

#[test]
fn the_depth_is_limited() {
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    for depth in [127, 128, 100_000] {
        let text = nested(depth);
        assert_eq!(json::from_str::<Value>(&text).is_ok(), serde_json::from_str::<Value>(&text).is_ok(), "{depth}");
    }
    let error = msgpack::from_slice::<serde::de::IgnoredAny>(&[0x91; 100_000]).unwrap_err();
    assert_eq!(error.to_string(), "the MessagePack is nested deeper than 1024 levels");
}

/// Records the size of each write, and fails after `limit` of them.
struct Pieces {
    bytes: Vec<u8>,
    sizes: Vec<usize>,
    limit: usize,
}

impl io::Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.sizes.len() == self.limit {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.sizes.push(bytes.len());
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_large_value_is_written_in_pieces_and_a_failed_write_keeps_its_error() {
    let large = vec![Form::Uncounted(vec![Form::Text("x".repeat(100), 'y'); 20]); 200];
    let mut out = Pieces { bytes: Vec::new(), sizes: Vec::new(), limit: usize::MAX };
    msgpack::write(&mut out, &large).unwrap();
    assert_eq!(out.bytes, rmp_serde::to_vec_named(&large).unwrap());
    assert!(out.sizes.len() > 5 && out.sizes.iter().all(|size| *size < 70_000), "{:?}", out.sizes);

    let mut full = Pieces { bytes: Vec::new(), sizes: Vec::new(), limit: 2 };
    assert_eq!(msgpack::write(&mut full, &large).unwrap_err().kind(), io::ErrorKind::StorageFull);
}
