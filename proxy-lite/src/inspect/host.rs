//! Reads the name of the called host in the first bytes of a client: the server name of TLS, or the host of an HTTP request.

use memchr::memmem;
use weft_names::outside::host_name;

use super::Unparsed::{self, Incomplete, Invalid};
use super::client_hello;

/// The longest registered method is `UPDATEREDIRECTREF`.
const METHOD_MAX: usize = 20;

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
    // Other protocols must differ early, because their clients may wait for an answer. A request with an absolute URL
    // goes to a forward proxy, and not to its host.
    let method = input.iter().take_while(|byte| matches!(**byte, b'A'..=b'Z' | b'-' | b'_')).count();
    if !(1..=METHOD_MAX).contains(&method) || !matches!(&input[method..], [] | [b' '] | [b' ', b'/', ..]) {
        return Err(Invalid);
    }

    let request_line = &input[..memchr::memchr(b'\n', input).ok_or(Incomplete)?];
    let is_http1 = request_line.ends_with(b" HTTP/1.1\r") || request_line.ends_with(b" HTTP/1.0\r");
    if !is_http1 {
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
        for method in ["MKCOL", "REPORT", "VERSION-CONTROL", "QUERY"] {
            assert_eq!(
                name(format!("{method} /a HTTP/1.1\r\nhost: dav.test\r\n\r\n").as_bytes()),
                Ok("dav.test".into())
            );
        }
        for other in [
            "AMQP\0",
            "EHLO a",
            "CONNECT a:443 HTTP/1.1\r\nhost: a\r\n\r\n",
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
