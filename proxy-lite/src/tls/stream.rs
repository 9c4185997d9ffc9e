//! A TLS connection after its handshake.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use tokio::io::AsyncWrite as _;
use tokio::net::TcpStream;

use super::handshake::{TlsSession, invalid};
use super::records::Records;
use crate::buffer::{self, READ_MAX, Reader};

/// The maximum number of bytes that are encrypted for one write.
const WRITE_MAX: usize = 2 * READ_MAX;

pub(crate) struct TlsStream {
    pub(crate) tcp: TcpStream,
    pub(crate) session: TlsSession,
    /// The certificates of a client outside the mesh.
    pub(crate) external_chain: Vec<CertificateDer<'static>>,
    pub(super) records: Records,
    /// The received bytes that are not decrypted yet: a part of a record, or what has come with the handshake.
    encrypted: Vec<u8>,
    is_from_handshake: bool,
    /// The records that wait for the socket, which has accepted the first `written` bytes.
    sealed: Vec<u8>,
    written: usize,
    is_closed: bool,
    needs_close_notify: bool,
    pub(super) revocable: super::revoked::Revocable,
}

impl TlsStream {
    pub(super) fn new(tcp: TcpStream, session: TlsSession, records: Records, received: &[u8]) -> Self {
        let encrypted = received.to_vec();
        let is_from_handshake = !received.is_empty();
        Self {
            tcp,
            session,
            records,
            encrypted,
            is_from_handshake,
            sealed: Vec::new(),
            written: 0,
            is_closed: false,
            needs_close_notify: true,
            revocable: Default::default(),
            external_chain: Vec::new(),
        }
    }

    /// Many programs outside the mesh close a connection without a close_notify. As in Envoy, that is an ordinary end.
    pub(super) fn of_external_peer(self) -> Self {
        Self { needs_close_notify: false, ..self }
    }

    /// The memory of the buffers.
    pub(crate) const fn memory(&self) -> usize {
        self.encrypted.capacity() + self.sealed.capacity() + self.records.memory()
    }

    pub(crate) const fn is_near_key_limit(&self) -> bool {
        self.records.is_near_key_limit()
    }

    /// Appends decrypted data to `input`, and returns its length, which is 0 at the end of the stream. Fails once the
    /// endpoint's certificate is revoked.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        reader: &mut Reader,
        input: &mut Vec<u8>,
    ) -> Poll<io::Result<usize>> {
        self.revocable.check()?;
        let begin = input.len();
        loop {
            if let Some(end) = self.records.end.clone() {
                if end.is_err() {
                    // The peer gets the alert if the socket takes it at once.
                    let _ = self.poll_shutdown(cx);
                }
                return Poll::Ready(end.map(|()| 0).map_err(invalid));
            }

            // Append encrypted bytes to `input`: those left from the handshake, or an incomplete record and a new read.
            if std::mem::take(&mut self.is_from_handshake) {
                input.extend_from_slice(&self.encrypted);
            } else {
                if !self.encrypted.is_empty() {
                    ready!(self.tcp.poll_read_ready(cx))?;
                }
                if ready!(reader.poll_read(cx, &mut self.tcp, &self.encrypted, input))? == 0 {
                    if !self.needs_close_notify && self.encrypted.is_empty() {
                        return Poll::Ready(Ok(0));
                    }
                    let why = "the peer has closed the connection without a TLS close_notify";
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, why)));
                }
            }

            // Decrypt the complete records in place, and keep the rest for the next read.
            let (data, taken) = self.records.open(&mut input[begin..]);
            self.encrypted = if self.records.end.is_none() { input[begin + taken..].to_vec() } else { Vec::new() };
            input.truncate(begin + data);
            if data > 0 {
                return Poll::Ready(Ok(data));
            }
            if input.is_empty() {
                buffer::put_back(std::mem::take(input));
            }
        }
    }

    /// Encrypts some of `data` once the socket has accepted all former records, and returns how much.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.revocable.check()?;
        if self.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        ready!(self.poll_flush(cx))?;
        let data = &data[..data.len().min(WRITE_MAX)];
        buffer::reserve(&mut self.sealed, Records::sealed_length(data.len()));
        let sealed = self.records.seal(data, &mut self.sealed);
        self.is_closed = sealed.is_err();
        Poll::Ready(sealed.map(|()| data.len()).map_err(invalid))
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.sealed.len() {
            match ready!(Pin::new(&mut self.tcp).poll_write(cx, &self.sealed[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.written += written,
            }
        }
        buffer::put_back(std::mem::take(&mut self.sealed));
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Closes the sending direction.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.is_closed, true) {
            self.records.close(&mut self.sealed).map_err(invalid)?;
        }
        ready!(self.poll_flush(cx))?;
        match ready!(Pin::new(&mut self.tcp).poll_shutdown(cx)) {
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}
