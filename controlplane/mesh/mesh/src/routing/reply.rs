//! Routes that the caller's proxy answers itself.

use weft_model::config_entry::{RouteRedirect, RouteRespond};

use super::{Criteria, Rewrite};
use crate::defaults::Defaults;

/// Redirects a request. `None` and empty fields keep the part of the URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Redirect {
    pub scheme: String,
    pub host: String,
    pub port: Option<u16>,
    pub path: Option<RedirectPath>,
    pub strip_query: bool,
    pub status: u32,
    pub headers: Vec<(String, String)>,
}

/// The new path of a redirected request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RedirectPath {
    Whole(String),
    /// Replaces a part of the path.
    Rewrite(Rewrite),
}

/// Answers a request with a fixed response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Respond {
    pub status: u32,
    pub body: String,
    pub headers: Vec<(String, String)>,
}

impl Redirect {
    pub(super) fn of(redirect: &RouteRedirect, criteria: &Criteria, by_regex: Option<Rewrite>) -> Self {
        let whole = (!redirect.path.is_empty()).then(|| RedirectPath::Whole(redirect.path.clone()));
        let prefix = || Rewrite::prefix(&criteria.path, criteria.ignore_case, &redirect.path_prefix, Defaults::Weft);
        Self {
            scheme: redirect.scheme.clone(),
            host: redirect.host.clone(),
            port: Some(redirect.port).filter(|port| *port > 0),
            path: whole.or_else(|| by_regex.or_else(prefix).map(RedirectPath::Rewrite)),
            strip_query: redirect.strip_query,
            status: if redirect.status == 0 { 301 } else { redirect.status },
            headers: redirect.headers.clone().into_iter().collect(),
        }
    }
}

impl Respond {
    pub(super) fn of(respond: &RouteRespond) -> Self {
        let headers = respond.headers.iter().map(|(name, value)| (name.clone(), value.clone()));
        Self { status: respond.status, body: respond.body.clone(), headers: headers.collect() }
    }
}
