//! Reads the values of ingress-nginx's annotations.

use crate::kubernetes::Key;
use crate::kubernetes::api::Ingress;

pub(super) const NGINX: &str = "nginx.ingress.kubernetes.io";

/// The variables of nginx that have a counterpart in the templates of `ExtAuthz`.
const VARIABLES: [(&str, &str); 8] = [
    ("host", "{host}"),
    ("http_host", "{authority}"),
    ("best_http_host", "{authority}"),
    ("scheme", "{scheme}"),
    ("pass_access_scheme", "{scheme}"),
    ("request_method", "{method}"),
    ("request_uri", "{path}"),
    ("escaped_request_uri", "{escaped_path}"),
];

/// The annotations of ingress-nginx on one Ingress, for the features that need several of them.
#[derive(Clone, Copy)]
pub(super) struct Values<'a>(pub(super) &'a Ingress);

/// An annotation that cannot be obeyed. The reason continues a sentence that begins with its name.
pub(super) struct Invalid {
    pub(super) name: &'static str,
    pub(super) why: String,
}

/// A URL whose host and path may contain variables.
#[derive(Clone)]
pub(super) struct Url {
    pub(super) is_https: bool,
    pub(super) host: String,
    pub(super) port: Option<u16>,
    /// With the query; may be empty.
    pub(super) path: String,
}

impl<'a> Values<'a> {
    /// `None` if the annotation is missing or empty.
    pub(super) fn text(self, name: &str) -> Option<&'a str> {
        self.0.annotation(&format!("{NGINX}/{name}")).map(str::trim).filter(|value| !value.is_empty())
    }

    pub(super) fn read<T>(
        self,
        name: &'static str,
        parse: impl FnOnce(&'a str) -> Result<T, String>,
    ) -> Result<Option<T>, Invalid> {
        self.text(name).map(parse).transpose().map_err(|why| Invalid { name, why })
    }
}

pub(super) fn switch(value: &str) -> Result<bool, String> {
    value.to_lowercase().parse().map_err(|_| format!("must be true or false, not {value:?}"))
}

pub(super) fn number(value: &str) -> Result<u32, String> {
    value.parse().map_err(|_| format!("must be a number, not {value:?}"))
}

pub(super) fn seconds(value: &str) -> Result<u32, String> {
    value.strip_suffix('s').unwrap_or(value).parse().map_err(|_| format!("must be a number of seconds, not {value:?}"))
}

/// A size such as `8m` in bytes. `None` for 0, which sets no limit.
pub(super) fn size(value: &str) -> Result<Option<u64>, String> {
    let invalid = || format!("must be a size such as 512k, 8m or 1g, not {value:?}");
    let digits = value.trim_end_matches(char::is_alphabetic);
    let unit: u64 = match &value[digits.len()..] {
        "" => 1,
        "k" | "K" => 1 << 10,
        "m" | "M" => 1 << 20,
        "g" | "G" => 1 << 30,
        _ => return Err(invalid()),
    };

    let bytes = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(unit)).ok_or_else(invalid)?;
    Ok((bytes > 0).then_some(bytes))
}

pub(super) fn list(value: &str) -> Vec<String> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

pub(super) fn literal(value: &str) -> Result<String, String> {
    if value.contains('$') { Err("cannot contain nginx variables".to_owned()) } else { Ok(value.to_owned()) }
}

/// Replaces the variables of nginx, such as `$host`, with those of weft, such as `{host}`.
pub(super) fn template(value: &str) -> Result<String, String> {
    let mut pieces = value.split('$');
    let mut template = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let end = piece.find(|next: char| !next.is_ascii_alphanumeric() && next != '_').unwrap_or(piece.len());
        let (name, rest) = match piece.strip_prefix('{').and_then(|inner| inner.split_once('}')) {
            Some(in_braces) => in_braces,
            None => piece.split_at(end),
        };

        let known = VARIABLES.iter().find(|(known, _)| *known == name);
        let (_, variable) = known.ok_or_else(|| format!("cannot contain the nginx variable ${name}"))?;
        template.extend([variable, rest]);
    }
    Ok(template)
}

pub(super) fn url(value: &str) -> Result<Url, String> {
    let invalid = || format!("must be a URL that begins with http:// or https://, not {value:?}");
    let template = template(value)?;
    let (scheme, rest) = template.split_once("://").ok_or_else(invalid)?;
    if !["http", "https", "{scheme}"].contains(&scheme) {
        return Err(invalid());
    }

    let path_start = [rest.find(['/', '?']), rest.find("{path}")].into_iter().flatten().min();
    let (authority, path) = rest.split_at(path_start.unwrap_or(rest.len()));
    let (host, port) = match authority.split_once(':') {
        Some((host, port)) => (host, Some(port.parse().map_err(|_| invalid())?)),
        None => (authority, None),
    };
    if host.is_empty() {
        return Err(invalid());
    }
    Ok(Url { is_https: scheme == "https", host: host.to_lowercase(), port, path: path.to_owned() })
}

/// The Service that a host names as `NAME.NAMESPACE.svc`, with or without the usual domain of a cluster.
pub(super) fn service_in_dns(host: &str) -> Option<Key> {
    match host.trim_end_matches('.').split('.').collect::<Vec<_>>()[..] {
        [name, namespace, "svc"] | [name, namespace, "svc", _, "local"] => Some(Key::new(namespace, name)),
        _ => None,
    }
}
