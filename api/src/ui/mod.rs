//! Serves the web UI: static files that hold no data, so they need no token. The scripts read the REST API.
//!
//! ```text
//! GET /ui/app.js ───────────> the file
//! GET /ui/dc1/services/web ─> index.html, whose script draws the page of this address
//! ```

mod files;
mod origins;
mod source;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use axum::routing::{get, get_service};
use bytes::Bytes;
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, ETAG, IF_NONE_MATCH, LOCATION, REFERRER_POLICY, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::{HeaderName, StatusCode, Uri};
use sha2::{Digest as _, Sha256};
use tower::service_fn;
use tower_http::compression::Compression;

pub use self::origins::Origin;
use crate::answer::{Answer, Layout};
use crate::error::ApiError;
use crate::query::{Plus, unescape};
use crate::service::Router;

const INDEX: &str = "index.html";
/// The place in `index.html` for the origins of the agents that the page may use.
const AGENTS: &str = r#"name="weft-agents" content=""#;
const POLICY: &str = "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'";

/// The settings of an agent's web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ui {
    /// The path of the UI, with a slash at both ends.
    content_path: String,
    /// A directory with files to serve instead of those in the binary.
    dir: Option<PathBuf>,
    /// The agents whose pages may use each other's API.
    agents: Vec<Origin>,
}

impl Ui {
    /// The default path of the UI. The links in `index.html` begin with it.
    pub const CONTENT_PATH: &str = "/ui/";

    /// Creates the settings. The slashes at the ends of `content_path` are optional.
    ///
    /// # Errors
    /// The reason why the UI cannot be served at `content_path`.
    pub fn new(content_path: &str, dir: Option<PathBuf>, agents: Vec<Origin>) -> Result<Self, String> {
        let names = content_path.trim_matches('/');
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_');
        if !names.split('/').all(|name| !name.is_empty() && name.chars().all(is_plain)) {
            return Err(format!("{content_path:?} is invalid: expected a path of letters, digits, - and _, like /ui/"));
        }
        if names.split('/').next() == Some("v1") {
            return Err(format!("{content_path:?} is invalid: the HTTP API is under /v1/"));
        }
        Ok(Self { content_path: format!("/{names}/"), dir, agents })
    }

    /// The path of the UI, with a slash at both ends.
    #[must_use]
    pub fn content_path(&self) -> &str {
        &self.content_path
    }

    /// A router that serves the UI, and passes all other requests to `api`.
    pub fn before(self, api: Router) -> Router {
        let api = origins::allow(&self.agents, api);
        let (path, ui) = (self.content_path.clone(), Arc::new(self));
        let home = {
            let ui = Arc::clone(&ui);
            get(move |uri: Uri| std::future::ready(ui.redirect(&uri))).fallback_service(api.clone())
        };
        let files = get_service(Compression::new(service_fn(move |request: Request| {
            let (ui, (head, _)) = (Arc::clone(&ui), request.into_parts());
            async move { Ok::<_, Infallible>(ui.respond(&head).await) }
        })));
        axum::Router::new()
            .route("/", home.clone())
            .route(path.trim_end_matches('/'), home)
            .route(&path, files.clone())
            .route(&format!("{path}{{*rest}}"), files)
            .fallback_service(api)
            .into()
    }

    /// Not a permanent redirect: browsers would keep it after the content path has changed.
    fn redirect(&self, uri: &Uri) -> Response {
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let answer = Answer::empty().status(StatusCode::FOUND);
        answer.header(LOCATION, &format!("{}{query}", self.content_path)).into_response(Layout::Compact)
    }

    async fn respond(&self, head: &Parts) -> Response {
        let answer = match self.find(head).await {
            Some((content_type, content)) => unless_unchanged(head, content_type, content),
            None => ApiError::not_found("The web UI has no such file").into(),
        };
        answer
            // Browsers must ask again each time, so that nobody runs old scripts after an upgrade.
            .constant(CACHE_CONTROL, "no-cache")
            .header(CONTENT_SECURITY_POLICY, &format!("{POLICY}; connect-src 'self'{}", origins::list(&self.agents)))
            .constant(X_CONTENT_TYPE_OPTIONS, "nosniff")
            .constant(REFERRER_POLICY, "no-referrer")
            .constant(VARY, "Accept")
            .into_response(Layout::Compact)
    }

    /// The file at the request's path, else `index.html` for the address of a page. The address of a key may end like
    /// the name of a file, so the header `Accept` tells a page from a missing script.
    async fn find(&self, head: &Parts) -> Option<(&'static str, Bytes)> {
        let path = unescape(head.uri.path().strip_prefix(&self.content_path)?, Plus::IsItself).ok()?;
        if let Some(content_type) = source::content_type(&path).filter(|_| path != INDEX) {
            if let Some(content) = source::read(self.dir.as_ref(), &path).await {
                return Some((content_type, content));
            }
            if !header(head, &ACCEPT).contains("text/html") {
                return None;
            }
        }
        let index = source::read(self.dir.as_ref(), INDEX).await?;
        let index = String::from_utf8_lossy(&index).replace(Self::CONTENT_PATH, &self.content_path);
        let index = index.replace(AGENTS, &format!("{AGENTS}{}", origins::list(&self.agents)));
        Some((source::content_type(INDEX)?, index.into()))
    }
}

/// The file, or status 304 if the browser has it. The ETag is weak, because it also stands for the compressed file.
fn unless_unchanged(head: &Parts, content_type: &'static str, content: Bytes) -> Answer {
    let digest: String = Sha256::digest(&content).iter().take(16).map(|byte| format!("{byte:02x}")).collect();
    let answer = match header(head, &IF_NONE_MATCH).contains(&digest) {
        true => Answer::empty().status(StatusCode::NOT_MODIFIED),
        false => Answer::bytes(content_type, content),
    };
    answer.header(ETAG, &format!("W/\"{digest}\""))
}

fn header<'a>(head: &'a Parts, name: &HeaderName) -> &'a str {
    head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
