//! The annotations of other controllers on an Ingress. Those of ingress-nginx that weft can obey become options. If another
//! one may be a restriction, its requests fail.

use weft_model::GoDuration;
use weft_model::config_entry::{ClientRateLimit, RouteCors, RouteRedirect, SourceRanges, SourceRule};

use super::auth_url::AuthUrl;
use super::features;
use super::host_tls::{self, Clients, HostTls};
use super::nginx::{self, Support};
use super::redirects::{self, RewriteTarget};
use super::values::{Invalid, NGINX, Values, list, literal, seconds, size, switch};
use crate::gateway_api::rule::Connection;
use crate::gateway_api::traffic_policy::check_ranges;
use crate::kubernetes::api::Ingress;

/// Annotations with the former prefix of ingress-nginx, which charts still ship beside the current ones.
const FORMER: [&str; 4] = ["force-ssl-redirect", "proxy-body-size", "proxy-read-timeout", "proxy-send-timeout"];

/// Parts of the domains in the annotations of ingress controllers.
const CONTROLLERS: [&str; 16] = [
    "ingress",
    "nginx",
    "haproxy",
    "traefik",
    "konghq.com",
    "projectcontour.io",
    "apisix",
    "higress.io",
    "zalando.org",
    "getambassador.io",
    "networking.gke.io",
    "bunkerweb.io",
    "ngrok.com",
    "f5.com",
    "pomerium",
    "contour.heptio.com",
];

/// The defaults of ingress-nginx for CORS.
const CORS_METHODS: &str = "GET,PUT,POST,DELETE,PATCH,OPTIONS";
const CORS_HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";

/// What the annotations of an Ingress ask for.
#[derive(Default)]
pub(super) struct Options {
    /// Whether a host with TLS is also served without it.
    pub(super) allows_plain_text: bool,
    /// Whether plain requests are redirected even if the host has no TLS here.
    pub(super) forces_https: bool,
    pub(super) uses_regex: bool,
    pub(super) rewrite: Option<RewriteTarget>,
    pub(super) app_root: Option<String>,
    pub(super) upstream_host: Option<String>,
    pub(super) forwarded_prefix: Option<String>,
    pub(super) is_grpc: bool,
    pub(super) connection: Connection,
    pub(super) redirect: Option<RouteRedirect>,
    pub(super) auth_url: Option<AuthUrl>,
    pub(super) rate_limit: Option<ClientRateLimit>,
    pub(super) host_tls: HostTls,
    pub(super) idle_seconds: Option<u32>,
    /// The maximum size of a request body in bytes.
    pub(super) body_limit: Option<u64>,
    has_cors: bool,
    omits_credentials: bool,
    cors_seconds: Option<u32>,
    lists: Vec<SourceRanges>,
    /// The annotations that cannot be obeyed, each with the reason.
    pub(super) faults: Vec<String>,
    /// The annotations that are ignored, or work differently, although a user may rely on them.
    pub(super) notices: Vec<String>,
    /// Whether one of the faults may restrict more than the paths of this Ingress.
    pub(super) closes_hosts: bool,
}

impl Options {
    pub(super) fn read(ingress: &Ingress) -> Self {
        let mut options = Self::default();
        for (key, value) in ingress.annotations() {
            let Some((domain, name)) = key.split_once('/') else { continue };
            let value = value.trim();
            let outcome = if key == "ingress.kubernetes.io/ssl-redirect" {
                // ingress-nginx no longer reads it, so it must not turn the redirect off.
                Ok(())
            } else if domain == NGINX || (domain == "ingress.kubernetes.io" && FORMER.contains(&name)) {
                options.set(name, value)
            } else if key == "kubernetes.io/ingress.allow-http" {
                switch(value).map(|is_allowed| options.forces_https |= !is_allowed)
            } else if CONTROLLERS.iter().any(|part| domain.contains(part)) {
                Err("belongs to another controller: remove it if it has no effect".to_owned())
            } else {
                Ok(())
            };

            if let Err(why) = outcome {
                options.faults.push(format!("the annotation {key} {why}"));
                let hides_paths = name == "use-regex";
                let is_of_host = nginx::find(name).is_some_and(|row| row.support == Support::ClosesHost);
                options.closes_hosts |= domain != NGINX || hides_paths || is_of_host;
            }
        }

        if let Some(ranges) = options.sources().ranges() {
            options.faults.extend(check_ranges(&ranges, "all annotations together: SourceRanges").err());
        }
        options.add_features(Values(ingress));
        options
    }

    fn add_features(&mut self, values: Values<'_>) {
        let mut faults = Vec::new();
        let mut differences = Vec::new();
        self.auth_url = noting(AuthUrl::read(values), &mut faults);
        self.rate_limit = noting(features::rate_limit(values), &mut faults);
        self.redirect = noting(redirects::redirect(values), &mut faults);

        let host_tls = host_tls::read(values, &mut differences);
        self.closes_hosts |= host_tls.is_err();
        self.host_tls = noting(host_tls, &mut faults);

        let ignored = |Invalid { name, why }| Invalid { name, why: format!("is ignored, because it {why}") };
        self.connection.affinity = noting(features::affinity(values).map_err(ignored), &mut differences);
        if self.connection.has_tls && self.connection.affinity.is_some() {
            self.notices.push("a backend with TLS has no affinity".to_owned());
        }

        let sentence = |Invalid { name, why }| format!("the annotation {NGINX}/{name} {why}");
        self.faults.extend(faults.into_iter().map(sentence));
        self.notices.extend(differences.into_iter().map(sentence));
    }

    /// Reads one annotation of ingress-nginx. The error continues a sentence that begins with its name.
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "ssl-redirect" => self.allows_plain_text = !switch(value)?,
            "force-ssl-redirect" => self.forces_https |= switch(value)?,
            "use-regex" => self.uses_regex |= switch(value)?,
            "rewrite-target" => {
                self.uses_regex = true;
                self.rewrite = Some(RewriteTarget::parse(value)?);
            }
            "app-root" => self.app_root = Some(literal(value)?),
            "upstream-vhost" if ["$host", "$http_host", "$best_http_host"].contains(&value) => {}
            "upstream-vhost" => self.upstream_host = Some(literal(value)?),
            "x-forwarded-prefix" => self.forwarded_prefix = Some(literal(value)?),
            "backend-protocol" => {
                let protocol = value.to_uppercase();
                if !["HTTP", "HTTPS", "GRPC", "GRPCS"].contains(&protocol.as_str()) {
                    return Err("must be HTTP, HTTPS, GRPC or GRPCS".to_owned());
                }
                self.is_grpc = protocol.starts_with("GRPC");
                self.connection.has_tls = protocol.ends_with('S');
            }
            "proxy-read-timeout" | "proxy-send-timeout" => {
                self.idle_seconds = self.idle_seconds.max(Some(seconds(value)?))
            }
            "proxy-body-size" => self.body_limit = self.body_limit.into_iter().chain(size(value)?).min(),

            // cert-manager writes this on the Ingresses for its challenges.
            "allowlist-source-range" | "whitelist-source-range" if list(value) == ["0.0.0.0/0", "::/0"] => {}
            "allowlist-source-range" | "whitelist-source-range" => {
                self.add_list(SourceRanges { allow: list(value), ..SourceRanges::default() })?;
            }
            "denylist-source-range" => self.add_list(SourceRanges { deny: list(value), ..SourceRanges::default() })?,

            "enable-cors" => self.has_cors = switch(value)?,
            "cors-allow-credentials" => self.omits_credentials = !switch(value)?,
            "cors-max-age" => self.cors_seconds = Some(seconds(value)?),
            _ => self.skip(name, value)?,
        }
        Ok(())
    }

    /// Fails unless it is safe to serve the Ingress without an annotation.
    fn skip(&mut self, name: &str, value: &str) -> Result<(), String> {
        let Some(row) = nginx::find(name) else {
            self.notices.push(format!("the annotation {NGINX}/{name} is ignored, as it is by ingress-nginx"));
            return Ok(());
        };

        // These values turn a feature off.
        if ["", "false", "off", "0"].iter().any(|off| value.eq_ignore_ascii_case(off)) {
            return Ok(());
        }
        match row.support {
            // Those that are carried over are read together with others.
            Support::Carried | Support::Harmless => {}
            Support::Missing => {
                self.notices.push(format!("the annotation {NGINX}/{name} is ignored, so {}", row.effect))
            }
            Support::ClosesPaths | Support::ClosesHost => {
                return Err("is not supported: remove it if the application can do without it".to_owned());
            }
        }
        Ok(())
    }

    fn add_list(&mut self, ranges: SourceRanges) -> Result<(), String> {
        check_ranges(&ranges, "is invalid: SourceRanges")?;
        self.lists.push(ranges);
        Ok(())
    }

    pub(super) fn sources(&self) -> SourceRule {
        SourceRule::of(&self.lists)
    }

    /// Whether the Ingress refuses any requests.
    pub(super) fn restricts(&self) -> bool {
        let has_policy = self.auth_url.is_some() || self.rate_limit.is_some();
        let needs_certificate = matches!(self.host_tls.clients, Clients::Verified { .. });
        has_policy || needs_certificate || !self.faults.is_empty() || !self.sources().is_open()
    }

    pub(super) fn cors(&self, ingress: &Ingress) -> Option<RouteCors> {
        if !self.has_cors {
            return None;
        }

        let items = |name: &str, default| list(ingress.annotation(&format!("{NGINX}/{name}")).unwrap_or(default));
        let allow_origins = items("cors-allow-origin", "*");
        Some(RouteCors {
            // nginx answers with the origin `*`, for which browsers refuse credentials. weft would repeat each origin.
            allow_credentials: !self.omits_credentials && !allow_origins.iter().any(|origin| origin == "*"),
            allow_origins,
            allow_methods: items("cors-allow-methods", CORS_METHODS),
            allow_headers: items("cors-allow-headers", CORS_HEADERS),
            expose_headers: items("cors-expose-headers", ""),
            max_age: GoDuration::from_secs(self.cors_seconds.unwrap_or(1_728_000).into()),
        })
    }
}

/// The value, or else its default after the error was noted.
fn noting<T: Default>(outcome: Result<T, Invalid>, errors: &mut Vec<Invalid>) -> T {
    outcome.map_err(|error| errors.push(error)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn options(name: &str, value: &str) -> Options {
        let mut ingress = Ingress::default();
        ingress.metadata.annotations = Some([(format!("{NGINX}/{name}"), value.to_owned())].into());
        Options::read(&ingress)
    }

    #[test]
    fn each_annotation_has_one_row_and_the_effect_of_that_row() {
        let mut seen = BTreeSet::new();
        for (row, name) in nginx::ROWS.iter().flat_map(|row| row.names.split(' ').map(move |name| (row, name))) {
            assert!(!name.is_empty() && seen.insert(name), "{name}");

            let Options { faults, notices, closes_hosts, .. } = options(name, "true");
            let is_unsupported = faults.iter().any(|fault| fault.contains("is not supported"));
            let expected = match row.support {
                Support::Carried if !is_unsupported => continue,
                Support::Carried | Support::Harmless => (false, false, false),
                Support::Missing => (false, false, true),
                Support::ClosesPaths => (true, false, false),
                Support::ClosesHost => (true, true, false),
            };
            assert_eq!((is_unsupported, closes_hosts, !notices.is_empty()), expected, "{name}");
        }
    }

    #[test]
    fn what_has_no_effect_in_ingress_nginx_closes_nothing() {
        for (name, value) in [("set-real-ip-from", "10.0.0.0/8"), ("enable-modsecurity", "false"), ("limit-rps", "0")] {
            assert!(!options(name, value).restricts(), "{name}");
        }
        assert_eq!(options("set-real-ip-from", "10.0.0.0/8").notices.len(), 1);
    }
}
