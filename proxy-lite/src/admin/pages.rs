//! The pages of the admin interface: a table of paths and their handlers.

use std::time::Duration;

use http::StatusCode;
use regex::Regex;
use serde_json::{Value, json};
use tracing::level_filters::LevelFilter;
use weft_proto::google::protobuf::value::Kind;

use super::query::Query;
use super::{Admin, config_dump, log_level};
use crate::lifecycle::{self, DRAIN_TIME, Listeners};
use crate::stats::{Metrics, Server, State, of_proxy};

pub(super) struct Page {
    path: &'static str,
    help: &'static str,
    changes: Changes,
    answer: fn(&Admin, &Query<'_>) -> Answer,
}

/// Whether a page of the admin interface changes the proxy, which needs a POST request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Changes {
    Never,
    /// The admin page changes the proxy only if the request has a query string.
    OnRequest,
    Always,
}

pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) content_type: &'static str,
    pub(super) text: String,
}

impl Answer {
    pub(super) fn text(text: impl Into<String>) -> Self {
        Self { status: StatusCode::OK, content_type: "text/plain; charset=UTF-8", text: text.into() }
    }

    pub(super) fn refused(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, ..Self::text(text) }
    }

    fn json(text: String) -> Self {
        Self { content_type: "application/json", ..Self::text(text) }
    }

    fn pretty(value: &Value) -> Self {
        Self::json(format!("{value:#}\n"))
    }
}

const fn page(path: &'static str, help: &'static str, answer: fn(&Admin, &Query<'_>) -> Answer) -> Page {
    Page { path, help, changes: Changes::Never, answer }
}

const fn change(path: &'static str, help: &'static str, answer: fn(&Admin, &Query<'_>) -> Answer) -> Page {
    Page { path, help, changes: Changes::Always, answer }
}

const PAGES: &[Page] = &[
    page("/certs", "print the certificates in use", |admin, _| {
        Answer::pretty(&json!({ "certificates": admin.view.borrow().certificates() }))
    }),
    page("/clusters", "print the endpoints of each cluster", |admin, _| Answer::text(admin.view.borrow().clusters())),
    page("/config_dump", "print the resources in use, without private keys (?include_eds: also endpoints)", dump),
    change("/drain_listeners", "close listeners (?inboundonly, ?graceful: after 10 minutes)", drain),
    change("/healthcheck/fail", "make /ready answer 503, so that new clients go elsewhere", |admin, _| {
        admin.lifecycle.send_modify(|now| now.is_unhealthy = true);
        Answer::text("OK\n")
    }),
    change("/healthcheck/ok", "undo /healthcheck/fail", |admin, _| {
        admin.lifecycle.send_modify(|now| now.is_unhealthy = false);
        Answer::text("OK\n")
    }),
    page("/help", "print this list", |_, _| Answer::text(help())),
    page("/listeners", "print the addresses of the listeners", |admin, _| {
        Answer::text(admin.view.borrow().listeners())
    }),
    Page {
        path: "/logging",
        help: "print the log level, or change it (?level=debug)",
        changes: Changes::OnRequest,
        answer: |admin, query| log_level::answer(admin.set_log_level.as_ref(), query),
    },
    change("/quitquitquit", "end the process", |_, _| Answer::text("OK\n")),
    page("/ready", "print LIVE once every listener serves, else answer 503", ready),
    page("/server_info", "print the version, the state and the uptime", |admin, _| Answer::pretty(&server_info(admin))),
    page("/stats", "print statistics (?filter=REGEX, ?usedonly, ?format=json or prometheus)", stats),
    page("/stats/prometheus", "print statistics for Prometheus (?filter=REGEX, ?usedonly)", |admin, query| {
        metrics(admin, query).map_or_else(|refused| refused, |metrics| prometheus(admin, &metrics))
    }),
];

/// The admin page that ends the proxy's process after the response is sent.
pub(super) const QUIT: &str = "/quitquitquit";

pub(super) fn answer(admin: &Admin, path: &str, query: &str, is_post: bool) -> Answer {
    if path == "/" {
        return Answer::text(help());
    }
    let Some(page) = PAGES.iter().find(|page| page.path == path) else {
        return Answer::refused(StatusCode::NOT_FOUND, format!("there is no {path}\n{}", help()));
    };
    let is_change = match page.changes {
        Changes::Never => false,
        Changes::OnRequest => !query.is_empty(),
        Changes::Always => true,
    };
    if is_change && !is_post {
        return Answer::refused(StatusCode::METHOD_NOT_ALLOWED, format!("{path} changes the proxy: use POST\n"));
    }
    (page.answer)(admin, &Query::parse(query))
}

fn help() -> String {
    let rows = PAGES.iter().map(|page| {
        let post = if page.changes == Changes::Always { " (POST)" } else { "" };
        format!("  {}{post}: {}\n", page.path, page.help)
    });
    format!("admin commands are:\n{}", rows.collect::<String>())
}

fn state(admin: &Admin) -> State {
    match (admin.lifecycle.borrow().is_leaving(), admin.view.borrow().is_ready()) {
        (true, _) => State::Draining,
        (false, true) => State::Live,
        (false, false) => State::PreInitializing,
    }
}

fn ready(admin: &Admin, _: &Query<'_>) -> Answer {
    let state = state(admin);
    let faults = admin.view.borrow().faults();
    match state {
        State::Live => Answer::text("LIVE\n"),
        State::PreInitializing if !faults.is_empty() => {
            Answer::refused(StatusCode::SERVICE_UNAVAILABLE, format!("{faults}\n"))
        }
        State::Draining | State::PreInitializing => {
            Answer::refused(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", state.name()))
        }
    }
}

fn dump(admin: &Admin, query: &Query<'_>) -> Answer {
    Answer::pretty(&config_dump::dump(&admin.node, &admin.view.borrow(), query.has("include_eds")))
}

fn drain(admin: &Admin, query: &Query<'_>) -> Answer {
    // Reject unknown parameters of `/drain_listeners`: a misspelled one would close listeners that only a restart opens
    // again.
    if let Some(unknown) = query.names().find(|name| !["graceful", "inboundonly"].contains(name)) {
        let text = format!("unknown parameter {unknown}: expected inboundonly or graceful\n");
        return Answer::refused(StatusCode::BAD_REQUEST, text);
    }
    let listeners = if query.has("inboundonly") { Listeners::Inbound } else { Listeners::All };
    let time = query.has("graceful").then_some(DRAIN_TIME);
    lifecycle::drain(&admin.lifecycle, listeners, time);
    Answer::text("OK\n")
}

/// The response to `/server_info`. Of the node's metadata, it shows only the strings.
fn server_info(admin: &Admin) -> Value {
    let node = &admin.node;
    let metadata = node.metadata.iter().flat_map(|metadata| &metadata.fields);
    let metadata = metadata.filter_map(|(name, value)| match &value.kind {
        Some(Kind::StringValue(text)) => Some((name.clone(), Value::from(text.as_str()))),
        Some(_) | None => None,
    });

    let uptime = format!("{}s", admin.started.elapsed().as_secs());
    json!({
        "version": concat!("weft/", env!("CARGO_PKG_VERSION")),
        "state": state(admin).name(),
        "uptime_current_epoch": uptime,
        "uptime_all_epochs": uptime,
        "command_line_options": {
            "concurrency": admin.threads,
            "log_level": log_level::name(LevelFilter::current()),
        },
        "node": {
            "id": node.id,
            "cluster": node.cluster,
            "metadata": metadata.collect::<serde_json::Map<_, _>>(),
            "user_agent_name": node.user_agent_name,
        },
    })
}

/// The statistics of the proxy that the query string of an admin request selects.
fn metrics(admin: &Admin, query: &Query<'_>) -> Result<Metrics, Answer> {
    let server = Server {
        state: state(admin),
        uptime: Duration::from_secs(admin.started.elapsed().as_secs()),
        threads: admin.threads,
        certificate_days: admin.view.borrow().certificate_days(),
    };
    let mut metrics = admin.stats.metrics(&server);
    if let Some(filter) = query.get("filter") {
        let filter = Regex::new(filter);
        let refused = |error| Answer::refused(StatusCode::BAD_REQUEST, format!("invalid filter: {error}\n"));
        metrics = metrics.filtered(&filter.map_err(refused)?);
    }
    Ok(if query.has("usedonly") { metrics.used() } else { metrics })
}

fn stats(admin: &Admin, query: &Query<'_>) -> Answer {
    let metrics = match metrics(admin, query) {
        Ok(metrics) => metrics,
        Err(refused) => return refused,
    };
    match query.get("format") {
        Some("json") => Answer::json(metrics.json()),
        Some("prometheus") => prometheus(admin, &metrics),
        Some("text") | None => Answer::text(metrics.text()),
        Some(other) => {
            let text = format!("format: expected text, json or prometheus, found {other:?}\n");
            Answer::refused(StatusCode::BAD_REQUEST, text)
        }
    }
}

fn prometheus(admin: &Admin, metrics: &Metrics) -> Answer {
    Answer::text(metrics.prometheus(&of_proxy(&admin.node)))
}
