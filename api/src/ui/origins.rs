//! The agents that a page may use when its own agent is away. Browsers let a page call another origin only if the page's
//! content security policy names it, and if the other agent names the page's origin in its responses (CORS).

use futures::FutureExt as _;
use http::HeaderValue;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ORIGIN, VARY,
};
use weft_host::http_settings::Origin;
use weft_http::Router;

/// The origins, each after a space.
pub(super) fn list(origins: &[Origin]) -> String {
    origins.iter().flat_map(|origin| [" ", origin.as_str()]).collect()
}

/// Lets the pages of `origins` read the responses of `api`.
pub(super) fn allow(origins: &[Origin], api: Router) -> Router {
    if origins.is_empty() {
        return api;
    }

    let origins = origins.to_vec();
    Router::new(move |request| {
        let page = request.headers().get(ORIGIN).filter(|page| origins.iter().any(|origin| **page == *origin.as_str()));
        let page = page.cloned();

        let allowing = api.answer(request).map(|mut response| {
            let headers = response.headers_mut();
            headers.append(VARY, HeaderValue::from_static("Origin"));
            if let Some(page) = page {
                headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
                headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, PUT, POST, DELETE"));
                headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("X-Consul-Token, X-Weft-Names"));
                headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
                headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
            }
            response
        });
        allowing.boxed()
    })
}
