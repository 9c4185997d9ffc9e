//! The request to the HTTP authorization service of a gateway's route, and the meaning of its response. For Envoy,
//! `route_authorizer.lua` in the crate `weft-xds` does the same.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::authorize::{Allowed, is_hop_header, lines};
use super::exchange::Done;
use super::reply::LocalReply;
use crate::access_log::agent::RULE_HEADER;
use crate::filter::RouteCheck;
use crate::http1::head::Head;
use crate::http1::request::line;
use crate::tls::ClientCertificate;

/// All but the unreserved characters of a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The head of the request to the service. `client` is the address of the client whose request has the head `original`.
pub(super) fn request(
    check: &RouteCheck,
    original: &[u8],
    client: &str,
    certificate: Option<&ClientCertificate>,
) -> Vec<u8> {
    let method = Head(original).header(":method").unwrap_or_default();
    let path = Head(original).path();

    // The service believes these headers, so clients must not choose them.
    let described: [(&str, &[u8]); 10] = [
        ("x-forwarded-method", method),
        ("x-forwarded-proto", &expand("{scheme}", original)),
        ("x-forwarded-host", &expand("{authority}", original)),
        ("x-forwarded-uri", path),
        ("x-forwarded-for", client.as_bytes()),
        ("x-real-ip", client.as_bytes()),
        ("x-original-method", method),
        ("x-original-uri", path),
        ("x-original-url", &expand("{scheme}://{authority}{path}", original)),
        ("x-auth-request-redirect", path),
    ];

    let check_method = if check.is_forward_auth { b"GET" } else { method };
    let mut head = [check_method, b" ", &expand(&check.path, original), b" HTTP/1.1\r\n"].concat();
    line(&mut head, "host", &expand(&check.host, original));
    line(&mut head, "content-length", b"0");
    for (name, value) in described {
        line(&mut head, name, value);
    }
    if let Some(ClientCertificate { subject, issuer, pem }) = certificate {
        line(&mut head, "ssl-client-verify", b"SUCCESS");
        line(&mut head, "ssl-client-subject-dn", subject.as_bytes());
        line(&mut head, "ssl-client-issuer-dn", issuer.as_bytes());
        line(&mut head, "ssl-client-cert", pem.as_bytes());
    }

    for (name, value) in end_to_end_headers(original) {
        let is_replaced = name.starts_with("ssl-client-") || described.iter().any(|(own, _)| *own == name);
        if !is_replaced && !name.contains('_') && !["accept-encoding", "forwarded"].contains(&name.as_str()) {
            line(&mut head, &name, value);
        }
    }
    head.extend(b"\r\n");
    head
}

/// The header changes for an allowed request, or the reply to a refused one.
pub(super) fn decision(check: &RouteCheck, original: &[u8], answer: &Done, body: &[u8]) -> Result<Allowed, LocalReply> {
    if answer.status == 200 || (check.is_forward_auth && answer.status < 300) {
        return Ok(approval(check, original, &answer.head));
    }

    let needs_sign_in = answer.status == 401 && !check.sign_in_url.is_empty();
    let mut headers = Vec::new();
    for (name, value) in end_to_end_headers(&answer.head) {
        if name == "set-cookie" || (!needs_sign_in && name != RULE_HEADER) {
            line(&mut headers, &name, value);
        }
    }

    if needs_sign_in {
        line(&mut headers, "location", &expand(&check.sign_in_url, original));
        return Err(LocalReply { headers, ..LocalReply::new(302, "") });
    }
    Err(LocalReply { headers, ..LocalReply::new(answer.status, &String::from_utf8_lossy(body)) })
}

fn approval(check: &RouteCheck, original: &[u8], answer: &[u8]) -> Allowed {
    let selected = |names: &[String]| {
        let listed = end_to_end_headers(answer).filter(|(name, _)| is_listed(names, name));
        listed.map(|(name, value)| (name, value.to_vec())).collect::<Vec<_>>()
    };
    let appended = selected(&check.headers);

    // Many applications read `x_user` as `x-user`. In Envoy's protocol, a service need not repeat the client's credentials.
    let reserved: Vec<_> = check.headers.iter().map(|name| name.replace('_', "-")).collect();
    let is_forged = |name: &String| {
        let is_credential = name == "authorization" || name == "cookie";
        let is_replaced = check.is_forward_auth || !is_credential || appended.iter().any(|(new, _)| new == name);
        is_replaced && is_listed(&reserved, &name.replace('_', "-"))
    };
    let removed = end_to_end_headers(original).map(|(name, _)| name).filter(is_forged).collect();

    Allowed { removed, appended, of_response: selected(&check.client_headers), ..Allowed::default() }
}

/// The headers of a head that do not belong to its connection, with their names in lower case.
fn end_to_end_headers(head: &[u8]) -> impl Iterator<Item = (String, &[u8])> {
    let headers = lines(head).map(|(name, value)| (name.to_ascii_lowercase(), value));
    headers.filter(|(name, _)| !is_hop_header(name) && name != "host")
}

fn is_listed(names: &[String], name: &str) -> bool {
    names.iter().any(|listed| listed.strip_suffix('*').map_or(listed == name, |prefix| name.starts_with(prefix)))
}

/// Replaces the variables in a text with the parts of a request.
fn expand(template: &str, request: &[u8]) -> Vec<u8> {
    let request = Head(request);
    let authority = request.header(":authority").unwrap_or_default();

    let mut pieces = template.split('{');
    let mut expanded = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for (variable, rest) in pieces.filter_map(|piece| piece.split_once('}')) {
        match variable {
            "method" => expanded.extend(request.header(":method").unwrap_or_default()),
            "scheme" if request.header("x-forwarded-proto") == Some(b"https") => expanded.extend(b"https"),
            "scheme" => expanded.extend(b"http"),
            "authority" => expanded.extend(authority),
            "host" => expanded.extend(without_port(authority)),
            "path" => expanded.extend(request.path()),
            _ => expanded.extend(percent_encode(request.path(), ESCAPED).flat_map(str::bytes)),
        }
        expanded.extend(rest.bytes());
    }
    expanded
}

fn without_port(authority: &[u8]) -> &[u8] {
    match authority.iter().rposition(|byte| !byte.is_ascii_digit()) {
        Some(colon) if authority[colon] == b':' => &authority[..colon],
        Some(_) | None => authority,
    }
}
