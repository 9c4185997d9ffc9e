//! The parts of a request that matchers read: its path, headers, query parameters, cookies and claims.

use serde_json::Value;

/// The attributes of a request that RBAC rules and routes match.
pub(crate) trait RequestAttributes {
    /// The request's path without its query.
    fn path(&self) -> &[u8];
    /// The value of a request header; the values of several headers with this name are joined by commas. The name is in
    /// lower case, and may be `:method`, `:path`, `:scheme` or `:authority`.
    fn header(&self, name: &str) -> Option<std::borrow::Cow<'_, [u8]>>;
    /// Calls `see` with the value of each request header with this name.
    fn each_value(&self, name: &str, see: &mut dyn FnMut(&[u8])) {
        if let Some(value) = self.header(name) {
            see(&value);
        }
    }
    /// The claim of the request's valid token at this path, whose first element names the provider.
    fn claim(&self, _path: &[String]) -> Option<&Value> {
        None
    }
}

/// The name of a header as [`RequestAttributes`] know it: in lower case, and `:authority` for `host`.
pub(crate) fn header_name(name: &str) -> String {
    match name.to_ascii_lowercase() {
        name if name == "host" => ":authority".to_owned(),
        name => name,
    }
}

/// Whether a request with this `content-type` calls a gRPC method, as in Envoy.
pub(crate) fn is_grpc(content_type: &[u8]) -> bool {
    content_type.strip_prefix(b"application/grpc").is_some_and(|rest| matches!(rest.first(), None | Some(b'+')))
}

/// The value of the first query parameter with this name, as the client has written it.
pub(crate) fn query_parameter(request: &dyn RequestAttributes, name: &str) -> Option<Vec<u8>> {
    let target = request.header(":path")?;
    let start = target.iter().position(|byte| *byte == b'?')? + 1;

    for parameter in target.get(start..)?.split(|byte| *byte == b'&') {
        let length = parameter.iter().position(|byte| *byte == b'=').unwrap_or(parameter.len());
        let (key, value) = parameter.split_at(length);
        if key == name.as_bytes() {
            return Some(value.strip_prefix(b"=").unwrap_or_default().to_vec());
        }
    }
    None
}

/// The value of the first cookie with this name, without quotes.
pub(crate) fn cookie(request: &dyn RequestAttributes, name: &str) -> Option<Vec<u8>> {
    let mut first: Option<Vec<u8>> = None;
    request.each_value("cookie", &mut |line| {
        if first.is_some() {
            return;
        }

        let mut pairs = line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let value = pairs.find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="));
        if let Some(value) = value {
            let unquoted = value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\""));
            first = Some(unquoted.unwrap_or(value).to_vec());
        }
    });
    first
}
