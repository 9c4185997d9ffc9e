//! A connection to a client or an endpoint, with its input and its output. Their buffers only exist while they hold
//! data, so that an idle connection has none. An HTTP/2 stream is a `Conn`, too: it carries one message in each
//! direction, and ends with the message.

mod deadline;
mod http2_connection;
mod receive_buffer;
mod splice;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod tunnel;
mod unsent;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::net::{SendFlags, send};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncWrite as _, Interest};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::Instant;

pub(crate) use deadline::SpareDeadlines;
pub(crate) use http2_connection::{Connection, Event, IDLE_MAX, is_preface};
pub(crate) use tunnel::{HalfClose, Observer, Sender, tunnel};

use crate::address::NetAddr;
use crate::buffer::{self, Reader};
use crate::clients::{Charge, Client, ClientLimits, Exceeded};
use crate::clock;
use crate::config::Keepalive;
use crate::filter::ClientAddresses;
use crate::http2;
use crate::stats::{Active, ClusterStats};
use crate::tls::{TlsSession, TlsStream};
use deadline::Deadline;
use receive_buffer::ReceiveBuffer;
use splice::Spliced;

/// The default TCP keep-alive: a peer that has vanished is noticed within 90 seconds.
const KEEPALIVE: Keepalive =
    Keepalive { time: Some(Duration::from_secs(60)), interval: Some(Duration::from_secs(10)), probes: Some(3) };

/// The number of bytes that may wait unsent in the kernel. A peer that does not read would otherwise hold megabytes.
const UNSENT_MAX: u32 = 128 << 10;

/// How often a socket that is not being read is checked for a reset.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Sets the options of a TCP connection: small writes are not delayed, little waits in the kernel, and keep-alive detects
/// a peer that is gone. The connections of a listening socket inherit its options. `address` is that of the server.
pub(crate) fn prepare(socket: &SockRef<'_>, address: &NetAddr, keepalive: Option<&Keepalive>) -> io::Result<()> {
    if matches!(address, NetAddr::Ip(address) if address.ip().is_loopback()) {
        // Loopback has no congestion, and the pacing timers of an algorithm such as BBR would only cost time.
        let _ = socket.set_tcp_congestion(b"reno");
    }
    socket.set_tcp_nodelay(true)?;
    // Some sandboxes lack the option, and the connection works without it.
    let _ = socket.set_tcp_notsent_lowat(UNSENT_MAX);

    let Keepalive { time, interval, probes } = *keepalive.unwrap_or(&KEEPALIVE);
    let mut options = TcpKeepalive::new();
    if let Some(time) = time {
        options = options.with_time(time);
    }
    if let Some(interval) = interval {
        options = options.with_interval(interval);
    }
    if let Some(probes) = probes {
        options = options.with_retries(probes);
    }
    socket.set_tcp_keepalive(&options)
}

pub(crate) enum Stream {
    Tcp(TcpStream),
    Tls(Box<TlsStream>),
    Unix(UnixStream),
    Http2(http2::Stream),
    /// The proxy itself has made the request, so there is no client connection.
    Local(LocalClient),
}

/// The client's side of a request that the proxy itself has made.
pub(crate) struct LocalClient {
    /// The input has an end, which was not read yet.
    pub(crate) has_end: bool,
    /// The received response; `None`: the response is discarded.
    pub(crate) response: Option<Vec<u8>>,
}

/// The maximum length of the response to a request that the proxy itself has made.
const RESPONSE_MAX: usize = 1 << 20;

/// The remote and the local address of a client's connection.
pub(crate) type Ends = (SocketAddr, SocketAddr);

pub(crate) struct Conn {
    stream: Stream,
    /// `None`: the connection is not that of a client over TCP.
    pub(crate) ends: Option<Ends>,
    /// The address that the client has called, if the kernel has redirected the connection.
    pub(crate) called: Option<SocketAddr>,
    /// The source address that the client of a redirected connection has chosen.
    pub(crate) bound_source: Option<IpAddr>,
    /// The endpoint that the client of a mesh gateway has chosen in its server name.
    pub(crate) selector: Option<weft_names::gateway_path::Selector>,
    /// The load balancer that has named the remote address in a PROXY header.
    balancer: Option<Box<IpAddr>>,
    /// The client has announced that it sends nothing more, and its response is small enough to leave at once.
    pub(crate) has_sent_all: bool,
    /// The connection is closed after the message that is being written.
    pub(crate) is_last_message: bool,
    /// The status of a response that has ended early, and the length of its body until then.
    pub(crate) interrupted: Option<(u16, u64)>,
    pub(crate) input: Vec<u8>,
    pub(crate) output: Vec<u8>,
    /// The trailers of the request or response that is being written, as lines of text.
    pub(crate) trailers: Option<Vec<u8>>,
    /// The number of bytes of `output` that were written to the connection.
    written: usize,
    /// The numbers of bytes written to the connection and read from it, for the statistics.
    pub(crate) sent: u64,
    pub(crate) received: u64,
    /// The header timeout of the client's listener.
    pub(crate) listener_header_timeout: Option<Duration>,
    /// The timers for the timeouts of the next request, and of the response to the current one.
    pub(crate) request_deadline: Deadline,
    pub(crate) answer_deadline: Deadline,
    /// Counts the open connection in the statistics of its cluster.
    _open: Option<Active<ClusterStats>>,
    /// The memory that counts for the limits of a gateway's client.
    charge: Option<Charge>,
    /// Output that waits in the kernel, before `output`.
    spliced: Option<Spliced>,
    reader: Reader,
    receive_buffer: ReceiveBuffer,
    /// `false`: TLS may still buffer written bytes, and has to be flushed.
    is_flushed: bool,
    /// A write or a check has seen that the peer has reset the connection. The kernel reports that only once, so a read
    /// sees an ordinary end.
    was_reset: bool,
    next_check: Option<Instant>,
}

impl Conn {
    /// Wraps a socket or stream. The buffers are only allocated once there is data.
    pub(crate) fn new(stream: Stream) -> Self {
        Self {
            stream,
            ends: None,
            called: None,
            bound_source: None,
            selector: None,
            balancer: None,
            has_sent_all: false,
            is_last_message: false,
            interrupted: None,
            input: Vec::new(),
            output: Vec::new(),
            trailers: None,
            written: 0,
            sent: 0,
            received: 0,
            listener_header_timeout: None,
            request_deadline: Deadline::default(),
            answer_deadline: Deadline::default(),
            _open: None,
            charge: None,
            spliced: None,
            reader: Reader::default(),
            receive_buffer: ReceiveBuffer::default(),
            is_flushed: true,
            was_reset: false,
            next_check: None,
        }
    }

    /// The connection of a client. `called` replaces the local address if the kernel has redirected the connection.
    pub(crate) fn of_client(stream: Stream, (remote, local): Ends, called: Option<SocketAddr>) -> Self {
        Self { ends: Some((remote, called.unwrap_or(local))), called, ..Self::new(stream) }
    }

    pub(crate) fn with_source(self, bound_source: Option<IpAddr>) -> Self {
        Self { bound_source, ..self }
    }

    pub(crate) fn through(self, balancer: Option<Box<IpAddr>>) -> Self {
        Self { balancer, ..self }
    }

    /// The addresses of the client that the connection itself shows.
    pub(crate) fn client_addresses(&self) -> Option<ClientAddresses> {
        let (remote, _) = self.ends?;
        let connection = remote.ip();
        Some(ClientAddresses {
            direct: self.balancer.as_deref().copied().unwrap_or(connection),
            connection,
            forwarded: None,
        })
    }

    /// Counts the connection as open in the statistics of its cluster, until it is dropped.
    pub(crate) fn counted(self, open: Active<ClusterStats>) -> Self {
        Self { _open: Some(open), ..self }
    }

    /// Lets the limits of a gateway's client apply to the connection or stream.
    pub(crate) fn limited(mut self, client: Option<&Rc<Client>>) -> Self {
        self.charge = client.map(|client| client.charge(0));
        self
    }

    pub(crate) fn client(&self) -> Option<&Rc<Client>> {
        self.charge.as_ref().map(|charge| &charge.client)
    }

    pub(crate) fn limits(&self) -> Option<&ClientLimits> {
        self.client().map(|client| client.limits())
    }

    /// Counts the connection to an endpoint for the limits of a gateway's client, if it is for one stream of the client.
    pub(crate) fn admit_endpoint(&self, endpoint: &Self) -> Result<Option<Rc<Client>>, Exceeded> {
        let needs_further_socket = self.stream().is_some() && endpoint.stream().is_none();
        match self.client() {
            Some(client) if needs_further_socket => client.further_socket().map(Some),
            _ => Ok(None),
        }
    }

    /// How long the head of a request may take.
    pub(crate) fn header_timeout(&self) -> Duration {
        match (self.limits(), self.listener_header_timeout) {
            (Some(limits), _) => limits.header_timeout,
            (None, Some(of_listener)) => of_listener.min(IDLE_MAX),
            (None, None) => ClientLimits::default().header_timeout,
        }
    }

    /// Charges the client of a gateway with the buffers of this connection, and with `more` bytes.
    pub(crate) fn charge(&mut self, more: usize) {
        let bytes = self.memory() + more;
        if let Some(charge) = &mut self.charge {
            charge.set(bytes);
        }
    }

    /// The same while the connection exchanges bytes with an endpoint.
    pub(crate) fn charge_with(&mut self, endpoint: &Self, more: usize) {
        if self.charge.is_some() {
            // While the client does not read, the stream of the endpoint fills its window.
            let of_stream = endpoint.stream().map_or(0, |stream| stream.memory(self.is_blocked()));
            let in_kernel = self.queued_from(endpoint) + endpoint.queued_from(self);
            self.charge(endpoint.memory() + of_stream + in_kernel + more);
        }
    }

    /// What waits in the kernel while this connection's peer does not read. A larger receive buffer has its own budget.
    fn queued_from(&self, source: &Self) -> usize {
        if !self.is_blocked() {
            return 0;
        }
        self.tcp().map_or(0, |_| UNSENT_MAX as usize) + source.tcp().map_or(0, |_| receive_buffer::INITIAL_SIZE)
    }

    fn memory(&self) -> usize {
        let of_tls = if let Stream::Tls(stream) = &self.stream { stream.memory() } else { 0 };
        self.input.capacity() + self.output.capacity() + of_tls
    }

    /// Reads bytes that `to` writes next, and returns their number. Between TCP sockets, large amounts stay in the kernel.
    fn poll_fill_for(&mut self, cx: &mut Context<'_>, to: &mut Self) -> Poll<io::Result<usize>> {
        if let (Stream::Tcp(socket), Stream::Tcp(_)) = (&self.stream, &to.stream)
            && self.reader.expects_much()
        {
            ready!(socket.poll_read_ready(cx))?;
            to.spliced = Spliced::read(socket)?;
            if let Some(Spliced { length, .. }) = to.spliced {
                self.reader.note(length);
                self.count_received(length);
                return Poll::Ready(Ok(length));
            }
        }
        self.poll_fill(cx)
    }

    pub(crate) fn of_stream(stream: http2::Stream) -> Self {
        Self::new(Stream::Http2(stream))
    }

    /// Reads from the connection once, appends the bytes to `input`, and returns their number; 0: the peer sends
    /// nothing more.
    pub(crate) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Self { stream, reader, input, .. } = self;
        let read = ready!(match stream {
            Stream::Tcp(stream) => reader.poll_read(cx, stream, &[], input),
            Stream::Unix(stream) => reader.poll_read(cx, stream, &[], input),
            Stream::Tls(stream) => stream.poll_fill(cx, reader, input),
            Stream::Http2(stream) => stream.poll_fill(cx, input),
            Stream::Local(client) =>
                if std::mem::take(&mut client.has_end) {
                    Poll::Ready(Ok(0))
                } else {
                    Poll::Pending
                },
        })?;

        if read == 0 && self.was_reset && matches!(self.stream, Stream::Tcp(_) | Stream::Unix(_)) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        self.count_received(read);
        Poll::Ready(Ok(read))
    }

    fn count_received(&mut self, bytes: usize) {
        self.received += bytes as u64;
        if !self.receive_buffer.note_read(bytes) {
            return;
        }

        let socket = match &self.stream {
            Stream::Tcp(stream) => SockRef::from(stream),
            Stream::Tls(stream) => SockRef::from(&stream.tcp),
            Stream::Unix(_) | Stream::Http2(_) | Stream::Local(_) => return,
        };
        self.receive_buffer.check(&socket);
        self.reader.saves_memory = self.receive_buffer.is_small();
    }

    pub(crate) async fn fill(&mut self) -> io::Result<usize> {
        std::future::poll_fn(|cx| self.poll_fill(cx)).await
    }

    pub(crate) fn local_address(&self) -> Option<SocketAddr> {
        self.tcp()?.local_addr().ok()
    }

    fn tcp(&self) -> Option<&TcpStream> {
        match &self.stream {
            Stream::Tcp(stream) => Some(stream),
            Stream::Tls(stream) => Some(&stream.tcp),
            Stream::Unix(_) | Stream::Http2(_) | Stream::Local(_) => None,
        }
    }

    pub(crate) fn tls(&self) -> Option<&TlsSession> {
        if let Stream::Tls(stream) = &self.stream { Some(&stream.session) } else { None }
    }

    pub(crate) const fn is_secured(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    /// Whether the TLS handshake of the connection has negotiated this ALPN protocol.
    pub(crate) fn agreed_on(&self, protocol: &[u8]) -> bool {
        self.tls().is_some_and(|session| session.protocol.as_deref() == Some(protocol))
    }

    /// The response to a request that the proxy itself has made.
    pub(crate) fn into_response(self) -> Vec<u8> {
        if let Stream::Local(client) = self.stream { client.response.unwrap_or_default() } else { Vec::new() }
    }

    /// The HTTP/2 stream, if this `Conn` is a stream and not a whole connection.
    pub(crate) const fn stream(&self) -> Option<&http2::Stream> {
        if let Stream::Http2(stream) = &self.stream { Some(stream) } else { None }
    }

    /// Whether the peer accepts a head of this size. Only HTTP/2 has a limit that the sender has to keep.
    pub(crate) fn accepts_head(&self, head: &[u8]) -> bool {
        self.stream().is_none_or(|stream| stream.accepts_head(head))
    }

    /// Writes the head of a request or response. `is_whole`: it has no body.
    pub(crate) fn write_head(&mut self, head: &[u8], is_whole: bool) {
        match &self.stream {
            Stream::Http2(stream) => {
                stream.write_head(head, is_whole);
                self.sent += head.len() as u64;
            }
            Stream::Tcp(_) | Stream::Tls(_) | Stream::Unix(_) | Stream::Local(_) => {
                buffer::prepare(&mut self.output);
                self.output.extend_from_slice(head);
            }
        }
    }

    /// Writes the head of a request that asks for a WebSocket.
    pub(crate) fn write_upgrade(&mut self, head: &[u8]) {
        let Stream::Http2(stream) = &self.stream else { return self.write_head(head, false) };
        stream.write_upgrade(head);
        self.sent += head.len() as u64;
    }

    /// Writes the whole output buffer to the connection.
    #[inline]
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.stream().is_none() && !self.is_blocked() {
            return Poll::Ready(Ok(()));
        }
        self.poll_write_all(cx, false)
    }

    /// Writes the whole output buffer, and ends the request or response with it.
    pub(crate) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_all(cx, self.trailers.is_none()))?;
        if let Some(lines) = self.trailers.take()
            && let Some(stream) = self.stream()
        {
            stream.write_trailers(&lines);
        }
        Poll::Ready(Ok(()))
    }

    /// Writes and flushes all pending output. `is_last` says that it ends the current request or response.
    fn poll_write_all(&mut self, cx: &mut Context<'_>, is_last: bool) -> Poll<io::Result<()>> {
        // An HTTP/2 stream hands its buffer to its connection.
        if let Stream::Http2(stream) = &self.stream {
            let length = self.output.len();
            let sent = stream.poll_send(cx, &mut self.output, is_last);
            self.sent += (length - self.output.len()) as u64;
            return sent;
        }

        // Bytes that were spliced into a pipe precede those in the buffer.
        while let Some(spliced) = &mut self.spliced
            && let Stream::Tcp(socket) = &self.stream
        {
            let result = ready!(spliced.poll_write(cx, socket));
            let written = result.inspect_err(|error| self.was_reset |= is_reset(error))?;
            self.sent += written as u64;
            if spliced.length == 0 {
                self.spliced = None;
            }
        }

        let is_closing = is_last && self.is_last_message;
        while self.written < self.output.len() {
            let result = ready!(self.stream.poll_write(cx, &self.output[self.written..], is_closing));
            let written = result.inspect_err(|error| self.was_reset |= is_reset(error))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += written;
            self.sent += written as u64;
            self.is_flushed = false;
        }

        // Recycle the buffer, so that an idle connection holds none.
        if self.written > 0 {
            buffer::put_back(std::mem::take(&mut self.output));
            self.written = 0;
        }
        if !self.is_flushed {
            ready!(self.stream.poll_flush(cx))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_flush(cx)).await
    }

    pub(crate) async fn end(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_end(cx)).await
    }

    /// Writes the whole `output` to the connection, and closes the sending direction.
    pub(crate) fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_end(cx))?;
        self.stream.poll_shutdown(cx)
    }

    /// Waits until the peer has closed the connection. To be used while the peer sends nothing, or at most its next
    /// request.
    pub(crate) fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if let Stream::Http2(stream) = &self.stream {
            return stream.poll_broken(cx);
        }
        if !self.input.is_empty() {
            return Poll::Pending;
        }
        match ready!(self.poll_fill(cx)) {
            Ok(0) => Poll::Ready(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => Poll::Pending,
            Err(error) => Poll::Ready(error),
        }
    }

    /// Waits until the peer has ended its input, and reads ahead in order to see that. Behind much input, only a reset shows.
    pub(crate) fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        const READ_AHEAD_MAX: usize = 64 << 10;
        while self.input.len() < READ_AHEAD_MAX {
            if matches!(ready!(self.poll_fill(cx)), Ok(0) | Err(_)) {
                return Poll::Ready(());
            }
        }
        self.poll_reset(cx).map(drop)
    }

    /// Waits until the peer has reset the connection or stream, without reading from it.
    pub(crate) fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let socket = match &self.stream {
            Stream::Tcp(stream) => SockRef::from(stream),
            Stream::Tls(stream) => SockRef::from(&stream.tcp),
            Stream::Unix(stream) => SockRef::from(stream),
            Stream::Http2(stream) => return stream.poll_broken(cx),
            Stream::Local(_) => return Poll::Pending,
        };

        // A socket with unread input is always ready, so its readiness does not show the reset.
        let due = self.next_check.get_or_insert_with(|| clock::now() + CHECK_EVERY);
        loop {
            ready!(self.request_deadline.poll(cx, *due));
            *due = Instant::now() + CHECK_EVERY;
            if let Ok(Some(error)) = socket.take_error() {
                self.was_reset |= is_reset(&error);
                return Poll::Ready(error);
            }
        }
    }

    /// Whether the last flush has left output that the peer does not accept yet.
    pub(crate) fn is_blocked(&self) -> bool {
        !self.output.is_empty()
            || self.spliced.is_some()
            || !self.is_flushed
            || self.stream().is_some_and(http2::Stream::is_sending)
    }

    /// Whether the connection should be replaced, because its TLS key cannot encrypt much more.
    fn is_near_key_limit(&self) -> bool {
        matches!(&self.stream, Stream::Tls(stream) if stream.is_near_key_limit())
    }

    pub(crate) async fn finish(&mut self) {
        // An error means that the peer has closed the connection already.
        let _ = std::future::poll_fn(|cx| self.poll_finish(cx)).await;
    }

    /// Closes the sending direction, and discards input until the peer has closed its own. If a connection were closed with
    /// unread input, the kernel would reset it, and the peer could lose what it has not read yet.
    pub(crate) async fn linger(&mut self) {
        self.finish().await;
        if self.has_sent_all && self.input.is_empty() {
            return;
        }
        while self.fill().await.is_ok_and(|read| read > 0) {
            self.input.clear();
        }
    }

    /// Closes the connection with a reset, so that the peer sees that data is missing.
    pub(crate) fn reset(self) {
        let linger = |socket: SockRef<'_>| socket.set_linger(Some(Duration::ZERO));
        // If `SO_LINGER` cannot be set, the connection is closed as usual. Over TLS, the missing close_notify shows the
        // truncation anyway.
        let _ = match &self.stream {
            Stream::Tcp(stream) => linger(SockRef::from(stream)),
            Stream::Tls(stream) => linger(SockRef::from(&stream.tcp)),
            Stream::Unix(_) | Stream::Local(_) => Ok(()),
            Stream::Http2(stream) => {
                stream.reset();
                Ok(())
            }
        };
    }

    /// Removes this number of bytes from the beginning of the connection's input.
    pub(crate) fn consume(&mut self, bytes: usize) {
        if bytes >= self.input.len() {
            buffer::put_back(std::mem::take(&mut self.input));
        } else {
            self.input.drain(..bytes);
        }
    }

    /// Whether an idle connection can be reused: the peer has sent nothing, and has not closed it.
    pub(crate) fn is_quiet(&mut self, cx: &mut Context<'_>) -> bool {
        self.poll_fill(cx).is_pending() && self.input.is_empty()
    }
}

/// Whether a socket error means that the peer has aborted the connection. `BrokenPipe` follows an orderly close.
fn is_reset(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::BrokenPipe
}

impl Stream {
    /// Writes some of `bytes` to the connection, and returns their number. `is_closing`: the connection is closed next.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8], is_closing: bool) -> Poll<io::Result<usize>> {
        match self {
            // With `MSG_MORE`, the kernel holds the last segment back and sends it with the FIN, which saves a packet.
            Self::Tcp(stream) if is_closing => loop {
                ready!(stream.poll_write_ready(cx))?;
                let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
                match stream.try_io(Interest::WRITABLE, || Ok(send(&*stream, bytes, flags)?)) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    written => return Poll::Ready(written),
                }
            },

            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => stream.poll_write(cx, bytes),
            Self::Unix(stream) => Pin::new(stream).poll_write(cx, bytes),

            // `Conn::poll_write_all` hands its output to HTTP/2 streams directly, without this function.
            Self::Http2(_) => Poll::Ready(Ok(0)),
            // The response to a request of the proxy itself is collected in memory, or discarded.
            Self::Local(client) => {
                if let Some(response) = &mut client.response {
                    if response.len() + bytes.len() > RESPONSE_MAX {
                        return Poll::Ready(Err(io::ErrorKind::FileTooLarge.into()));
                    }
                    response.extend_from_slice(bytes);
                }
                Poll::Ready(Ok(bytes.len()))
            }
        }
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tls(stream) => stream.poll_flush(cx),
            Self::Tcp(_) | Self::Unix(_) | Self::Http2(_) | Self::Local(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => stream.poll_shutdown(cx),
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
            // The end of the message has already closed the sending direction of the HTTP/2 stream.
            Self::Http2(_) | Self::Local(_) => Poll::Ready(Ok(())),
        }
    }
}
