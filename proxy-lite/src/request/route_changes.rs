//! What a route changes in its requests and their responses.

use std::sync::Arc;

use crate::access_log::Entry;
use crate::http1::head::{Head, add, remove, set, set_path};
use crate::routes::{Forward, HeaderChanges, PathRewrite, Route, WeightedCluster};

/// The changes that a route makes in the response to a request.
pub(super) struct RouteChanges {
    route: Arc<Route>,
    /// The header changes of the selected cluster.
    of_cluster: Option<Arc<HeaderChanges>>,
}

impl RouteChanges {
    pub(super) fn new(route: &Arc<Route>, cluster: &WeightedCluster) -> Self {
        Self { of_cluster: cluster.response_changes.clone(), ..Self::of_route(route) }
    }

    /// The changes of a route that has no cluster.
    pub(super) fn of_route(route: &Arc<Route>) -> Self {
        Self { route: Arc::clone(route), of_cluster: None }
    }

    /// Changes the head of a request that the proxy has written for an endpoint. `entry` has the data of the request
    /// for command operators.
    pub(super) fn change_request(
        &self,
        head: &mut Vec<u8>,
        forward: &Forward,
        cluster: &WeightedCluster,
        entry: &Entry<'_>,
    ) {
        // The changes of the cluster come first, even if the most specific changes win, as in Envoy.
        let changes = cluster.request_changes.iter().chain(&self.route.request_changes).map(Arc::as_ref);
        change(head, Message::Request, changes, &Entry { route: Some(self.route.name.as_str()), ..*entry });
        if let Some(new) = &forward.host {
            let former = Head(head).header(":authority").unwrap_or_default().to_vec();
            if new.tells_former {
                let hosts = Head(head).header("x-forwarded-host").unwrap_or_default();
                let is_known = hosts.rsplit(|byte| *byte == b',').next() == Some(&former);
                let hosts = if hosts.is_empty() { former.clone() } else { [hosts, b",", &former].concat() };
                if !is_known {
                    set(head, "x-forwarded-host", &hosts);
                }
            }
            set(head, "x-envoy-original-host", &former);
            set(head, "host", new.host.as_bytes());
        }
        forward.path.iter().for_each(|path| rewrite(head, path));
    }

    /// Changes the head of a response before the client gets it.
    pub(super) fn change_response(&self, head: &mut Vec<u8>, entry: &Entry<'_>) {
        let changes = self.of_cluster.iter().chain(&self.route.response_changes).map(Arc::as_ref);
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
    use weft_proto::envoy::core::header_value_option::HeaderAppendAction::{
        AddIfAbsent, AppendIfExistsOrAdd, OverwriteIfExists, OverwriteIfExistsOrAdd,
    };
    for changes in changes {
        changes.removed.iter().for_each(|name| remove(head, name));
        let own = Head(head);
        let entry = match message {
            Message::Request => Entry { request: Some(&own), ..*entry },
            Message::Response => Entry { response: Some(&own), ..*entry },
        };
        let applies = |action, name| match action {
            AppendIfExistsOrAdd | OverwriteIfExistsOrAdd => true,
            AddIfAbsent => own.header(name).is_none(),
            OverwriteIfExists => own.header(name).is_some(),
        };
        let new = changes.added.iter().filter(|added| applies(added.action, &added.name));
        let new = new.map(|added| (added, added.value.value(&entry)));
        let new: Vec<_> = new.filter(|(added, value)| added.keeps_empty || !value.is_empty()).collect();
        let (set_first, add_then): (Vec<_>, Vec<_>) =
            new.into_iter().partition(|(added, _)| matches!(added.action, OverwriteIfExists | OverwriteIfExistsOrAdd));
        set_first.iter().for_each(|(added, value)| set(head, &added.name, value));
        add_then.iter().for_each(|(added, value)| add(head, &added.name, value));
    }
}
