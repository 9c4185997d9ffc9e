//! The annotations of ingress-nginx that redirect requests or rewrite their paths.

use weft_model::config_entry::{RouteRedirect, RouteRegexRewrite};

use super::values::{Invalid, Url, Values, literal, number, url};

/// The value of `rewrite-target`.
pub(super) struct RewriteTarget {
    /// The redirect without its path. nginx redirects if the target is a URL.
    pub(super) origin: Option<RouteRedirect>,
    /// The new path, in which `$1` stands for the first group of the old one.
    pub(super) path: String,
}

impl RewriteTarget {
    pub(super) fn parse(value: &str) -> Result<Self, String> {
        let mut origin = None;
        let mut path = value;
        if let Some(rest) = value.strip_prefix("https://").or(value.strip_prefix("http://")) {
            path = rest.find(['/', '?', '$']).map_or("", |start| &rest[start..]);
            let fixed = url(&value[..value.len() - path.len()]).map_err(|_| "must have a fixed host".to_owned())?;
            origin = Some(RouteRedirect { status: 302, ..at_origin(&fixed) });
        }

        // Proxies keep the request's query by themselves, unless a fixed one replaces it.
        let has_variables = path.split('$').skip(1).any(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()));
        let has_query = path.contains('?') && (origin.is_none() || path.contains('$'));
        let is_relative = origin.is_none() && !path.starts_with(['/', '$']);
        if has_variables || has_query || is_relative || path.contains('\\') {
            return Err("must be a path or a URL, without a query and with no other variables than $1 to $9".to_owned());
        }
        Ok(Self { origin, path: path.to_owned() })
    }

    /// The rewrite of the paths that match a pattern. As in nginx, a group that the pattern lacks is empty.
    pub(super) fn rewrite(&self, pattern: String) -> RouteRegexRewrite {
        let groups = weft_model::regexp::compile(&pattern).map_or(0, |compiled| compiled.captures_len() - 1);

        let mut pieces = self.path.split('$');
        let mut substitution = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (digit, text) = piece.split_at(1);
            if digit.parse().is_ok_and(|group: usize| group <= groups) {
                substitution.extend(["\\", digit]);
            }
            substitution.push_str(text);
        }
        if substitution.is_empty() {
            substitution.push('/');
        }
        RouteRegexRewrite { pattern, substitution }
    }

    /// The redirect of the paths that match a pattern, if the target is a URL.
    pub(super) fn redirect(&self, pattern: String) -> Option<RouteRedirect> {
        let origin = self.origin.clone()?;
        if self.path.contains('$') {
            return Some(RouteRedirect { regex_rewrite: Some(self.rewrite(pattern)), ..origin });
        }
        Some(RouteRedirect { path: format!("/{}", self.path.strip_prefix('/').unwrap_or(&self.path)), ..origin })
    }
}

pub(super) fn redirect(values: Values<'_>) -> Result<Option<RouteRedirect>, Invalid> {
    let kinds =
        [("temporal-redirect", "temporal-redirect-code", 302), ("permanent-redirect", "permanent-redirect-code", 301)];
    for (name, code, default) in kinds {
        if let Some(redirect) = values.read(name, redirect_to)? {
            return Ok(Some(RouteRedirect { status: values.read(code, number)?.unwrap_or(default), ..redirect }));
        }
    }
    Ok(None)
}

fn redirect_to(value: &str) -> Result<RouteRedirect, String> {
    let keeps_path = value.ends_with("$request_uri");
    let target = url(&literal(value.strip_suffix("$request_uri").unwrap_or(value))?)?;
    if target.path.contains(['?', '#']) || (keeps_path && !target.path.is_empty()) {
        return Err("must be a URL without a query, or a host with $request_uri".to_owned());
    }

    let path = if target.path.is_empty() && !keeps_path { "/" } else { &target.path };
    Ok(RouteRedirect { path: path.to_owned(), strip_query: !keeps_path, ..at_origin(&target) })
}

fn at_origin(target: &Url) -> RouteRedirect {
    RouteRedirect {
        scheme: if target.is_https { "https" } else { "http" }.to_owned(),
        host: target.host.clone(),
        port: target.port.unwrap_or_default(),
        ..RouteRedirect::default()
    }
}
