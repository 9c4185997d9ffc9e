//! What a route changes in its requests and their responses.

use std::sync::Arc;

use crate::access_log::Entry;
use crate::http1::head::{Head, add, remove, set, set_path};
use crate::routes::{Action, AppendAction, Forward, HeaderChanges, PathRewrite, Route, WeightedCluster};

/// The changes that a route and its selected cluster make in a request and its response.
pub(super) struct RouteChanges {
    route: Arc<Route>,
    cluster_request: Option<Arc<HeaderChanges>>,
    cluster_response: Option<Arc<HeaderChanges>>,
}

impl RouteChanges {
    pub(super) fn new(route: &Arc<Route>, cluster: &WeightedCluster) -> Self {
        Self {
            route: Arc::clone(route),
            cluster_request: cluster.request_changes.clone(),
            cluster_response: cluster.response_changes.clone(),
        }
    }

    /// The changes of a route that has no cluster.
    pub(super) fn of_route(route: &Arc<Route>) -> Self {
        Self { route: Arc::clone(route), cluster_request: None, cluster_response: None }
    }

    /// The settings of a route that forwards its requests.
    pub(super) fn forward(&self) -> Option<&Forward> {
        match &self.route.action {
            Action::Forward(forward) => Some(forward),
            Action::Redirect(_) | Action::Respond(_) => None,
        }
    }

    /// Applies the route's header changes, host rewrite and path rewrite to the head for the endpoint. `entry` supplies
    /// the values of command operators such as `%PROTOCOL%`.
    pub(super) fn change_request(&self, head: &mut Vec<u8>, entry: &Entry<'_>) {
        // The changes of the cluster come first, even if the most specific changes win, as in Envoy.
        let changes = self.cluster_request.iter().chain(&self.route.request_changes).map(Arc::as_ref);
        change(head, Message::Request, changes, &Entry { route: Some(self.route.name.as_str()), ..*entry });

        let Some(forward) = self.forward() else { return };
        if let Some(host_rewrite) = &forward.host {
            let original_host = Head(head).header(":authority").unwrap_or_default().to_vec();
            if host_rewrite.tells_former {
                append_forwarded_host(head, &original_host);
            }
            set(head, "x-envoy-original-host", &original_host);
            set(head, "host", host_rewrite.host.as_bytes());
        }

        if let Some(path) = &forward.path {
            rewrite(head, path);
        }
    }

    /// Changes the head of a response before the client gets it.
    pub(super) fn change_response(&self, head: &mut Vec<u8>, entry: &Entry<'_>) {
        let changes = self.cluster_response.iter().chain(&self.route.response_changes).map(Arc::as_ref);
        change(head, Message::Response, changes, &Entry { route: Some(self.route.name.as_str()), ..*entry });
    }

    /// The header lines that a local reply gets.
    pub(super) fn reply_headers(&self, entry: &Entry<'_>) -> Vec<u8> {
        const FIRST: &[u8] = b"HTTP/1.1\r\n";
        let mut head = [FIRST, b"\r\n"].concat();
        self.change_response(&mut head, entry);
        let lines = head.strip_prefix(FIRST).and_then(|rest| rest.strip_suffix(b"\r\n"));
        lines.unwrap_or_default().to_vec()
    }
}

/// Appends a host to `x-forwarded-host`, unless it is already the last one there.
fn append_forwarded_host(head: &mut Vec<u8>, host: &[u8]) {
    let hosts = Head(head).header("x-forwarded-host").unwrap_or_default();
    if hosts.rsplit(|byte| *byte == b',').next() == Some(host) {
        return;
    }

    let hosts = if hosts.is_empty() { host.to_vec() } else { [hosts, b",", host].concat() };
    set(head, "x-forwarded-host", &hosts);
}

/// Rewrites the path of a request. The former path goes to a header, as in Envoy.
pub(super) fn rewrite(head: &mut Vec<u8>, path: &PathRewrite) {
    let former = Head(head).path().to_vec();
    if let Some(new) = path.apply(&former) {
        set(head, "x-envoy-original-path", &former);
        set_path(head, &new);
    }
}

/// Which message a head belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Request,
    Response,
}

/// Applies the header changes of a route configuration. The command operators in new values are evaluated for `entry`.
/// They see the head as it is before the additions of the same [`HeaderChanges`], as in Envoy.
pub(super) fn change<'c>(
    head: &mut Vec<u8>,
    message: Message,
    changes: impl Iterator<Item = &'c HeaderChanges>,
    entry: &Entry<'_>,
) {
    use AppendAction::{AddIfAbsent, AppendIfExistsOrAdd, OverwriteIfExists, OverwriteIfExistsOrAdd};

    for changes in changes {
        for name in &changes.removed {
            remove(head, name);
        }

        // Compute all new values before the first one is written.
        let current = Head(head);
        let entry = match message {
            Message::Request => Entry { request: Some(&current), ..*entry },
            Message::Response => Entry { response: Some(&current), ..*entry },
        };
        let mut to_set = Vec::new();
        let mut to_add = Vec::new();
        for added in &changes.added {
            let list = match added.action {
                OverwriteIfExistsOrAdd => &mut to_set,
                OverwriteIfExists if current.header(&added.name).is_some() => &mut to_set,
                AppendIfExistsOrAdd => &mut to_add,
                AddIfAbsent if current.header(&added.name).is_none() => &mut to_add,
                OverwriteIfExists | AddIfAbsent => continue,
            };
            let value = added.value.value(&entry);
            if added.keeps_empty || !value.is_empty() {
                list.push((&added.name, value));
            }
        }

        for (name, value) in &to_set {
            set(head, name, value);
        }
        for (name, value) in &to_add {
            add(head, name, value);
        }
    }
}
