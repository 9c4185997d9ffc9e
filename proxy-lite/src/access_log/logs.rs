//! The access logs of a listener, and the writers that listeners share.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use weft_base::recent::Recent;

use super::operator::Message;
use super::settings::{AccessLog, AccessLogs, Sink};
use super::writer::Writer;
use super::{Entry, Headers};

/// How long the proxy waits for unwritten access log lines when it ends.
const FINISH_MAX: Duration = Duration::from_secs(1);

/// The access logs of a listener.
#[derive(Default)]
pub(crate) struct Logs {
    logs: Vec<Log>,
    /// The sorted names of the request headers, response headers and trailers that the access log formats refer to.
    request: Arc<[String]>,
    response: Arc<[String]>,
    trailers: Arc<[String]>,
    /// Whether a format writes this proxy's address on the connection to the endpoint.
    pub(crate) has_upstream_local: bool,
    /// Whether the agent gets refused calls, and whether it gets all requests while the proxy is tapped.
    pub(crate) has_refusals: bool,
    pub(crate) has_tap: bool,
}

struct Log {
    config: AccessLog,
    writer: Arc<Writer>,
}

thread_local! {
    /// The buffer in which this thread assembles an access log line.
    static LINE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl Logs {
    fn new(logs: Vec<Log>) -> Self {
        let names = |of| -> Arc<[String]> {
            let names: BTreeSet<String> = logs.iter().flat_map(|log| log.config.format.headers(of)).collect();
            names.into_iter().collect()
        };
        let request = names(Message::Request);
        let response = names(Message::Response);
        let trailers = names(Message::Trailers);
        let has_upstream_local = logs.iter().any(|log| log.config.format.has_upstream_local());
        Self { logs, request, response, trailers, has_upstream_local, ..Self::default() }
    }

    /// Whether the listener has an access log. Without one, no [`Entry`] need be assembled.
    pub(crate) const fn is_on(&self) -> bool {
        !self.logs.is_empty()
    }

    /// Copies the request headers that the access log formats refer to. `value` returns the value of the header with a
    /// name in lower case, which may be `:method`, `:path`, `:scheme` or `:authority`.
    pub(crate) fn request_headers<V: AsRef<[u8]>>(&self, value: impl Fn(&str) -> Option<V>) -> Headers {
        Headers::keep(&self.request, value)
    }

    /// Copies the response headers that the access log formats refer to.
    pub(crate) fn response_headers<V: AsRef<[u8]>>(&self, value: impl Fn(&str) -> Option<V>) -> Headers {
        Headers::keep(&self.response, value)
    }

    /// Copies the response trailers that the access log formats refer to.
    pub(crate) fn trailers<V: AsRef<[u8]>>(&self, value: impl Fn(&str) -> Option<V>) -> Headers {
        Headers::keep(&self.trailers, value)
    }

    /// Writes an entry to each access log of the listener. Never waits: a line is dropped when the queue of its writer
    /// is full.
    pub(crate) fn write(&self, entry: &Entry<'_>) {
        for log in self.logs.iter().filter(|log| log.config.only.is_none_or(|only| only.intersects(entry.flags))) {
            LINE.with_borrow_mut(|line| {
                line.clear();
                log.config.format.write(entry, line);
                log.writer.write(line);
            });
        }
    }
}

/// The access log writers in use, one for each destination.
#[derive(Default)]
pub(crate) struct Writers {
    known: BTreeMap<Sink, Weak<Writer>>,
    /// Warnings about access log settings that were logged already, and are not repeated.
    logged: Recent<String, (), 256>,
}

impl Writers {
    /// Opens the access logs of a listener. Logs a warning for each setting without effect, but each warning only once.
    pub(crate) fn logs(&mut self, asked: &AccessLogs) -> Logs {
        let unknown = asked.list.iter().flat_map(|log| {
            log.format.unknown().map(|unknown| {
                format!("the format has the unknown operator {unknown:?}, which is written without a value")
            })
        });
        let notices: Vec<_> = asked.notices.iter().cloned().chain(unknown).collect();
        for notice in notices {
            self.log_once(notice);
        }
        let logs = asked
            .list
            .iter()
            .filter_map(|config| Some(Log { config: config.clone(), writer: self.writer(&config.sink)? }));
        Logs { has_refusals: asked.has_refusals, has_tap: asked.has_tap, ..Logs::new(logs.collect()) }
    }

    fn log_once(&mut self, notice: String) {
        if self.logged.get(&notice).is_none() {
            tracing::warn!("access logs: {notice}");
            self.logged.insert(notice, ());
        }
    }

    fn writer(&mut self, sink: &Sink) -> Option<Arc<Writer>> {
        if let Some(writer) = self.known.get(sink).and_then(Weak::upgrade) {
            return Some(writer);
        }
        self.known.retain(|_, writer| writer.strong_count() > 0);
        match Writer::start(sink.clone()) {
            Ok(writer) => {
                let writer = Arc::new(writer);
                self.known.insert(sink.clone(), Arc::downgrade(&writer));
                Some(writer)
            }
            Err(error) => {
                self.log_once(format!("the thread that writes to {sink} cannot be started: {error}"));
                None
            }
        }
    }

    /// Waits until all access log lines are written, for `FINISH_MAX` at most. Blocks.
    pub(crate) fn finish(&self) {
        let until = Instant::now() + FINISH_MAX;
        for writer in self.known.values().filter_map(Weak::upgrade) {
            writer.finish(until);
        }
    }
}
