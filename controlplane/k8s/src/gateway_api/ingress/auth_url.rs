//! Translates `auth-url` into the authorization service of a route. The gateway calls the Service behind the URL itself.

use weft_model::config_entry::RouteAuthorization;
use weft_model::{Faults, GoDuration};

use super::host_tls::Clients;
use super::hosts::Class;
use super::paths::{Path, Translated};
use super::values::{Invalid, Url, Values, list, service_in_dns, template, url};
use crate::cluster::Cluster;
use crate::kubernetes::Key;
use crate::kubernetes::api::IngressPort;

/// The default of nginx for the response of an upstream.
const TIMEOUT: GoDuration = GoDuration::from_secs(60);

/// The lines of an `auth-snippet` that only set a header which each check has anyway, in lower case.
const NEEDLESS_LINES: [&str; 9] = [
    "x-forwarded-method $request_method",
    "x-forwarded-proto $scheme",
    "x-forwarded-host $http_host",
    "x-forwarded-host $host",
    "x-forwarded-uri $request_uri",
    "x-forwarded-for $remote_addr",
    "x-original-method $request_method",
    "x-original-url $scheme://$http_host$request_uri",
    "x-real-ip $remote_addr",
];

pub(super) struct AuthUrl {
    url: Url,
    /// The settings without their service.
    pub(super) settings: RouteAuthorization,
}

/// The port of a Service that gets the checks.
pub(super) struct Target {
    pub(super) service: Key,
    pub(super) port: IngressPort,
    pub(super) has_tls: bool,
    /// The namespace whose rights the call needs: that of the Service if anybody can make the same call through an Ingress.
    pub(super) caller: String,
    /// The host that the Service receives, if it differs from that of the URL.
    pub(super) host: Option<String>,
}

impl AuthUrl {
    pub(super) fn read(values: Values<'_>) -> Result<Option<Self>, Invalid> {
        let Some(url) = values.read("auth-url", url)? else { return Ok(None) };
        values.read("auth-method", |method| if method == "GET" { Ok(()) } else { Err("must be GET".to_owned()) })?;
        values.read("auth-proxy-set-headers", |_| Err::<(), _>("is not supported".to_owned()))?;
        values.read("auth-snippet", check_snippet)?;

        let parameter = values.text("auth-signin-redirect-param").unwrap_or("rd");
        let has_slash = url.path.starts_with('/') || url.path.starts_with("{path}");
        let settings = RouteAuthorization {
            service: "service".to_owned(),
            timeout: TIMEOUT,
            path: if has_slash { url.path.clone() } else { format!("/{}", url.path) },
            // nginx sends the host of the URL without its port.
            host: url.host.clone(),
            sign_in_url: values.read("auth-signin", |value| sign_in_url(value, parameter))?.unwrap_or_default(),
            headers: list(values.text("auth-response-headers").unwrap_or_default()),
            client_headers: vec!["set-cookie".to_owned()],
            path_prefix: String::new(),
        };

        let mut faults = Faults::default();
        settings.validate("ExtAuthz", &mut faults);
        match faults.0.first() {
            Some(fault) => Err(Invalid { name: "auth-url", why: format!("cannot be used: {fault}") }),
            None => Ok(Some(Self { url, settings })),
        }
    }

    /// Finds the Service behind the URL, for the requests to `host` of an Ingress in `namespace`.
    pub(super) fn target(
        &self,
        cluster: &Cluster,
        class: Class<'_>,
        namespace: &str,
        host: &str,
    ) -> Result<Target, String> {
        let path = self.settings.path.split('?').next().unwrap_or_default();
        if let Some(service) = self.service(cluster) {
            let number = self.url.port.unwrap_or(if self.url.is_https { 443 } else { 80 });
            let is_public = is_public(cluster, class, &service, number, path);
            return Ok(Target {
                caller: if is_public { &service.namespace } else { namespace }.to_owned(),
                service,
                port: IngressPort { name: String::new(), number: Some(number) },
                has_tls: self.url.is_https,
                host: None,
            });
        }

        let named = if ["{host}", "{authority}"].contains(&self.url.host.as_str()) { host } else { &self.url.host };
        let unknown = || {
            format!(
                "auth-url names {named}{path}, which neither a Service nor an Ingress of this class serves: \
                 use a URL such as http://NAME.NAMESPACE.svc.cluster.local:PORT{path}"
            )
        };
        let (other, found) = serving_path(class, named, path).ok_or_else(unknown)?;

        // Only the host's own namespace may skip the restrictions that the host has as a whole.
        let is_own = other.ingress.namespace() == namespace;
        let is_restricted = if is_own { other.options.restricts() } else { open_path(class, named, path).is_none() };
        if !found.is_plain() || is_restricted {
            let ingress = other.ingress.key();
            return Err(format!(
                "auth-url leads to the Ingress {ingress}, which may restrict, redirect or rewrite {path}"
            ));
        }

        let backend = found.backend.and_then(|backend| backend.service.as_ref()).ok_or_else(unknown)?;
        Ok(Target {
            service: Key::new(other.ingress.namespace(), &backend.name),
            port: backend.port.clone(),
            has_tls: other.options.connection.has_tls,
            caller: other.ingress.namespace().to_owned(),
            host: other.options.upstream_host.clone(),
        })
    }

    /// The Service that the host of the URL names in the cluster's DNS.
    fn service(&self, cluster: &Cluster) -> Option<Key> {
        match self.url.host.split('.').collect::<Vec<_>>()[..] {
            [name, namespace] => Some(Key::new(namespace, name)).filter(|key| cluster.service(key).is_some()),
            _ => service_in_dns(&self.url.host),
        }
    }
}

fn paths_of<'a>(class: Class<'a>, host: &'a str) -> impl Iterator<Item = (&'a Translated<'a>, &'a Path<'a>)> {
    let positions = class.hosts.get(host).into_iter().flat_map(|found| &found.ingresses);
    let ingresses = positions.map(move |position| &class.all[*position]);
    let paths = ingresses.flat_map(|ingress| ingress.paths.iter().map(move |path| (ingress, path)));
    paths.filter(move |(_, path)| path.host == host)
}

fn serving_path<'a>(class: Class<'a>, host: &'a str, path: &str) -> Option<(&'a Translated<'a>, &'a Path<'a>)> {
    let covering = paths_of(class, host).filter(|(_, candidate)| candidate.may_cover(path));
    covering.min_by_key(|(_, candidate)| candidate.matching.precedence)
}

/// The path of an Ingress through which anybody can send a request for `path` to its backend, unchanged.
fn open_path<'a>(class: Class<'a>, host: &'a str, path: &str) -> Option<&'a Path<'a>> {
    // A check is not normalized, and a client chooses the values of its variables.
    let is_ambiguous = path.contains(['{', '%', ';', '\\', '#']) || path.contains("/.") || path.contains("//");
    let served = class.hosts.get(host)?;
    let admits_anybody = served.tls(class.all).is_ok_and(|tls| !matches!(tls.clients, Clients::Verified { .. }));
    if is_ambiguous || !admits_anybody || served.check_restrictions(host, class.all).is_err() {
        return None;
    }

    let (ingress, found) = serving_path(class, host, path)?;
    let mut restricted = paths_of(class, host).filter(|(other, _)| other.options.restricts());
    let is_overridden =
        restricted.any(|(_, other)| other.may_resemble(path) && other.matching.precedence <= found.matching.precedence);
    (found.is_plain() && !ingress.options.restricts() && !is_overridden).then_some(found)
}

/// Whether anybody can call a path at the port of a Service, through an Ingress of the Service's namespace.
fn is_public(cluster: &Cluster, class: Class<'_>, service: &Key, port: u16, path: &str) -> bool {
    let port_name = cluster.service(service).map(|service| service.port_name(port));
    let hosts = class.hosts.iter().filter(|(_, host)| host.namespace == service.namespace);
    let mut backends = hosts.filter_map(|(name, _)| open_path(class, name, path)?.backend?.service.as_ref());

    backends.any(|named| {
        let has_port = named.port.number.map_or(Some(named.port.name.as_str()) == port_name, |number| number == port);
        named.name == service.name && has_port
    })
}

/// As in ingress-nginx, the URL gets a parameter with that of the request, unless it has one.
fn sign_in_url(value: &str, parameter: &str) -> Result<String, String> {
    let url = template(value)?;
    let query = url.split_once('?').map(|(_, query)| query);
    if query.is_some_and(|query| query.split('&').any(|pair| pair.split('=').next() == Some(parameter))) {
        return Ok(url);
    }

    let separator = if query.is_some() { '&' } else { '?' };
    Ok(format!("{url}{separator}{parameter}={{scheme}}://{{authority}}{{escaped_path}}"))
}

fn check_snippet(snippet: &str) -> Result<(), String> {
    for statement in snippet.to_lowercase().split(';').filter(|statement| !statement.trim().is_empty()) {
        let words = statement.split_whitespace().collect::<Vec<_>>().join(" ");
        if !words.strip_prefix("proxy_set_header ").is_some_and(|line| NEEDLESS_LINES.contains(&line)) {
            return Err("may only set the headers that describe the request, such as X-Forwarded-Method".to_owned());
        }
    }
    Ok(())
}
