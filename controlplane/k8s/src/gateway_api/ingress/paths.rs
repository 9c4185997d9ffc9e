//! Translates the paths of an Ingress into matches and filters, with the defaults of ingress-nginx.

use std::cmp::Reverse;

use weft_mesh::plan::header_spellings;
use weft_model::config_entry::{HeaderModifiers, RouteHeader, RouteHttpMatch, RouteRedirect};

use super::annotations::Options;
use super::host_tls::Clients;
use crate::gateway_api::matches::{Match, Precedence, exact, header_matching, prefix, regex, segments};
use crate::gateway_api::rule::{self, Admission, Filters};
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
                let redirect = RouteRedirect { path: root.clone(), status: 302, ..RouteRedirect::default() };
                let filters = Filters { redirect: Some(redirect), ..common.clone() };
                let matching = matching(host, (EXACT, Reverse([2, 0, 0, 0])), exact("/"));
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
        let mut filters = Filters {
            cors: options.cors(self.ingress),
            redirect: options.redirect.clone(),
            admission: Admission {
                sources: options.sources(),
                ext_authz: None,
                rate_limit: options.rate_limit.clone(),
            },
            connection: options.connection.clone(),
            ..Filters::default()
        };

        let idle_timeout = format!("{}s", options.idle_seconds.unwrap_or(IDLE_SECONDS));
        let destination = &mut filters.destination;
        destination.no_timeout = true;
        destination.idle_timeout = rule::duration("proxy-read-timeout", &idle_timeout).unwrap_or_default();
        destination.host_rewrite = options.upstream_host.clone().unwrap_or_default();

        // Applications behind ingress-nginx believe these headers, so clients must not choose them.
        let headers = destination.request_headers.insert(HeaderModifiers::default());
        for name in ["x-real-ip", "x-forwarded-for"] {
            headers.set.insert(name.to_owned(), "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%".to_owned());
        }
        headers.remove = ["x-forwarded-host", "x-forwarded-port", "x-forwarded-scheme", "x-scheme", "proxy"]
            .map(str::to_owned)
            .into();
        for name in headers.set.keys() {
            headers.remove.extend(header_spellings(name).into_iter().filter(|spelling| spelling != name));
        }
        if let Some(prefix) = &options.forwarded_prefix {
            headers.set.insert("x-forwarded-prefix".to_owned(), prefix.replace('%', "%%"));
        }
        filters
    }

    fn add_path(&mut self, host: &'a str, given: &'a IngressPath, mut filters: Filters) {
        let path = if given.path.is_empty() { "/" } else { given.path.as_str() };
        let trimmed = path.trim_end_matches('/');
        let pattern = format!("(?i:{path}).*");
        let (class, criteria) = match given.path_type {
            PathType::Exact if self.options.uses_regex && path.contains(REGEX_OPERATORS) => {
                (BY_LENGTH, regex(&pattern))
            }
            PathType::Exact => (EXACT, exact(path)),
            PathType::Prefix | PathType::Other(_) if self.options.uses_regex => (BY_LENGTH, regex(&pattern)),
            PathType::Prefix if !trimmed.is_empty() => (BY_LENGTH, segments(trimmed)),
            PathType::Prefix | PathType::Other(_) => (BY_LENGTH, prefix(path)),
        };

        if let Some(target) = &self.options.rewrite
            && filters.redirect.is_none()
        {
            let whole = format!("^{pattern}$");
            filters.redirect = target.redirect(whole.clone());
            // As in ingress-nginx, a target that equals the path changes nothing.
            if filters.redirect.is_none() && target.path != path {
                filters.destination.regex_rewrite = Some(target.rewrite(whole));
            }
        }

        let backend = if filters.redirect.is_some() { None } else { Some(&given.backend) };
        let matching = matching(host, (class, Reverse([path.len(), 0, 0, 0])), criteria);
        self.add(Path { host, matching, filters, backend, is_challenge: path.starts_with(ACME_CHALLENGES) });
    }

    /// Adds a path, and checks it as the servers will.
    fn add(&mut self, path: Path<'a>) {
        let criteria = &path.matching.criteria;
        if let Err(why) = rule::check([rule::respond(criteria.clone(), 500)]) {
            // Nobody knows which requests the path was meant to take.
            self.options.closes_hosts = true;
            return self.options.faults.push(format!("a path is invalid: {why}"));
        }

        if let Err(why) = rule::check(path.filters.routes(criteria)) {
            self.options.faults.push(format!("an annotation is invalid: {why}"));
        }
        self.paths.push(path);
    }
}

impl Path<'_> {
    /// The matches on a host with regular expressions. There, ingress-nginx ignores `pathType`: each path is a prefix, and
    /// the longest wins. A restricted path has to cover as much, and an open one must not win more often.
    pub(super) fn beside_patterns(&self, options: &Options) -> Vec<Match> {
        let path = &self.matching.criteria.path_exact;
        if path.is_empty() || self.backend.is_none() {
            return vec![if options.restricts() { self.text_match() } else { self.matching.clone() }];
        }

        let precedence = (BY_LENGTH, Reverse([path.len(), 1, 0, 0]));
        if options.restricts() {
            vec![self.matching.clone(), matching(self.host, precedence, prefix(path))]
        } else {
            vec![Match { precedence, ..self.matching.clone() }]
        }
    }

    /// The match in which the prefix `/admin` also covers `/admin.php`.
    fn text_match(&self) -> Match {
        let Match { precedence, criteria } = &self.matching;
        let path = &criteria.path_segments;
        // The lengths differ for `/admin/`, which covers nothing more as text.
        if !path.is_empty() && *precedence == (BY_LENGTH, Reverse([path.len(), 0, 0, 0])) {
            return matching(self.host, *precedence, prefix(path));
        }
        self.matching.clone()
    }

    /// Whether this path matches a request's path.
    pub(super) fn may_cover(&self, path: &str) -> bool {
        let RouteHttpMatch { path_exact, path_prefix, path_segments, path_regex, .. } = &self.matching.criteria;
        if !path_regex.is_empty() {
            return weft_model::regexp::compile(&format!("^(?:{path_regex})$"))
                .is_ok_and(|pattern| pattern.is_match(path));
        }
        if !path_segments.is_empty() {
            return path.strip_prefix(path_segments).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        }
        if path_exact.is_empty() { path.starts_with(path_prefix) } else { path == path_exact }
    }

    /// Whether an application could take a request's path for one of this path, by its case or its ending.
    pub(super) fn may_resemble(&self, path: &str) -> bool {
        let RouteHttpMatch { path_exact, path_prefix, path_segments, path_regex, .. } = &self.matching.criteria;
        if !path_regex.is_empty() {
            return self.may_cover(path);
        }
        let start = [path_exact, path_prefix, path_segments].map(String::as_str).concat();
        path.to_lowercase().starts_with(&start.to_lowercase())
    }

    /// Whether the backend gets the requests with their own paths.
    pub(super) const fn is_plain(&self) -> bool {
        self.backend.is_some() && self.filters.destination.regex_rewrite.is_none()
    }

    /// The filters that redirect to HTTPS.
    pub(super) fn to_https(&self) -> Filters {
        let host = if self.host.starts_with('*') { "" } else { self.host };
        let redirect = RouteRedirect {
            scheme: "https".to_owned(),
            host: host.to_owned(),
            status: 308,
            ..RouteRedirect::default()
        };
        let admission = Admission { sources: self.filters.admission.sources.clone(), ..Admission::default() };
        Filters { redirect: Some(redirect), admission, ..Filters::default() }
    }
}

/// The filters for requests over TLS.
pub(super) fn with_hsts(mut filters: Filters) -> Filters {
    let headers = filters.destination.response_headers.get_or_insert_default();
    headers.set.insert("strict-transport-security".to_owned(), HSTS.to_owned());
    filters
}

/// Describes the client's certificate in the headers of ingress-nginx, which clients must not choose.
pub(super) fn describing(clients: &Clients, mut filters: Filters) -> Filters {
    let values = match clients {
        Clients::Anybody => return filters,
        Clients::Unverified => [Some("NONE"), None, None, None],
        Clients::Verified { passes_certificate, .. } => [
            Some("SUCCESS"),
            Some("%DOWNSTREAM_PEER_SUBJECT%"),
            Some("%DOWNSTREAM_PEER_ISSUER%"),
            passes_certificate.then_some("%DOWNSTREAM_PEER_CERT%"),
        ],
    };

    let headers = filters.destination.request_headers.get_or_insert_default();
    let names = ["ssl-client-verify", "ssl-client-subject-dn", "ssl-client-issuer-dn", "ssl-client-cert"];
    for (name, value) in names.into_iter().zip(values) {
        // A header with an empty value is not set, so the client's own one is removed in any case.
        headers.remove.extend(header_spellings(name));
        headers.set.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }
    filters
}

/// Narrows a match to the requests that no trusted load balancer has received over TLS.
pub(super) fn without_tls(mut matching: Match) -> Match {
    let name = "x-forwarded-proto".to_owned();
    matching.criteria.header.push(RouteHeader { name, exact: "https".to_owned(), invert: true, ..Default::default() });
    matching
}

/// Matches the hosts that end with a dot, before all paths.
pub(super) fn with_final_dot() -> Match {
    let criteria = RouteHttpMatch { header: vec![header_matching(":authority", r".*\.(?::[0-9]*)?")], ..prefix("/") };
    Match { precedence: (EXACT, Reverse([usize::MAX; 4])), criteria }
}

pub(super) fn all_paths(host: &str, precedence: Precedence) -> Match {
    matching(host, precedence, prefix("/"))
}

fn matching(host: &str, precedence: Precedence, mut criteria: RouteHttpMatch) -> Match {
    // In an Ingress, a wildcard stands for a single label.
    if host.starts_with('*') {
        let labels = format!(r"[^.]+(?:\.[^.]+){{{}}}", host.matches('.').count());
        criteria.header.push(header_matching(":authority", &labels));
    }
    Match { precedence, criteria }
}
