//! Random providers, tokens and requests. Most parts of each are valid, so that single faults decide.

use std::time::SystemTime;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use weft_jwt::Signer;

pub(super) const PROVIDERS: [&str; 2] = ["a", "b"];

/// The algorithms of each key.
const KINDS: [&[&str]; 6] = [
    &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
    &["HS256", "HS384", "HS512"],
    &["ES256"],
    &["ES384"],
    &["ES512"],
    &["EdDSA"],
];

#[derive(Clone, Copy, Debug)]
enum Place {
    Bearer,
    Header,
    Query,
    Cookie,
}

const PLACES: [Place; 4] = [Place::Bearer, Place::Header, Place::Query, Place::Cookie];

#[derive(Debug)]
pub(super) struct Provider {
    pub(super) name: &'static str,
    pub(super) keys: Vec<Value>,
    /// The other fields of the config entry.
    pub(super) fields: Value,
    /// The position in [`KINDS`] and the algorithm of each key.
    signers: Vec<(usize, &'static str)>,
    places: Vec<Place>,
}

pub(super) struct Draw {
    random: StdRng,
    signers: [Signer; 6],
}

fn now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
}

/// The claims of a valid token.
pub(super) fn claims(issuer: &str) -> Value {
    json!({ "iss": issuer, "aud": "api", "exp": now() + 3600 })
}

impl Draw {
    pub(super) fn new(random: StdRng) -> Self {
        Self { random, signers: KINDS.map(|algorithms| Signer::of_kind(algorithms[0], algorithms[0])) }
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    fn of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).unwrap().clone()
    }

    /// In one of `count` cases, removes a member of an object or gives it one of the values in a list.
    fn vary(&mut self, count: u32, object: &mut Value, name: &str, values: Value) {
        if self.one_in(count) {
            let values = values.as_array().unwrap();
            match values.get(self.random.random_range(0..=values.len())) {
                Some(value) => object[name] = value.clone(),
                None => drop(object.as_object_mut().unwrap().shift_remove(name)),
            }
        }
    }

    pub(super) fn provider(&mut self, name: &'static str) -> Provider {
        let mut keys = vec![self.of(&[json!(7), json!({}), json!({ "kty": "RSA", "n": "!" })])];
        let mut signers = Vec::new();
        for _ in 0..3 {
            let kind = self.of(&[0, 0, 1, 1, 2, 3, 4, 5]);
            let mut key = self.signers[kind].jwk();
            let algorithm = self.of(KINDS[kind]);
            key["alg"] = json!(algorithm);
            self.vary(3, &mut key, "alg", json!([null, "", "RSA-OAEP"]));
            self.vary(4, &mut key, "kid", json!([null, "", "other", 1]));
            self.vary(3, &mut key, "use", json!([null, "enc"]));
            self.vary(8, &mut key, "crv", json!(["P-256", "X25519"]));
            keys.push(key);
            signers.push((kind, algorithm));
        }
        let mut places: Vec<_> = PLACES.into_iter().filter(|_| self.one_in(2)).collect();
        let forward = self.one_in(3);
        let location = |place: &Place| match place {
            Place::Bearer => {
                json!({ "Header": { "Name": "Authorization", "ValuePrefix": "Bearer ", "Forward": forward } })
            }
            Place::Header => json!({ "Header": { "Name": "X-Token", "Forward": forward } }),
            Place::Query => json!({ "QueryParam": { "Name": "token" } }),
            Place::Cookie => json!({ "Cookie": { "Name": "token" } }),
        };
        let mut fields = json!({ "Issuer": name, "Locations": places.iter().map(location).collect::<Vec<_>>() });
        if places.is_empty() {
            places.push(Place::Bearer);
        }
        let headers = [("role", "X-Role"), ("claim", "x-claim"), ("deep.er", "x-deep")];
        let headers = headers.map(|(claim, header)| json!({ "Claim": claim, "Header": header }));
        let payload = |is_padded| json!({ "HeaderName": "x-payload", "PadForwardPayloadHeader": is_padded });
        self.vary(3, &mut fields, "Issuer", json!(["a"]));
        self.vary(1, &mut fields, "Audiences", json!([["api"], ["other", "https://api/"]]));
        self.vary(1, &mut fields, "ClaimHeaders", json!([headers, headers[..1]]));
        self.vary(1, &mut fields, "Forwarding", json!([payload(true), payload(false)]));
        self.vary(2, &mut fields, "ClockSkewSeconds", json!([1200]));
        self.vary(2, &mut fields, "CacheConfig", json!([{ "Size": 10 }]));
        Provider { name, keys, fields, signers, places }
    }

    fn token(&mut self, provider: &Provider) -> String {
        let (mut kind, mut algorithm) = self.of(&provider.signers);
        if self.one_in(20) {
            kind = self.random.random_range(0..KINDS.len());
            algorithm = KINDS[kind][0];
        }
        let mut header = json!({ "alg": algorithm, "kid": KINDS[kind][0] });
        self.vary(8, &mut header, "alg", json!([1, "none", KINDS[kind][0], KINDS[kind].last()]));
        self.vary(8, &mut header, "kid", json!(["", "other", null, 1]));
        let mut claims = claims(provider.fields["Issuer"].as_str().unwrap_or("any"));
        let now = now();
        for name in ["exp", "nbf", "iat"] {
            let times = json!([
                now - 600,
                now + 600,
                now - 9000,
                now + 9000,
                (now + 600).to_string(),
                0,
                -1,
                1.5,
                1e19,
                1e20,
                null
            ]);
            self.vary(12, &mut claims, name, times);
        }
        for name in ["iss", "sub", "jti"] {
            self.vary(20, &mut claims, name, json!(["a", "b", "", 1, null, ["a"]]));
        }
        let audiences =
            json!(["api/", "http://api", "https://api//", "API", "", [], ["x", "api"], ["api", 1], 1, null]);
        self.vary(6, &mut claims, "aud", audiences);
        self.vary(
            1,
            &mut claims,
            "role",
            json!(["admin", "admin", "Admin", ["x", "admin"], [["admin"]], { "admin": 1 }]),
        );
        self.vary(
            1,
            &mut claims,
            "deep",
            json!([{ "er": "admin" }, { "er": ["admin"] }, [{ "er": "admin" }], "admin"]),
        );
        self.vary(
            2,
            &mut claims,
            "claim",
            json!(["", "é", "a\tb", 7, -7, 7.0, 2.5, 1e20, true, null, [], ["<???>", 1]]),
        );
        let token = self.signers[kind].sign_as(&header, &claims);
        let (message, _) = token.rsplit_once('.').unwrap();
        match self.random.random_range(0..60) {
            0 => format!("{message}."),
            1 => format!("{message}.AAAA"),
            2 => message.to_owned(),
            3 => String::new(),
            _ => token,
        }
    }

    /// The target and the header lines of a request.
    pub(super) fn request(&mut self, providers: &[Provider]) -> (String, Vec<String>) {
        let mut query = Vec::new();
        let mut lines = Vec::new();
        let mut provider = providers.choose(&mut self.random).unwrap();
        let name = provider.name;
        let path = self.of(&["/open".to_owned(), format!("/{name}"), format!("/{name}/role"), format!("/{name}/deep")]);
        for _ in 0..self.of(&[0, 1, 1, 1, 1, 1, 2, 2, 3]) {
            let token = self.token(provider);
            let places = if self.one_in(10) { &PLACES[..] } else { &provider.places };
            match self.of(places) {
                Place::Bearer => {
                    let prefix =
                        self.of(&["Bearer ", "Bearer ", "Bearer ", "Bearer  ", "bearer ", "x Bearer ", "Basic "]);
                    lines.push(format!("authorization: {prefix}{token}"));
                }
                Place::Header => lines.push(format!("x-token: {token}")),
                Place::Query => query.push(format!("token={token}")),
                Place::Cookie => {
                    let cookies = [format!("token={token}"), format!("a=1; token=\"{token}\"; b=2")];
                    lines.push(format!("cookie: {}", self.of(&cookies)));
                }
            }
            provider = providers.choose(&mut self.random).unwrap();
        }
        query.extend(["z=1", "tokens=2"].into_iter().filter(|_| self.one_in(3)).map(str::to_owned));
        let forged = ["x-role: admin", "X-Claim: forged", "x-payload: forged"];
        lines.extend(forged.into_iter().filter(|_| self.one_in(4)).map(str::to_owned));
        (if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) }, lines)
    }
}
