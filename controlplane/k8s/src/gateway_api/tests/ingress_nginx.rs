//! Compares the translation of random Ingresses with a model of ingress-nginx: weft admits nothing that it refuses.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{answer, around, certificates};
use crate::config::tests::Planned;
use crate::gateway_api::entrances::Fidelity;
use crate::gateway_api::ingress::fidelity;
use crate::testing::object;

const PATHS: [&str; 6] = ["/", "/a", "/ab", "/a/b", "/a/b/c", "/b"];
const REQUESTS: [&str; 12] =
    ["/", "/a", "/A", "/a/", "/ab", "/a.php", "/a/b", "/a/B", "/a/bc", "/a/b/c/d", "/b/a", "/c"];
const BACKENDS: [&str; 3] = ["web", "cart", "mail"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Restriction {
    None,
    Addresses,
    AuthUrl,
    RateLimit,
    BasicAuth,
    ClientCertificate,
    ServerSnippet,
}

/// An Ingress with one path of the host `a.test`.
#[derive(Debug)]
struct Location {
    path: &'static str,
    path_type: &'static str,
    backend: &'static str,
    uses_regex: bool,
    restriction: Restriction,
}

impl Location {
    fn draw(path: &'static str, backend: &'static str, random: &mut StdRng) -> Self {
        use Restriction::{Addresses, AuthUrl, BasicAuth, ClientCertificate, None, RateLimit, ServerSnippet};
        let restrictions =
            [None, None, None, None, Addresses, AuthUrl, AuthUrl, RateLimit, BasicAuth, ClientCertificate];
        Self {
            path,
            path_type: ["Exact", "Prefix", "ImplementationSpecific"].choose(random).unwrap(),
            backend,
            uses_regex: random.random_bool(0.15),
            restriction: if random.random_bool(0.02) { ServerSnippet } else { *restrictions.choose(random).unwrap() },
        }
    }

    fn ingress(&self) -> Value {
        let (name, value) = match self.restriction {
            Restriction::None => ("proxy-buffering", "on"),
            Restriction::Addresses => ("allowlist-source-range", "10.0.0.0/8"),
            Restriction::AuthUrl => ("auth-url", "http://api.shop.svc/auth"),
            Restriction::RateLimit => ("limit-rpm", "1"),
            Restriction::BasicAuth => ("auth-type", "basic"),
            Restriction::ClientCertificate => ("auth-tls-secret", "shop/clients"),
            Restriction::ServerSnippet => ("server-snippet", "deny all;"),
        };
        let annotations = json!({
            format!("nginx.ingress.kubernetes.io/{name}"): value,
            "nginx.ingress.kubernetes.io/use-regex": self.uses_regex.to_string(),
            "nginx.ingress.kubernetes.io/ssl-redirect": "false",
        });
        let backend = json!({"service": {"name": self.backend, "port": {"number": 80}}});
        let paths = [json!({"path": self.path, "pathType": self.path_type, "backend": backend})];
        json!({
            "kind": "Ingress",
            "metadata": {"namespace": "shop", "name": self.backend, "annotations": annotations},
            "spec": {
                "ingressClassName": "weft", "tls": [{"hosts": ["a.test"], "secretName": "site"}],
                "rules": [{"host": "a.test", "http": {"paths": paths}}],
            },
        })
    }
}

/// The location that nginx chooses. With `use-regex` on a host, each path is an expression that ignores case.
fn chosen<'a>(locations: &'a [Location], path: &str) -> Option<&'a Location> {
    let has_regex = locations.iter().any(|location| location.uses_regex);
    let matches = |location: &&Location| match location.path_type {
        _ if has_regex => path.to_lowercase().starts_with(location.path),
        "Exact" => path == location.path,
        "Prefix" if location.path != "/" => path == location.path || path.starts_with(&format!("{}/", location.path)),
        _ => path.starts_with(location.path),
    };
    let is_exact = |location: &Location| !has_regex && location.path_type == "Exact";
    locations.iter().filter(matches).max_by_key(|location| (is_exact(location), location.path.len()))
}

/// What weft's answer must contain if it forwards a stranger's request; `None` if nginx refuses it in any case.
fn demands(locations: &[Location], path: &str) -> Option<Vec<&'static str>> {
    let has = |restriction| locations.iter().any(|location| location.restriction == restriction);
    if has(Restriction::ServerSnippet) {
        return None;
    }

    let mut demands = Vec::from_iter(has(Restriction::ClientCertificate).then_some("with a certificate"));
    match chosen(locations, path)?.restriction {
        Restriction::Addresses | Restriction::BasicAuth => return None,
        Restriction::AuthUrl => demands.push("after api"),
        Restriction::RateLimit => demands.push("1/60s"),
        Restriction::None | Restriction::ClientCertificate | Restriction::ServerSnippet => {}
    }
    Some(demands)
}

#[test]
fn a_translation_admits_nothing_that_ingress_nginx_refuses() {
    let seed = std::env::var("WEFT_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    eprintln!("replay with WEFT_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let certificates = certificates();

    let mut forwarded = 0;
    for _ in 0..40 {
        let mut paths = PATHS;
        paths.shuffle(&mut random);
        let locations: Vec<_> =
            paths.into_iter().zip(BACKENDS).map(|(path, backend)| Location::draw(path, backend, &mut random)).collect();

        let ingresses: Vec<_> = locations.iter().map(Location::ingress).collect();
        let is_exact = !locations.iter().any(|location| location.uses_regex)
            && ingresses.iter().all(|ingress| fidelity(&object(&ingress.to_string()).into_typed()) == Fidelity::Exact);
        let class = vec![
            json!({"kind": "Namespace", "metadata": {"name": "weft"}}),
            json!({"kind": "IngressClass", "metadata": {"name": "weft"}, "spec": {"controller": crate::names::INGRESS_CONTROLLER}}),
        ];
        let planned = Planned::of([around(), class, ingresses].concat(), &[], &certificates);

        for path in REQUESTS {
            let demands = demands(&locations, path);
            for (port, server_name) in [(443, " sni=a.test"), (443, ""), (80, "")] {
                let request = format!("GET a.test:{port}{path}{server_name}");
                let found = answer(&planned, &request);
                let context = format!("{request} gets {found} with {locations:#?}");

                if BACKENDS.iter().any(|backend| found.starts_with(backend)) {
                    forwarded += 1;
                    assert!(
                        demands.as_ref().is_some_and(|all| all.iter().all(|text| found.contains(text))),
                        "{context}"
                    );
                }
                if is_exact && demands.is_some() && !server_name.is_empty() {
                    assert!(found.starts_with(chosen(&locations, path).unwrap().backend), "{context}");
                }
            }
        }
    }
    assert!(forwarded > 100, "{forwarded}");
}
