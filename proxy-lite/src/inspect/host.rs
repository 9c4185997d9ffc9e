//! Reads the name of the called host in the first bytes of a client: the server name of TLS, or the host of an HTTP request.

use memchr::memmem;
use weft_names::outside::host_name;

use super::Unparsed::{self, Incomplete, Invalid};
use super::client_hello;

const METHODS: [&[u8]; 8] = [b"GET ", b"HEAD ", b"POST ", b"PUT ", b"DELETE ", b"OPTIONS ", b"PATCH ", b"PROPFIND "];

/// `Invalid`: the bytes name no host.
pub(crate) fn name(input: &[u8]) -> Result<String, Unparsed> {
    let text = match input.first() {
        None | Some(&client_hello::HANDSHAKE) => client_hello::server_name(input)?.ok_or(Invalid)?,
        Some(_) => of_request(input)?,
    };
    host_name(&text).ok_or(Invalid)
}

/// The host, without its port, of the HTTP/1 request that `input` begins with. Requires exactly one `Host` header.
fn of_request(input: &[u8]) -> Result<String, Unparsed> {
    if !METHODS.iter().any(|method| input.starts_with(method) || method.starts_with(input)) {
        return Err(Invalid);
    }

    let request_line = &input[..memchr::memchr(b'\n', input).ok_or(Incomplete)?];
    // A request with an absolute URL goes to a forward proxy, and not to its host.
    let has_path = request_line.split(|byte| *byte == b' ').nth(1).is_some_and(|target| target.starts_with(b"/"));
    let is_http1 = request_line.ends_with(b" HTTP/1.1\r") || request_line.ends_with(b" HTTP/1.0\r");
    if !has_path || !is_http1 {
        return Err(Invalid);
    }

    let head = &input[..memmem::find(input, b"\r\n\r\n").ok_or(Incomplete)?];
    let fields = head.split(|byte| *byte == b'\n').skip(1).filter_map(|line| line.split_at_checked("host:".len()));
    let mut hosts = fields.filter(|(name, _)| name.eq_ignore_ascii_case(b"host:"));
    let (_, value) = hosts.next().ok_or(Invalid)?;
    if hosts.next().is_some() {
        return Err(Invalid);
    }

    let authority = str::from_utf8(value.trim_ascii()).map_err(|_| Invalid)?;
    Ok(authority.split(':').next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_request_with_one_host_has_a_name() {
        let request = b"GET / HTTP/1.1\r\nAccept: */*\r\nHOST: Api.Test.:8080 \r\n\r\n";
        assert_eq!(name(request), Ok("api.test".to_owned()));
        assert!((0..request.len()).all(|end| name(&request[..end]) == Err(Incomplete)));
        for other in [
            "GET key\r\n",
            "SSH-2.0-OpenSSH",
            "GET http://a/ HTTP/1.1\r\nhost: a\r\n\r\n",
            "GET / HTTP/1.0\r\n\r\n",
            "GET / HTTP/1.1\r\nhost: 192.0.2.1\r\n\r\n",
            "GET / HTTP/1.1\r\nhost: [::1]:80\r\n\r\n",
            "GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n",
        ] {
            assert_eq!(name(other.as_bytes()), Err(Invalid), "{other}");
        }
    }
}
