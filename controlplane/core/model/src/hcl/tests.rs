#![allow(clippy::unwrap_used)]

use serde_json::{Value, json};

use super::{Place, parse};

fn read(text: &str) -> Value {
    parse(text).unwrap().value
}

fn refused(text: &str) -> String {
    parse(text).unwrap_err().to_string()
}

#[test]
fn settings_take_values_of_every_kind() {
    let read = read("a = \"x\\ty\\u00e9\"\nb = -1.5\nc = 0x1F\nd = true\ne = [1, \"two\", {f = null},]\nG_h-i = 10\n");
    let wanted = json!({"a": "x\ty\u{e9}", "b": -1.5, "c": 31, "d": true, "e": [1, "two", {"f": null}], "G_h-i": 10});
    assert_eq!(read, wanted);
}

#[test]
fn blocks_nest_and_repeated_blocks_are_a_list() {
    let read = read(
        r#"
        service {
          name = "web" // one
          connect { sidecar_service { proxy {
            upstreams { destination_name = "a" local_bind_port = 1 }
            upstreams { destination_name = "b" local_bind_port = 2 }
            config { "envoy_x" = "y" }
          } } }
        }
        service { name = "api" port = 9090 } # two, on one line
        /* nothing
           here */
        "#,
    );
    let proxy = json!({
        "upstreams": [
            {"destination_name": "a", "local_bind_port": 1},
            {"destination_name": "b", "local_bind_port": 2},
        ],
        "config": {"envoy_x": "y"},
    });
    let web = json!({"name": "web", "connect": {"sidecar_service": {"proxy": proxy}}});
    assert_eq!(read, json!({"service": [web, {"name": "api", "port": 9090}]}));
}

#[test]
fn labelled_blocks_share_an_object() {
    let read = read(
        r#"service "a" { policy = "read" } service "b" { policy = "write" } service_prefix "" { policy = "deny" }"#,
    );
    let service = json!({"a": {"policy": "read"}, "b": {"policy": "write"}});
    assert_eq!(read, json!({"service": service, "service_prefix": {"": {"policy": "deny"}}}));
}

#[test]
fn objects_may_have_json_syntax_and_no_equals_sign() {
    assert_eq!(
        read(r#"Subsets = { "v1" = { Filter = "x" }, v2 { Filter = "y" } "v3": {} }"#),
        json!({
            "Subsets": {"v1": {"Filter": "x"}, "v2": {"Filter": "y"}, "v3": {}},
        })
    );
    assert_eq!(read("a = [{x = 1}]\na { x = 2 }"), json!({"a": [{"x": 1}, {"x": 2}]}));
}

#[test]
fn strings_keep_interpolations_and_heredocs_keep_their_lines() {
    assert_eq!(
        read(r#"a = "${env("HOME")}/x" b = "{{ Get \"eth0\" }} $5""#),
        json!({
            "a": "${env(\"HOME\")}/x", "b": "{{ Get \"eth0\" }} $5",
        })
    );
    assert_eq!(
        read("a = <<EOF\n{\n  \"x\": 1\n}\nEOF\nb = <<-E\n    x\n      y\n    E\n"),
        json!({
            "a": "{\n  \"x\": 1\n}\n", "b": "x\n  y\n",
        })
    );
}

#[test]
fn json_may_have_comments_and_trailing_commas() {
    let clean = r#"{"a": [1, -2.5, "${x", "\u00e9\ud83d\ude00\b\f"], "b": {"c": 18446744073709551615, "d": null}}"#;
    let wanted: Value = serde_json::from_str(clean).unwrap();
    assert_eq!(read(clean), wanted);
    assert_eq!(read(&clean.replace("], ", ",], // one\n").replace("}}", ",} /* two */ , }\n# three")), wanted);
    assert_eq!(read(" [{\"a\": True}, ]"), json!([{"a": true}]));
    assert_eq!(refused("{\"a\": 1} {}"), "line 1, column 10: expected the end of the file, found \"{\"");
    assert!(refused("{\"a\": “b”}").contains("unexpected “: put strings in straight double quotes"));
}

#[test]
fn comments_end_at_every_kind_of_line_end() {
    for end in ["\n", "\r\n", "\r"] {
        assert_eq!(read(&["# one", "a = 1 // two", "b = 2"].join(end)), json!({"a": 1, "b": 2}), "{end:?}");
    }
}

#[test]
fn leading_zeros_and_keys_in_two_spellings_give_warnings() {
    let warned = |text: &str| super::warnings(text, &super::parse(text).unwrap());
    assert_eq!(read("port = 080 b = 010"), json!({"port": 80, "b": 10}));
    assert_eq!(warned("port = 080"), ["line 1, column 8: 080 is read as a decimal number: remove the leading 0"]);
    assert_eq!(
        warned("a = [{\n port = 1\n Port = 2 }]"),
        ["line 3, column 2: \"port\" is set again as \"Port\", which overrides it: remove one"]
    );
    assert_eq!(warned("a = 0 b = 0.5 c = \"080\" meta { env = 1 Env = 2 }"), [""; 0]);
    assert_eq!(read("a = 0 b = 0.5 c = -0"), json!({"a": 0, "b": 0.5, "c": 0}));
}

#[test]
fn each_part_of_a_document_has_its_place() {
    let text = "service \"a\" {\n  port = 1\n}\nservice \"b\" { port = 2 }\ncheck { ttl = \"1s\" }\ncheck {\n  Local_TTL = \"2s\"\n  meta = { \"x.y\" = [1,\n 2] }\n}\n";
    let places = parse(text).unwrap().places;
    for (path, line, column) in [
        ("service.a.port", 2, 3),
        ("service.b.port", 4, 15),
        ("check[0].ttl", 5, 9),
        ("Check[1].LocalTtl", 7, 3),
        ("check[1].meta.x.y[1]", 9, 2),
        ("check[1].meta[\"x.y\"]", 8, 12),
        // A missing value has the line and column of its parent.
        ("check[1].name", 6, 1),
        ("check[7]", 5, 1),
    ] {
        assert_eq!(places.find(path), Place { line, column }, "{path}");
    }
}

#[test]
fn errors_have_a_place_and_name_what_was_expected() {
    let cases = [
        ("service { name = ", "line 1, column 18: expected a value, found the end of the file"),
        ("service {\n  name = \"x\"", "line 2, column 13: expected a name or \"}\", found the end of the file"),
        ("name = web", "line 1, column 8: expected a value (strings need quotes), found \"web\""),
        ("a = 1\n\na = 2", "line 3, column 1: \"a\" is set twice"),
        ("a b 1", "line 1, column 5: expected \"=\" or \"{\" after \"a\", found the number 1"),
        ("a = \"x\nb = 1", "line 1, column 5: this string has no closing quote on its line"),
        ("a = [1 2]", "line 1, column 8: expected \",\" or \"]\" in a list, found the number 2"),
        ("a = 12x", "line 1, column 5: \"12x\" is not a number"),
        ("}", "line 1, column 1: expected a name, found \"}\""),
        ("/* a", "line 1, column 1: this comment has no closing */"),
        ("a = <<E\nx\n", "line 1, column 5: this heredoc has no closing line with only \"E\""),
        ("a = \"\\q\"", "line 1, column 6: unknown escape"),
        ("@", "line 1, column 1: unexpected character '@'"),
    ];
    for (text, wanted) in cases {
        let error = refused(text);
        assert!(error.starts_with(wanted), "{text:?}: {error}");
    }
}

#[test]
fn deep_nesting_is_refused() {
    assert!(refused(&format!("a = {}", "[".repeat(100_000))).ends_with("nested too deeply"));
    assert!(refused(&"a {".repeat(100_000)).ends_with("nested too deeply"));
    assert!(refused(&format!("{} {{}}", "a ".repeat(1_000_000))).ends_with("nested too deeply"));
}

/// Parses every prefix of an HCL text, and the text with each character removed or replaced.
#[test]
fn corrupted_text_gives_a_document_or_an_error_with_a_valid_place() {
    let whole = "service \"web\" \"é\" {\n  port = -1.5e3 # x\n  tags = [\"a\", {b = <<-E\n    y\n    E\n  }, null,]\n  \"${a(\"b\")}\" = 0x1F\n}\n/* é */ check { ttl = \"\\u00e9\\n\" }\n";
    let chars: Vec<_> = whole.chars().collect();
    parse(whole).unwrap();
    let spoilt = (0..chars.len()).flat_map(|at| {
        let before = &chars[..at];
        let after = &chars[at + 1..];
        let exchanged = "{}[]\"\\$<#/*-=,0x\n\0é".chars().map(move |other| [before, &[other], after].concat());
        exchanged.chain([before.to_vec(), [before, after].concat()])
    });
    let mut refusals = 0;
    for text in spoilt {
        let text: String = text.into_iter().collect();
        let Err(error) = parse(&text) else { continue };
        refusals += 1;
        let line = text.split('\n').nth(error.place.line - 1);
        let width = line.map(|line| line.chars().count());
        assert!(width.is_some_and(|width| (1..=width + 1).contains(&error.place.column)), "{text:?}: {error}");
    }
    assert!(refusals > 1000, "{refusals} refusals");
}
