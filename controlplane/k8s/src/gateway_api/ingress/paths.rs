//! Translates the paths of an Ingress into matches and filters, with the defaults of ingress-nginx.

use std::cmp::Reverse;

use serde_json::{Map, Value, json};

use super::annotations::Options;
use crate::gateway_api::rule::{self, Filters, Match, Precedence};
use crate::kubernetes::api::{Ingress, IngressBackend, IngressPath, PathType};

/// How long a request may pass no byte.
const IDLE_SECONDS: u32 = 60;
const HSTS: &str = "max-age=31536000; includeSubDomains";
/// A host gets its first certificate by answering here without TLS.
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge";
/// Without the dot, which ordinary paths have too.
const REGEX_OPERATORS: [char; 9] = ['*', '+', '?', '(', '[', '{', '|', '$', '\\'];

/// The classes of precedence. Prefixes and regular expressions share one, in which the longest comes first.
const EXACT: u8 = 0;
const BY_LENGTH: u8 = 1;
const DEFAULT_BACKEND: u8 = 2;
pub(super) const LAST: Precedence = (3, Reverse([0; 4]));

/// An Ingress, as far as it can be read without the cluster.
pub(super) struct Translated<'a> {
    pub(super) ingress: &'a Ingress,
    pub(super) options: Options,
    pub(super) paths: Vec<Path<'a>>,
}

pub(super) struct Path<'a> {
    /// Empty for all hosts.
    pub(super) host: &'a str,
    pub(super) matching: Match,
    pub(super) filters: Filters,
    /// `None` for a redirect.
    pub(super) backend: Option<&'a IngressBackend>,
    pub(super) is_challenge: bool,
}

impl<'a> Translated<'a> {
    pub(super) fn new(ingress: &'a Ingress) -> Self {
        let mut translated = Self { ingress, options: Options::read(ingress), paths: Vec::new() };
        let common = translated.common_filters();
        for rule in &ingress.spec.rules {
            for path in &rule.http.paths {
                translated.add_path(&rule.host, path, common.clone());
            }
        }

        for host in ingress.hosts() {
            if let Some(root) = &translated.options.app_root {
                let filters = Filters { redirect: Some(json!({"Path": root, "Status": 302})), ..common.clone() };
                let matching = matching(host, (EXACT, Reverse([2, 0, 0, 0])), json!({"PathExact": "/"}));
                translated.add(Path { host, matching, filters, backend: None, is_challenge: false });
            }
            if let Some(backend) = &ingress.spec.default_backend {
                let matching = all_paths(host, (DEFAULT_BACKEND, Reverse([0; 4])));
                translated.add(Path {
                    host,
                    matching,
                    filters: common.clone(),
                    backend: Some(backend),
                    is_challenge: false,
                });
            }
        }
        translated.options.faults.dedup();
        translated
    }

    /// Whether a restricted path of the host looks like a regular expression, but is compared as text.
    pub(super) fn restricts_pattern(&self, host: &str) -> bool {
        let rules = self.ingress.spec.rules.iter().filter(|rule| rule.host == host);
        let mut paths = rules.flat_map(|rule| &rule.http.paths);
        self.options.restricts() && !self.options.uses_regex && paths.any(|given| given.path.contains(REGEX_OPERATORS))
    }

    fn common_filters(&self) -> Filters {
        let options = &self.options;
        let mut filters =
            Filters { cors: options.cors(self.ingress), sources: options.sources(), ..Filters::default() };
        filters.set("NoTimeout", json!(true));
        filters.set("IdleTimeout", json!(format!("{}s", options.idle_seconds.unwrap_or(IDLE_SECONDS))));
        filters.set("HostRewrite", json!(options.upstream_host));

        // Applications behind ingress-nginx believe these headers, so clients must not choose them.
        let mut headers = json!({
            "Set": {"x-real-ip": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%", "x-forwarded-for": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"},
            "Remove": ["x-forwarded-host", "x-forwarded-port", "x-forwarded-scheme", "x-scheme", "proxy"],
        });
        if let Some(prefix) = &options.forwarded_prefix {
            headers["Set"]["x-forwarded-prefix"] = json!(prefix.replace('%', "%%"));
        }
        filters.set("RequestHeaders", headers);
        filters
    }

    fn add_path(&mut self, host: &'a str, given: &'a IngressPath, mut filters: Filters) {
        let path = if given.path.is_empty() { "/" } else { given.path.as_str() };
        let segments = path.trim_end_matches('/');
        let pattern = format!("(?i:{path}).*");
        let (class, criteria) = match given.path_type {
            PathType::Exact if self.options.uses_regex && path.contains(REGEX_OPERATORS) => {
                (BY_LENGTH, json!({"PathRegex": pattern}))
            }
            PathType::Exact => (EXACT, json!({"PathExact": path})),
            PathType::Prefix | PathType::Other(_) if self.options.uses_regex => {
                (BY_LENGTH, json!({"PathRegex": pattern}))
            }
            PathType::Prefix if !segments.is_empty() => (BY_LENGTH, json!({"PathSegments": segments})),
            PathType::Prefix | PathType::Other(_) => (BY_LENGTH, json!({"PathPrefix": path})),
        };

        // As in ingress-nginx, a target that equals the path changes nothing.
        if let Some(target) = self.options.rewrite.as_deref().filter(|target| *target != path) {
            filters.set("RegexRewrite", json!({"Pattern": format!("^{pattern}$"), "Substitution": target}));
        }
        let matching = matching(host, (class, Reverse([path.len(), 0, 0, 0])), criteria);
        self.add(Path {
            host,
            matching,
            filters,
            backend: Some(&given.backend),
            is_challenge: path.starts_with(ACME_CHALLENGES),
        });
    }

    /// Adds a path, and checks it as the servers will.
    fn add(&mut self, path: Path<'a>) {
        let criteria = &path.matching.criteria;
        if let Err(why) = rule::check([rule::respond(criteria.clone(), 500)].into_iter()) {
            // Nobody knows which requests the path was meant to take.
            self.options.closes_hosts = true;
            return self.options.faults.push(format!("a path is invalid: {why}"));
        }

        if let Err(why) = rule::check(path.filters.routes(criteria, &Map::new()).into_iter()) {
            self.options.faults.push(format!("an annotation is invalid: {why}"));
        }
        self.paths.push(path);
    }
}

impl Path<'_> {
    /// The matches on a host with regular expressions. There, ingress-nginx ignores `pathType`: each path is a prefix, and
    /// the longest wins. A restricted path has to cover as much, and an open one must not win more often.
    pub(super) fn beside_patterns(&self, options: &Options) -> Vec<Match> {
        let exact = if self.backend.is_some() { self.matching.criteria["PathExact"].as_str() } else { None };
        let Some(exact) = exact else {
            return vec![if options.restricts() { self.text_match() } else { self.matching.clone() }];
        };

        let precedence = (BY_LENGTH, Reverse([exact.len(), 1, 0, 0]));
        if options.restricts() {
            vec![self.matching.clone(), matching(self.host, precedence, json!({"PathPrefix": exact}))]
        } else {
            vec![Match { precedence, ..self.matching.clone() }]
        }
    }

    /// The match in which the prefix `/admin` also covers `/admin.php`.
    fn text_match(&self) -> Match {
        let precedence = self.matching.precedence;
        match self.matching.criteria["PathSegments"].as_str() {
            // The lengths differ for `/admin/`, which covers nothing more as text.
            Some(prefix) if precedence == (BY_LENGTH, Reverse([prefix.len(), 0, 0, 0])) => {
                matching(self.host, precedence, json!({"PathPrefix": prefix}))
            }
            _ => self.matching.clone(),
        }
    }

    /// The filters for requests over TLS.
    pub(super) fn with_hsts(&self) -> Filters {
        let mut filters = self.filters.clone();
        filters.set("ResponseHeaders", json!({"Set": {"strict-transport-security": HSTS}}));
        filters
    }

    /// The filters that redirect to HTTPS.
    pub(super) fn to_https(&self) -> Filters {
        let is_exact = !self.host.is_empty() && !self.host.starts_with('*');
        let redirect = json!({"Scheme": "https", "Host": is_exact.then_some(self.host), "Status": 308});
        Filters { redirect: Some(redirect), sources: self.filters.sources.clone(), ..Filters::default() }
    }
}

/// Narrows a match to the requests that no trusted load balancer has received over TLS.
pub(super) fn without_tls(mut matching: Match) -> Match {
    if let Value::Array(headers) = &mut matching.criteria["Header"] {
        headers.push(json!({"Name": "x-forwarded-proto", "Exact": "https", "Invert": true}));
    }
    matching
}

/// Matches the hosts that end with a dot, before all paths.
pub(super) fn with_final_dot() -> Match {
    let criteria = json!({"PathPrefix": "/", "Header": [{"Name": ":authority", "Regex": r".*\.(?::[0-9]*)?"}]});
    Match { precedence: (EXACT, Reverse([usize::MAX; 4])), criteria }
}

pub(super) fn all_paths(host: &str, precedence: Precedence) -> Match {
    matching(host, precedence, json!({"PathPrefix": "/"}))
}

fn matching(host: &str, precedence: Precedence, mut criteria: Value) -> Match {
    // In an Ingress, a wildcard stands for a single label.
    let labels = json!({"Name": ":authority", "Regex": format!(r"[^.]+(?:\.[^.]+){{{}}}", host.matches('.').count())});
    criteria["Header"] = if host.starts_with('*') { json!([labels]) } else { json!([]) };
    Match { precedence, criteria }
}
