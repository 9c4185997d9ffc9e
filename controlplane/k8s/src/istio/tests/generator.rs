//! Random policies, requests and tokens.

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use weft_mesh::request::Request;

use super::pick;

/// A field with its negation, and its values.
pub(super) type Choices = ([&'static str; 2], &'static [&'static str]);

const NETWORKS: &[&str] = &["10.0.0.0/8", "10.1.0.7/16", "192.0.2.0/24"];
pub(super) const ADDRESSES: [&str; 4] = ["10.1.0.1", "10.2.0.1", "192.0.2.1", "2001:db8::1"];
pub(super) const ADDRESS_SOURCES: [Choices; 2] =
    [(["ipBlocks", "notIpBlocks"], NETWORKS), (["remoteIpBlocks", "notRemoteIpBlocks"], NETWORKS)];

/// In each list, the last choices are those that weft cannot express.
pub(super) const SOURCES: [Choices; 8] = [
    (
        ["principals", "notPrincipals"],
        &[
            "*",
            "cluster.local/ns/shop/sa/web",
            "cluster.local/ns/shop/sa/api",
            "cluster.local/ns/bank/*",
            "*/ns/default/sa/job",
        ],
    ),
    (["namespaces", "notNamespaces"], &["shop", "bank", "default", "*"]),
    (["serviceAccounts", "notServiceAccounts"], &["shop/web", "bank/web"]),
    (["requestPrincipals", "notRequestPrincipals"], &["one/ann", "two/ann", "*/bob"]),
    (["principals", "notPrincipals"], &["*/sa/web", "cluster.local/ns/shop/sa/w*", "other/ns/shop/sa/web"]),
    (["namespaces", "notNamespaces"], &["sh*", "*nk"]),
    (["requestPrincipals", "notRequestPrincipals"], &["*", "one/*", "one/a*"]),
    ADDRESS_SOURCES[0],
];
pub(super) const OPERATIONS: [Choices; 6] = [
    (["methods", "notMethods"], &["GET", "POST", "PUT", "*"]),
    (["paths", "notPaths"], &["/a", "/a*", "/a/*", "/a/b", "/b", "*"]),
    (["hosts", "notHosts"], &["api.test", "*.test", "www.*"]),
    (["ports", "notPorts"], &["8080", "9090"]),
    (["paths", "notPaths"], &["*.js", "/a/{*}", "/a*"]),
    (["methods", "notMethods"], &["P*", "GTE"]),
];
const CONDITIONS: [(&str, &[&str]); 4] = [
    ("request.headers[x-team]", &["red", "blue", "r*", "*ue", "*"]),
    ("request.auth.claims[groups]", &["ops", "dev"]),
    ("request.auth.claims[scope]", &["read", "w*"]),
    ("connection.sni", &["api.test", "other"]),
];
pub(super) const CALLERS: [(&str, &str); 7] = [
    ("shop", "web"),
    ("shop", "api"),
    ("shop", "worker"),
    ("bank", "web"),
    ("default", "job"),
    ("default", "web"),
    ("shed", "x"),
];

pub(super) struct Generator {
    pub(super) random: StdRng,
    /// Whether to use only what weft can express.
    pub(super) is_plain: bool,
}

impl Generator {
    pub(super) fn some(&mut self, least: usize, item: impl Fn(&mut Self) -> Value) -> Vec<Value> {
        let count = least + pick(&mut self.random, &[0, 0, 1, 1, 2]);
        (0..count).map(|_| item(self)).collect()
    }

    pub(super) fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        pick(&mut self.random, if self.is_plain { &choices[..choices.len() / 2] } else { choices })
    }

    pub(super) fn fields(&mut self, choices: &[Choices]) -> Value {
        let mut fields = json!({});
        for _ in 0..self.random.random_range(1..3) {
            let (names, values) = self.choose(choices);
            let name = pick(&mut self.random, &names);
            fields[name] = self.some(1, |own| json!(pick(&mut own.random, values))).into();
        }
        fields
    }

    pub(super) fn rule(&mut self) -> Value {
        let mut rule = json!({
            "from": self.some(0, |own| json!({"source": own.fields(&SOURCES)})),
            "to": self.some(0, |own| json!({"operation": own.fields(&OPERATIONS)})),
        });
        if self.random.random_bool(0.4) {
            let (key, values) = self.choose(&CONDITIONS);
            rule["when"] = json!([self.fields(&[(["values", "notValues"], values); 2])]);
            rule["when"][0]["key"] = json!(key);
        }
        rule
    }

    pub(super) fn policies(&mut self) -> Vec<Value> {
        let mut specs = Vec::new();
        for _ in 0..self.random.random_range(1..4) {
            let action = pick(&mut self.random, &["ALLOW", "DENY"]);
            specs.push(("AuthorizationPolicy", json!({"action": action, "rules": self.some(0, Self::rule)})));
        }
        if !self.is_plain && self.random.random_bool(0.4) {
            specs.push(("AuthorizationPolicy", self.custom()));
        }
        for issuer in ["one", "two"] {
            if self.random.random_bool(0.4) {
                specs.push((
                    "RequestAuthentication",
                    json!({"jwtRules": [{"issuer": issuer, "jwksUri": "https://keys.test"}]}),
                ));
            }
            if self.random.random_bool(0.4) {
                let mut mode = || json!({"mode": self.choose(&["STRICT", "PERMISSIVE", "UNSET", "DISABLE"])});
                specs.push(("PeerAuthentication", json!({"mtls": mode(), "portLevelMtls": {"9090": mode()}})));
            }
        }

        let mut policies = Vec::new();
        for (kind, mut spec) in specs {
            if let Some((key, value)) =
                self.choose(&[None, Some(("app", "api")), Some(("version", "v1")), Some(("app", "web"))])
            {
                spec["selector"]["matchLabels"][key] = json!(value);
            }
            policies.push(policy(
                kind,
                pick(&mut self.random, &["shop", "shop", "istio-system"]),
                policies.len(),
                &spec,
            ));
        }
        policies
    }

    pub(super) fn custom(&mut self) -> Value {
        let rules = self.some(1, |own| {
            let mut rule = own.rule();
            if own.random.random_bool(0.7) {
                rule["from"].take();
            }
            rule
        });
        json!({"action": "CUSTOM", "provider": {"name": "guard"}, "rules": rules})
    }

    pub(super) fn request(&mut self) -> Request {
        let team = pick(&mut self.random, &[None, Some("red"), Some("blue"), Some("rose")]);
        let path = self.choose(&["/a", "/ab", "/a/b", "/b", "/a/x.js", "/a/b/c", "/a;x", "/a%2Fb"]);
        Request {
            method: pick(&mut self.random, &["GET", "POST", "PUT", "PURGE"]).to_owned(),
            path: path.to_owned(),
            authority: pick(&mut self.random, &["api.test", "API.test", "www.test", "api"]).to_owned(),
            headers: Vec::from_iter(team.map(|team| ("x-team".to_owned(), team.into()))),
            ..Request::default()
        }
    }

    pub(super) fn token(&mut self) -> Value {
        let random = &mut self.random;
        let token = json!({
            "iss": pick(random, &["one", "two"]),
            "sub": pick(random, &[Some("ann"), Some("bob"), None]),
            "groups": [pick(random, &["ops", "x"]), pick(random, &["dev", "y"])],
            "scope": pick(random, &["read", "read write", ""]),
        });
        if random.random_bool(0.6) { token } else { Value::Null }
    }
}

pub(super) fn policy(kind: &str, namespace: &str, number: usize, spec: &Value) -> Value {
    let metadata = json!({"namespace": namespace, "name": format!("p{number}")});
    json!({"apiVersion": "security.istio.io/v1", "kind": kind, "metadata": metadata, "spec": spec})
}
