//! Routes that respond without a cluster: redirects and direct responses.

use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::route::redirect_action::{PathRewriteSpecifier, RedirectResponseCode, SchemeRewriteSpecifier};
use weft_proto::envoy::route::{DirectResponseAction, RedirectAction};

use super::rewrite::{PathRewrite, encoded, visible};
use crate::decode::Fault;
use crate::decode::refuse::refuse;
use crate::matcher::RequestAttributes;

#[derive(Clone, Debug)]
pub(crate) struct Redirect {
    pub(crate) status: u16,
    scheme: Option<String>,
    host: Option<String>,
    port: Option<u16>,
    path: NewPath,
    strips_query: bool,
}

#[derive(Clone, Debug)]
enum NewPath {
    Same,
    Fixed(String),
    Rewritten(PathRewrite),
}

/// A response with a fixed body.
#[derive(Clone, Debug)]
pub(crate) struct DirectResponse {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Redirect {
    /// Converts Envoy's `RedirectAction` message. A part of the URL that it leaves empty stays as in the request.
    /// `prefix` is the length of the path prefix that the route matches.
    pub(super) fn read(wire: &RedirectAction, prefix: Option<usize>) -> Result<Self, Fault> {
        let status = match RedirectResponseCode::try_from(wire.response_code) {
            Ok(RedirectResponseCode::MovedPermanently) => 301,
            Ok(RedirectResponseCode::Found) => 302,
            Ok(RedirectResponseCode::SeeOther) => 303,
            Ok(RedirectResponseCode::TemporaryRedirect) => 307,
            Ok(RedirectResponseCode::PermanentRedirect) => 308,
            Ok(_) | Err(_) => return Err("the response_code of a redirect is unknown".to_owned()),
        };

        // A scheme or host with anything but visible ASCII characters is ignored with a warning.
        let if_usable = |field, text: &str| visible(field, text).filter(|text| !text.is_empty());
        let scheme = match &wire.scheme_rewrite_specifier {
            Some(SchemeRewriteSpecifier::HttpsRedirect(true)) => Some("https".to_owned()),
            Some(SchemeRewriteSpecifier::HttpsRedirect(false)) | None => None,
            Some(SchemeRewriteSpecifier::SchemeRedirect(scheme)) => if_usable("scheme_redirect", scheme),
            Some(_) => return Err("this scheme_rewrite_specifier is not supported".to_owned()),
        };
        let host = if_usable("host_redirect", &wire.host_redirect);
        let port = match wire.port_redirect {
            0 => None,
            port => Some(u16::try_from(port).map_err(|_| "port_redirect is not a port")?),
        };

        let path = match &wire.path_rewrite_specifier {
            Some(PathRewriteSpecifier::PathRedirect(path)) if path.is_empty() => NewPath::Same,
            Some(PathRewriteSpecifier::PathRedirect(path)) => NewPath::Fixed(encoded(path)),
            Some(PathRewriteSpecifier::PrefixRewrite(to)) => {
                PathRewrite::read(prefix, to, None)?.map_or(NewPath::Same, NewPath::Rewritten)
            }
            Some(PathRewriteSpecifier::RegexRewrite(regex)) => NewPath::Rewritten(PathRewrite::regex(regex)?),
            Some(PathRewriteSpecifier::PathRewrite(_)) => return Err("path_rewrite is not supported".to_owned()),
            Some(_) => return Err("this path_rewrite_specifier is not supported".to_owned()),
            None => NewPath::Same,
        };

        Ok(Self { status, scheme, host, port, path, strips_query: wire.strip_query })
    }

    /// The URL that a client is redirected to: that of its request, with the configured parts replaced.
    pub(crate) fn location(&self, request: &dyn RequestAttributes) -> String {
        let header = |name| String::from_utf8_lossy(&request.header(name).unwrap_or_default()).into_owned();
        let old_scheme = header(":scheme");
        let scheme = self.scheme.as_ref().unwrap_or(&old_scheme);

        // The request's port is dropped if another one is configured, or if it is the default of a replaced scheme.
        let mut host = self.host.clone().unwrap_or_else(|| header(":authority"));
        if self.host.is_none()
            && let Some((name, old_port)) = split_port(&host)
        {
            let is_default_port = matches!((old_scheme.as_str(), old_port), ("http", "80") | ("https", "443"));
            if self.port.is_some() || (*scheme != old_scheme && is_default_port) {
                host.truncate(name.len());
            }
        }
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();

        // Without a slash, a rewritten path would become a part of the host.
        let target = self.target(&header(":path"));
        let slash = if target.starts_with('/') { "" } else { "/" };
        format!("{scheme}://{host}{port}{slash}{target}")
    }

    /// How the path of the request becomes that of the redirect, if it does not have a fixed path.
    pub(crate) const fn rewrite(&self) -> Option<&PathRewrite> {
        if let NewPath::Rewritten(rewrite) = &self.path { Some(rewrite) } else { None }
    }

    /// The new path with its query.
    fn target(&self, former: &str) -> String {
        let (_, query) = former.split_at(former.find('?').unwrap_or(former.len()));
        let mut target = match &self.path {
            // A query in the configuration replaces that of the request.
            NewPath::Fixed(path) if path.contains('?') => return path.clone(),
            NewPath::Fixed(path) => format!("{path}{query}"),
            NewPath::Rewritten(rewrite) => {
                let new = rewrite.apply(former.as_bytes());
                new.map_or_else(|| former.to_owned(), |new| String::from_utf8_lossy(&new).into_owned())
            }
            NewPath::Same => former.to_owned(),
        };
        if self.strips_query {
            target.truncate(target.find('?').unwrap_or(target.len()));
        }
        target
    }
}

/// Splits a host into name and port; `None`: it has no port.
pub(super) fn split_port(host: &str) -> Option<(&str, &str)> {
    // The colons of an IPv6 address are in brackets.
    host.rsplit_once(':').filter(|(name, _)| !name.starts_with('[') || name.ends_with(']'))
}

impl DirectResponse {
    /// `body_max` is the maximum length of the body in bytes.
    pub(super) fn read(wire: &DirectResponseAction, body_max: usize) -> Result<Self, Fault> {
        refuse!(wire, body_format);
        let body = match wire.body.as_ref().and_then(|body| body.specifier.as_ref()) {
            None => String::new(),
            Some(Specifier::InlineString(text)) => text.clone(),
            Some(Specifier::InlineBytes(bytes)) => {
                String::from_utf8(bytes.clone()).map_err(|_| "the body of a direct_response has to be UTF-8")?
            }
            Some(_) => {
                return Err("the body of a direct_response has to be inline".to_owned());
            }
        };
        if body.len() > body_max {
            return Err(format!("the body of a direct_response has {} bytes; maximum is {body_max}", body.len()));
        }

        let status = u16::try_from(wire.status).ok().filter(|status| (200..600).contains(status));
        let status = status.ok_or("the status of a direct_response has to be from 200 to 599")?;
        Ok(Self { status, body })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::borrow::Cow;
    use weft_proto::message;

    use super::*;

    /// A request over HTTP with this host and path.
    struct Get(&'static str, &'static str);

    impl RequestAttributes for Get {
        fn path(&self) -> &[u8] {
            self.1.split('?').next().unwrap().as_bytes()
        }

        fn header(&self, name: &str) -> Option<Cow<'_, [u8]>> {
            let value = match name {
                ":scheme" => "http",
                ":authority" => self.0,
                ":path" => self.1,
                _ => return None,
            };
            Some(Cow::Borrowed(value.as_bytes()))
        }
    }

    /// The expected locations are those of Envoy 1.40.
    #[test]
    fn clients_are_redirected_as_in_envoy() {
        let plain = RedirectAction::default;
        let path =
            |path: PathRewriteSpecifier| message!(RedirectAction { path_rewrite_specifier: Some(path), ..plain() });
        let fixed = |to: &str| path(PathRewriteSpecifier::PathRedirect(to.to_owned()));
        let scheme = |scheme| message!(RedirectAction { scheme_rewrite_specifier: Some(scheme), ..plain() });
        let https = || scheme(SchemeRewriteSpecifier::HttpsRedirect(true));
        let host = || message!(RedirectAction { host_redirect: "h".to_owned(), ..plain() });
        let strip = |redirect| message!(RedirectAction { strip_query: true, ..redirect });
        for (wire, from, wanted) in [
            (host(), "c:80", "http://h/ab?q"),
            (message!(RedirectAction { port_redirect: 81, ..host() }), "c", "http://h:81/ab?q"),
            (message!(RedirectAction { port_redirect: 81, ..plain() }), "c:80", "http://c:81/ab?q"),
            (message!(RedirectAction { port_redirect: 81, ..plain() }), "[::1]", "http://[::1]:81/ab?q"),
            (https(), "c:80", "https://c/ab?q"),
            (https(), "c:81", "https://c:81/ab?q"),
            (https(), "[::1]:80", "https://[::1]/ab?q"),
            (scheme(SchemeRewriteSpecifier::SchemeRedirect("http".to_owned())), "c:80", "http://c:80/ab?q"),
            (fixed("/n"), "c:80", "http://c:80/n?q"),
            (fixed("/n?x"), "c", "http://c/n?x"),
            (fixed("/n ä"), "c", "http://c/n%20%C3%A4?q"),
            (message!(RedirectAction { host_redirect: "h h".to_owned(), ..fixed("/n") }), "c", "http://c/n?q"),
            (strip(fixed("/n?x")), "c", "http://c/n?x"),
            (strip(fixed("/n")), "c", "http://c/n"),
            (strip(host()), "c", "http://h/ab"),
            (path(PathRewriteSpecifier::PrefixRewrite("/n".to_owned())), "c", "http://c/nb?q"),
            (path(PathRewriteSpecifier::PrefixRewrite("n".to_owned())), "c", "http://c/nb?q"),
            (strip(path(PathRewriteSpecifier::PrefixRewrite("/n".to_owned()))), "c", "http://c/nb"),
            (plain(), "c", "http://c/ab?q"),
        ] {
            let redirect = Redirect::read(&wire, Some(2)).unwrap();
            assert_eq!(redirect.location(&Get(from, "/ab?q")), wanted, "{wire:?}");
        }
    }

    #[test]
    fn long_bodies_and_invalid_statuses_are_rejected() {
        let read = |status, body: &str| {
            let body = message!(weft_proto::envoy::core::DataSource {
                specifier: Some(Specifier::InlineString(body.to_owned())),
            });
            DirectResponse::read(&message!(DirectResponseAction { status, body: Some(body), body_format: None }), 4)
        };
        assert_eq!(read(503, "busy").unwrap().body, "busy");
        assert!(read(503, "busy!").is_err() && read(199, "").is_err() && read(600, "").is_err());
    }
}
