use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rand::RngExt as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::Unparsed::{self, Incomplete, Invalid};
use super::client_hello::server_name;
use super::proxy_header::{self, ProxyHeader};

/// The result comes with the last byte of the message, whatever follows it.
fn assert_read<T: Debug + PartialEq>(parse: fn(&[u8]) -> Result<T, Unparsed>, message: &[u8], wanted: &T) {
    for length in 0..message.len() {
        assert_eq!(parse(&message[..length]), Err(Incomplete), "{length}");
    }
    assert_eq!(parse(message).as_ref(), Ok(wanted));
    assert_eq!(parse(&[message, b"GET / HTTP/1.1\r\n"].concat()).as_ref(), Ok(wanted));
}

#[test]
fn the_name_that_rustls_sends_is_read_from_records_of_any_size() {
    let mut rng = weft_testkit::seeded();
    for _ in 0..50 {
        let version = rustls::ALL_VERSIONS[rng.random_range(0..2)];
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
        let mut config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        (config.max_fragment_size, config.enable_sni) = (Some(rng.random_range(32..2000)), rng.random_bool(0.8));
        let name = format!("_{:X}.{}Test", rng.random::<u64>(), "a-b.".repeat(rng.random_range(0..50)));
        let wanted = config.enable_sni.then(|| name.to_ascii_lowercase());
        let mut hello = Vec::new();
        let mut client = ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap();
        while client.write_tls(&mut hello).unwrap() > 0 {}
        assert_read(server_name, &hello, &wanted);
    }
}

#[test]
fn other_protocols_and_ambiguous_names_are_invalid() {
    let sized = |content: &[u8]| [&(content.len() as u16).to_be_bytes(), content].concat();
    let hello = |lists: &[&[u8]]| {
        let extensions = Vec::from_iter(lists.iter().flat_map(|list| [vec![0, 0], sized(&sized(list))].concat()));
        let body = [vec![3; 34], vec![0, 0, 2, 0, 47, 1, 0], sized(&extensions)].concat();
        server_name(&[vec![22, 3, 1], sized(&[vec![1, 0], sized(&body)].concat())].concat())
    };
    assert_eq!(hello(&[b"\0\0\x01a"]), Ok(Some("a".to_owned())));
    assert_eq!(hello(&[b"\0\0\x01a", b"\0\0\x01b"]), Err(Invalid));
    for list in [&b"\0\0\x01a\0\0\x01b"[..], b"\0\0\x03a\0b", b"\0\0\0", b"\x01\0\x01a"] {
        assert_eq!(hello(&[list]), Err(Invalid), "{list:?}");
    }
    for other in [&b"G"[..], b"\x16\x02", b"\x16\x03\x01\0\x01\x02", b"\x16\x03\x01\0\x04\x01\x01\0\0"] {
        assert_eq!(server_name(other), Err(Invalid), "{other:?}");
    }
}

#[test]
fn both_versions_of_the_proxy_protocol_name_any_addresses() {
    let mut rng = weft_testkit::seeded();
    for round in 0..200 {
        let (word, family, width) = [("TCP4", 0x11, 4), ("TCP6", 0x21, 16)][round % 2];
        let ips: [[u8; 16]; 2] = rng.random();
        let ports: [u16; 2] = rng.random();
        let [from, to] =
            ips.map(|ip| if width == 4 { IpAddr::from(*ip.first_chunk::<4>().unwrap()) } else { ip.into() });
        let text = format!("PROXY {word} {from} {to} {} {}\r\n", ports[0], ports[1]).into_bytes();
        let further = vec![4; rng.random_range(0..200)];
        let content = [&ips[0][..width], &ips[1][..width], &ports.map(u16::to_be_bytes).concat(), &further].concat();
        let binary = [b"\r\n\r\n\0\r\nQUIT\n\x21".as_slice(), &[family, 0, content.len() as u8], &content].concat();
        let ends = Some((SocketAddr::new(from, ports[0]), SocketAddr::new(to, ports[1])));
        for header in [text, binary] {
            assert_read(proxy_header::read, &header, &ProxyHeader { ends, length: header.len() });
        }
    }
    for own in [&b"PROXY UNKNOWN\r\n"[..], b"PROXY UNKNOWN a b\r\n", b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\x01a"] {
        assert_read(proxy_header::read, own, &ProxyHeader { ends: None, length: own.len() });
    }
}

#[test]
fn malformed_headers_of_the_proxy_protocol_are_invalid() {
    for header in [
        "GET",
        "PROXY TCP4 1.1.1.1 2.2.2.2 1 2\n",
        "PROXY TCP4 ::1 ::2 1 2\r\n",
        "PROXY TCP4 1.1.1.1 2.2.2.2 1 65536\r\n",
        "PROXY TCP4 1.1.1.1 2.2.2.2 1\r\n",
        &format!("PROXY UNKNOWN {}", "a".repeat(100)),
        "\r\n\r\n\0\r\nQUIT\n\x31\x11\0\x0c",
        "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x04abcd",
    ] {
        assert_eq!(proxy_header::read(header.as_bytes()), Err(Invalid), "{header:?}");
    }
}

#[test]
fn a_written_header_of_the_proxy_protocol_is_read_again() {
    let ends = |from: &str, to: &str| Some((from.parse().unwrap(), to.parse().unwrap()));
    for ends in [None, ends("10.0.0.2:50000", "10.0.0.1:21000"), ends("[fd00::2]:1", "[fd00::1]:2")] {
        for is_binary in [false, true] {
            let written = super::proxy_header::write(is_binary, ends);
            let read = super::proxy_header::read(&written).unwrap();
            assert_eq!((read.ends, read.length), (ends, written.len()));
        }
    }
}
