//! HTTP/2 ping checks: the server must answer a PING frame (RFC 9113, 6.7).

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use weft_net::dial;

use super::check_result::CheckResult;
use super::tls::{Tls, TlsOptions};

/// The client connection preface with an empty SETTINGS frame, and a PING with eight bytes.
const HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x08\x06\0\0\0\0\0weft1234";
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const ACK: u8 = 1;
const SETTINGS_ACK: &[u8] = b"\0\0\0\x04\x01\0\0\0\0";

/// The default `SETTINGS_MAX_FRAME_SIZE` (RFC 9113, 4.2).
const FRAME_MAX: usize = 16_384;

/// The probe fails after this many frames without a PING response.
const FRAMES_MAX: usize = 100;

pub(super) async fn run(address: &str, tls_options: Option<&TlsOptions>, tls: &Tls) -> CheckResult {
    match connect(address, tls_options, tls).await {
        Ok(()) => CheckResult::passing("HTTP2 ping was successful".to_owned()),
        Err(error) => CheckResult::critical(format!("HTTP2 ping failed: {error}")),
    }
}

async fn connect(address: &str, tls_options: Option<&TlsOptions>, tls: &Tls) -> Result<(), String> {
    let stream = dial::tcp(address).await?;
    let answer = match tls_options {
        Some(tls_options) => ping(tls.connect(stream, address, tls_options, "h2").await?).await,
        None => ping(stream).await,
    };
    answer.map_err(|error| dial::reason(&error))
}

/// Opens an HTTP/2 connection with a PING, and reads frames until the server acknowledges it.
async fn ping(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
    stream.write_all(HELLO).await?;
    stream.flush().await?;

    let mut payload = vec![0; FRAME_MAX];
    for _ in 0..FRAMES_MAX {
        let FrameHeader { kind, flags } = read_frame(&mut stream, &mut payload).await?;
        match (kind, flags & ACK) {
            (PING, ACK) => return Ok(()),

            // The protocol requires a client to acknowledge the server's settings.
            (SETTINGS, 0) => {
                stream.write_all(SETTINGS_ACK).await?;
                stream.flush().await?;
            }
            (GOAWAY, _) => return Err(std::io::Error::other("the server closed the connection (GOAWAY)")),
            _ => {}
        }
    }

    Err(std::io::Error::other("the server did not answer the ping"))
}

struct FrameHeader {
    kind: u8,
    flags: u8,
}

/// Reads one HTTP/2 frame and returns its header. The payload goes to `buffer`.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin), buffer: &mut [u8]) -> std::io::Result<FrameHeader> {
    let mut header = [0; 9];
    stream.read_exact(&mut header).await?;
    let [high, middle, low, kind, flags, ..] = header;
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;

    // The text of another protocol reads as a huge length.
    let Some(payload) = buffer.get_mut(..length) else {
        return Err(std::io::Error::other("the server does not speak HTTP/2"));
    };
    stream.read_exact(payload).await?;
    Ok(FrameHeader { kind, flags })
}
