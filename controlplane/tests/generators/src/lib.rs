//! Random intentions and requests over few names and values, so that they often match. The property tests of
//! `weft-mesh` use them, and so do the tests of `weft-xds` that compare its results with a real proxy.
#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use serde_json::{Value, json};
use weft_mesh::authz::Terms;
use weft_mesh::request::Request;
use weft_model::config_entry::{Protocol, ServiceIntentions, Source};
use weft_model::intention::{
    Action, DefaultPolicy, HeaderPermission, HttpPermission, Intention, JwtRequirement, Permission, RequiredClaim,
    RequiredProvider,
};

pub const DESTINATION: &str = "api";
pub const SOURCES: [&str; 5] = ["web", "web.2", "webx2", "b+", "stranger"];
pub const DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";

/// A test case: the intentions of one destination, sorted by precedence, and the other settings that affect its
/// authorization.
#[derive(Clone, Debug)]
pub struct Case {
    pub terms: Terms,
    pub intentions: Vec<Intention>,
    /// The config entries from which the intentions come. Entries without sources are not written to the state.
    pub entries: [ServiceIntentions; 2],
}

pub fn case(protocol: impl Strategy<Value = Protocol>) -> impl Strategy<Value = Case> {
    let default = prop_oneof![Just(DefaultPolicy::Allow), Just(DefaultPolicy::Deny)];
    (protocol, default, entry(DESTINATION), entry("*")).prop_map(|(protocol, default, exact, wildcard)| {
        let mut intentions: Vec<_> = exact.intentions(1, 1).chain(wildcard.intentions(1, 1)).collect();
        intentions.sort_by_key(|intention| std::cmp::Reverse(intention.precedence));
        Case { terms: Terms { default, protocol, guard_paths: true }, intentions, entries: [exact, wildcard] }
    })
}

pub fn any_protocol() -> impl Strategy<Value = Protocol> {
    prop::sample::select(&[Protocol::Tcp, Protocol::Http, Protocol::Http, Protocol::Grpc][..])
}

/// The only `jwt-provider` that the intentions name.
pub const PROVIDER: &str = "okta";

fn token() -> impl Strategy<Value = Option<JwtRequirement>> {
    let claim = |path: &[&str], value: &str| RequiredClaim {
        path: path.iter().map(|name| (*name).to_owned()).collect(),
        value: value.to_owned(),
    };
    let claims = [claim(&["role"], "admin"), claim(&["groups"], "ops"), claim(&["org", "name"], "a")];
    let provider = prop::sample::subsequence(claims.to_vec(), 0..=2)
        .prop_map(|verify_claims| RequiredProvider { name: PROVIDER.to_owned(), verify_claims });
    let providers = prop::collection::vec(provider, 1..=2);
    prop_oneof![3 => Just(None), 1 => providers.prop_map(|providers| Some(JwtRequirement { providers }))]
}

fn entry(destination: &'static str) -> impl Strategy<Value = ServiceIntentions> {
    let names = prop::sample::subsequence(&["*", "web", "web.2", "b+"][..], 0..=3);
    let layer7 = destination != "*";
    names.prop_flat_map(move |names| {
        let sources: Vec<_> = names.into_iter().map(|name| source(name, layer7)).collect();
        (sources, token()).prop_map(move |(sources, jwt)| {
            let mut entry = ServiceIntentions { name: destination.into(), sources, jwt, ..Default::default() };
            entry.normalize();
            entry
        })
    })
}

fn source(name: &'static str, layer7: bool) -> impl Strategy<Value = Source> {
    let permissions = prop::collection::vec(permission(), 1..4);
    let rule = prop_oneof![
        2 => action().prop_map(|action| (Some(action), vec![])),
        if layer7 { 3 } else { 0 } => permissions.prop_map(|permissions| (None, permissions)),
    ];
    rule.prop_map(move |(action, permissions)| Source { name: name.into(), action, permissions, ..Source::default() })
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![Just(Action::Allow), Just(Action::Deny)]
}

pub fn permission() -> impl Strategy<Value = Permission> {
    let methods = prop::sample::subsequence(&["GET", "POST"][..], 0..=1);
    let headers = prop_oneof![3 => Just(0usize), 2 => Just(1), 1 => Just(2)];
    let headers = headers.prop_flat_map(|count| prop::collection::vec(header(), count));
    (action(), path(), headers, methods, token()).prop_map(|(action, path, header, methods, jwt)| {
        let mut http = HttpPermission { header, ..path };
        http.methods = methods.into_iter().map(str::to_owned).collect();
        if http == HttpPermission::default() {
            http.path_prefix = "/".into();
        }
        Permission { action: Some(action), http: Some(http), jwt, audit: false }
    })
}

fn path() -> impl Strategy<Value = HttpPermission> {
    let exact = prop::sample::select(&["/admin", "/a", "/a/b", "/", "/é"][..]);
    let prefix = prop::sample::select(&["/a", "/admin", "/a/", "/b"][..]);
    let regex = prop::sample::select(
        &[
            "/a.*",
            "/admin(/.*)?",
            "/[^/]+/b",
            "/v[0-9]{1,3}",
            "(?i)/ADMIN",
            r"/\w+",
            "/[a-z&&[^b]].*",
            r"/a\b{start}",
            "/a(?x) #",
        ][..],
    );
    prop_oneof![
        1 => Just(HttpPermission::default()),
        2 => exact.prop_map(|path| HttpPermission { path_exact: path.into(), ..HttpPermission::default() }),
        2 => prefix.prop_map(|path| HttpPermission { path_prefix: path.into(), ..HttpPermission::default() }),
        1 => regex.prop_map(|path| HttpPermission { path_regex: path.into(), ..HttpPermission::default() }),
    ]
}

fn header() -> impl Strategy<Value = HeaderPermission> {
    let name = prop::sample::select(&["x-a", "X-B", "host"][..]);
    let text = prop::sample::select(&["v", "w", "vw", "v,w", "a.b"][..]);
    let regex = prop::sample::select(&["v.*", ".*w", "[^v]+", "v|w", r"\s*v", "()", "a{2000}"][..]);
    (name, text, regex, 0..6usize, any::<bool>(), any::<bool>()).prop_map(
        |(name, text, regex, form, invert, ignore_case)| {
            let mut header = HeaderPermission { name: name.into(), invert, ..HeaderPermission::default() };
            match form {
                0 => header.present = true,
                1 => header.exact = text.into(),
                2 => header.prefix = text.into(),
                3 => header.suffix = text.into(),
                4 => header.contains = text.into(),
                _ => header.regex = regex.into(),
            }
            header.ignore_case = ignore_case && (1..=4).contains(&form);
            header
        },
    )
}

/// The claims of the request's JWT, if it has one.
fn claims() -> impl Strategy<Value = Option<Value>> {
    let role = prop::sample::select(&["admin", "user"][..]);
    let groups = [json!("ops"), json!("dev"), json!(["dev", "ops"]), json!(["dev"]), json!([]), json!(7)];
    let org = [json!({ "name": "a" }), json!({ "name": ["a"] }), json!({ "name": "b" }), json!("a"), json!(null)];
    let claims = (role, prop::sample::select(groups.to_vec()), prop::sample::select(org.to_vec()));
    let claims = claims.prop_map(|(role, groups, org)| Some(json!({ "role": role, "groups": groups, "org": org })));
    prop_oneof![1 => Just(None), 2 => claims]
}

/// A random HTTP request, already normalized. Header values have no blanks at the ends, because proxies trim them.
pub fn request() -> impl Strategy<Value = Request> {
    let method = prop::sample::select(&["GET", "POST", "PUT", "post"][..]);
    let path = prop::sample::select(
        &[
            "/",
            "/a",
            "/admin",
            "/admin/",
            "/ADMIN",
            "/a/b",
            "/b/b",
            "/v12",
            "/v1234",
            "/a?x=/admin",
            "/admin?x",
            "/admin;x",
            "/a;/b",
            "/a%2Fb",
            "/admin%2F",
            "/%C3%A9",
            "/%c0%af",
            "/a%00b",
            "/a%5cb",
            "/%zz",
            "/a%2561",
            "/a,b",
            "/c",
            "/a%20b",
        ][..],
    );
    let value = prop::sample::select(
        &["v", "V", "w", "vw", "v,w", "w, v", "x,v ,y", "", "a.b", "axb", "v\u{e9}", ",", "xvx", "vv,"][..],
    );
    let header = (prop::sample::select(&["x-a", "x-b", "x-c"][..]), value);
    let authority = prop::sample::select(&["v", "w", "api.example", "vw"][..]);
    (method, path, authority, prop::collection::vec(header, 0..4), claims()).prop_map(
        |(method, path, authority, headers, claims)| Request {
            tokens: claims.into_iter().map(|claims| (PROVIDER.to_owned(), claims)).collect(),
            method: method.into(),
            path: path.into(),
            authority: authority.into(),
            headers: headers.into_iter().map(|(name, value)| (name.to_owned(), bytes(value))).collect(),
        },
    )
}

/// Encodes each character of a header value as one byte, so that some values are not valid UTF-8.
fn bytes(text: &str) -> Vec<u8> {
    text.chars().filter_map(|char| u8::try_from(u32::from(char)).ok()).collect()
}
