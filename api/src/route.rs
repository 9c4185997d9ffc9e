//! The types of the route table.

use axum::body::Body;
use futures::future::BoxFuture;
use weft_host::audit::Audit;
use weft_host::pool::Queue;
use weft_state::{Rows, StateView};

use crate::answer::ApiResult;
use crate::call::ApiCall;
use crate::limits::BodyLimit;
use crate::namespace::{Named, Namespaces};

/// A request with a larger JSON body is decoded and validated in the pool.
const SMALL_DOCUMENT_BYTES: usize = 8 * 1024;

/// A longer filter is evaluated in the pool, as is each one with regular expressions.
const SMALL_FILTER_BYTES: usize = 1024;

/// The HTTP methods of endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Put,
    Post,
    Delete,
}

impl Verb {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
        }
    }
}

/// A handler that is a pure function of the state.
pub(crate) type View = fn(&ApiCall, &StateView<'_>) -> ApiResult;
type Task = fn(ApiCall) -> BoxFuture<'static, ApiResult>;
type UploadTask = fn(ApiCall, Body) -> BoxFuture<'static, ApiResult>;

/// The handler function of an endpoint. Its type decides how the router calls it.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// A read of the replicated state with all query options. It can block, and its response has an index.
    Read(View),
    /// A read of the local state without query options and index.
    Look(View),
    /// An async handler: writes, and reads of other parts of the agent.
    Act(Task),
    /// A write that streams its request body.
    Upload(UploadTask),
}

/// The list with which the work of an endpoint grows.
#[derive(Clone, Copy)]
pub(crate) enum Scans {
    All(Rows<'static>),
    /// The rows of the node, the service or the prefix of keys in the path.
    Node,
    Service,
    Keys,
    /// The rows of the agent's node.
    OwnNode,
}

/// The common query options that an endpoint accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Options {
    /// No common query options, because the endpoint is about this agent.
    Agent,
    /// The query parameter `dc`, and for reads the consistency mode.
    Datacenter,
    /// The options of `Datacenter`, and those of blocking and cached reads: `index`, `wait` and `cached`.
    Blocking,
}

/// The ACL permission that an endpoint requires. The name of the resource comes from the request (see
/// `access/rule.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// No token is required.
    Open,
    /// Any valid token: the endpoint is about the token itself.
    Own,
    AclRead,
    AclWrite,
    AgentRead,
    AgentWrite,
    KeyRead,
    KeyWrite,
    SessionRead,
    SessionWrite,
    /// The permission depends on each operation of the transaction.
    Transaction,
    /// A management token.
    Management,
    NodeRead,
    NodeWrite,
    ServiceRead,
    ServiceWrite,
    /// `service:write` for a check of a service, `node:write` for a check of a node.
    CheckWrite,
    /// The permission depends on the nodes, services and checks in the request.
    CatalogWrite,
    IntentionRead,
    IntentionWrite,
    OperatorRead,
    OperatorWrite,
    KeyringRead,
    KeyringWrite,
    MeshWrite,
    PeeringRead,
    PeeringWrite,
    QueryRead,
    QueryWrite,
    EventRead,
    EventWrite,
    /// The permission depends on the kind of the config entry.
    ConfigRead,
    ConfigWrite,
}

impl Access {
    /// The permission in the notation of ACL rules.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "",
            Self::Own => "any valid token",
            Self::AclRead => "acl:read",
            Self::AclWrite => "acl:write",
            Self::AgentRead => "agent:read",
            Self::AgentWrite => "agent:write",
            Self::KeyRead => "key:read",
            Self::KeyWrite => "key:write",
            Self::SessionRead => "session:read",
            Self::SessionWrite => "session:write",
            Self::Transaction => "depends on each operation",
            Self::Management => "acl:write",
            Self::NodeRead => "node:read",
            Self::NodeWrite => "node:write",
            Self::ServiceRead => "service:read",
            Self::ServiceWrite => "service:write",
            Self::CheckWrite => "service:write or node:write",
            Self::CatalogWrite => "node:write, service:write",
            Self::IntentionRead => "intentions:read",
            Self::IntentionWrite => "intentions:write",
            Self::OperatorRead => "operator:read",
            Self::OperatorWrite => "operator:write",
            Self::KeyringRead => "keyring:read",
            Self::KeyringWrite => "keyring:write",
            Self::MeshWrite => "mesh:write",
            Self::PeeringRead => "peering:read",
            Self::PeeringWrite => "peering:write",
            Self::QueryRead => "query:read",
            Self::QueryWrite => "query:write",
            Self::EventRead => "event:read",
            Self::EventWrite => "event:write",
            Self::ConfigRead => "read, for the kind of the entry",
            Self::ConfigWrite => "write, for the kind of the entry",
        }
    }
}

/// A query parameter that is specific to an endpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Param {
    pub(crate) name: &'static str,
    pub(crate) form: Form,
    pub(crate) about: &'static str,
    /// What the value names, if that has a namespace.
    pub(crate) names: Option<Named>,
}

impl Param {
    pub(crate) const fn names(self, named: Named) -> Self {
        Self { names: Some(named), ..self }
    }
}

pub(crate) const fn param(name: &'static str, form: Form, about: &'static str) -> Param {
    Param { name, form, about, names: None }
}

/// The type of a query parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    /// Required text.
    Required,
    /// Text; the parameter may be repeated.
    Texts,
    /// Text; the parameter must be given at least once and may be repeated.
    RequiredTexts,
    /// Only the presence of the parameter matters, not its value.
    Flag,
    /// One of Go's spellings of a boolean; true without a value.
    Bool,
    /// A required boolean in one of Go's spellings.
    RequiredBool,
    /// One of the listed values.
    OneOf(&'static [&'static str]),
    RequiredOneOf(&'static [&'static str]),
    Number,
    /// A signed integer.
    Integer,
    Duration,
    Uuid,
}

/// The request body of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    Nothing,
    /// A JSON request body with this schema.
    Json(&'static str),
    /// A JSON request body with this schema, or an empty body.
    OptionalJson(&'static str),
    /// A binary request body with this content type.
    Bytes(&'static str),
}

/// The response body of a successful request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// No body.
    Empty,
    /// A JSON response body with this schema.
    Json(&'static str),
    /// A JSON response body with this schema, or a text with this content type.
    JsonOr(&'static str, &'static str),
    /// A stream with this content type, whose lines are JSON with this schema.
    Lines { content_type: &'static str, schema: &'static str },
    /// A binary response body with this content type.
    Bytes(&'static str),
}

/// A row of the route table: one method of one path.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub(crate) verb: Verb,
    /// The endpoint's path. `{name}` is a path parameter; the last one matches the rest of the path, slashes included.
    pub(crate) path: &'static str,
    pub(crate) run: Run,
    pub(crate) access: Access,
    /// What the audit log records. Unless the row says otherwise, that is each request with another method than GET.
    pub(crate) audit: Audit,
    pub(crate) namespaces: Namespaces,
    pub(crate) options: Options,
    pub(crate) params: &'static [Param],
    pub(crate) body: Payload,
    pub(crate) body_max: BodyLimit,
    pub(crate) answer: Shape,
    /// Whether the endpoint accepts the `cached` query parameter.
    pub(crate) cacheable: bool,
    /// Whether the response cache can hold the response: it depends only on the path, the query, the state and the
    /// caller's permissions.
    pub(crate) shared: bool,
    /// Whether the endpoint can write policy: it then accepts `enforced`, and answers with `X-Weft-Change`.
    pub(crate) policy: bool,
    scans: Option<Scans>,
    /// The endpoint's documented HTTP statuses besides 200 and those common to all endpoints.
    pub(crate) statuses: &'static [u16],
    pub(crate) about: &'static str,
}

impl Route {
    /// A route with the defaults: no parameters of its own, no request or response body, and no caching.
    const fn new(
        verb: Verb,
        path: &'static str,
        (access, namespaces): (Access, Namespaces),
        run: Run,
        options: Options,
    ) -> Self {
        Self {
            verb,
            path,
            run,
            access,
            audit: if matches!(verb, Verb::Get) { Audit::Read } else { Audit::Write },
            namespaces,
            options,
            params: &[],
            body: Payload::Nothing,
            body_max: BodyLimit::Bytes(64 * 1024),
            answer: Shape::Empty,
            cacheable: false,
            shared: false,
            policy: false,
            scans: None,
            statuses: &[],
            about: "",
        }
    }

    pub(crate) const fn read(path: &'static str, access: Access, namespaces: Namespaces, view: View) -> Self {
        Self::new(Verb::Get, path, (access, namespaces), Run::Read(view), Options::Blocking)
    }

    /// Defines the route of a read with a request body.
    pub(crate) const fn ask(path: &'static str, access: Access, namespaces: Namespaces, view: View) -> Self {
        Self::new(Verb::Post, path, (access, namespaces), Run::Read(view), Options::Blocking).audit(Audit::Read)
    }

    pub(crate) const fn look(path: &'static str, access: Access, namespaces: Namespaces, view: View) -> Self {
        Self::new(Verb::Get, path, (access, namespaces), Run::Look(view), Options::Datacenter)
    }

    /// As [`Route::look`], without the query parameter `dc` and the consistency modes.
    pub(crate) const fn local_look(path: &'static str, access: Access, namespaces: Namespaces, view: View) -> Self {
        Self::new(Verb::Get, path, (access, namespaces), Run::Look(view), Options::Agent)
    }

    pub(crate) const fn act(
        verb: Verb,
        path: &'static str,
        access: Access,
        namespaces: Namespaces,
        task: Task,
    ) -> Self {
        Self::new(verb, path, (access, namespaces), Run::Act(task), Options::Datacenter)
    }

    /// As [`Route::act`], without the query parameter `dc` and the consistency modes.
    pub(crate) const fn local_act(
        verb: Verb,
        path: &'static str,
        access: Access,
        namespaces: Namespaces,
        task: Task,
    ) -> Self {
        Self::new(verb, path, (access, namespaces), Run::Act(task), Options::Agent)
    }

    pub(crate) const fn upload(
        verb: Verb,
        path: &'static str,
        access: Access,
        namespaces: Namespaces,
        task: UploadTask,
    ) -> Self {
        Self::new(verb, path, (access, namespaces), Run::Upload(task), Options::Datacenter)
    }

    /// Lets the endpoint accept the query options of blocking queries. Its handler must implement the waiting itself.
    pub(crate) const fn blocking(self) -> Self {
        Self { options: Options::Blocking, ..self }
    }

    pub(crate) const fn params(self, params: &'static [Param]) -> Self {
        Self { params, ..self }
    }

    pub(crate) const fn body(self, schema: &'static str) -> Self {
        Self { body: Payload::Json(schema), ..self }
    }

    pub(crate) const fn optional_body(self, schema: &'static str) -> Self {
        Self { body: Payload::OptionalJson(schema), ..self }
    }

    pub(crate) const fn bytes(self, content_type: &'static str) -> Self {
        Self { body: Payload::Bytes(content_type), ..self }
    }

    pub(crate) const fn body_max(self, body_max: BodyLimit) -> Self {
        Self { body_max, ..self }
    }

    pub(crate) const fn answers(self, schema: &'static str) -> Self {
        Self { answer: Shape::Json(schema), ..self }
    }

    pub(crate) const fn answers_or(self, schema: &'static str, content_type: &'static str) -> Self {
        Self { answer: Shape::JsonOr(schema, content_type), ..self }
    }

    pub(crate) const fn answers_lines(self, schema: &'static str, content_type: &'static str) -> Self {
        Self { answer: Shape::Lines { content_type, schema }, ..self }
    }

    pub(crate) const fn answers_bytes(self, content_type: &'static str) -> Self {
        Self { answer: Shape::Bytes(content_type), ..self }
    }

    pub(crate) const fn audit(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    pub(crate) const fn cacheable(self) -> Self {
        Self { cacheable: true, ..self }
    }

    pub(crate) const fn shared(self) -> Self {
        Self { shared: true, ..self }
    }

    pub(crate) const fn policy(self) -> Self {
        Self { policy: true, ..self }
    }

    pub(crate) const fn scans(self, scans: Scans) -> Self {
        Self { scans: Some(scans), ..self }
    }

    pub(crate) const fn scans_all(self, rows: Rows<'static>) -> Self {
        self.scans(Scans::All(rows))
    }

    /// Chooses the worker pool queue for a costly request: a read of a past state (`as-of`), a long list, a costly
    /// filter or a large body, in that order. `None` if the handler is cheap enough to run inline.
    pub(crate) fn queue(&self, call: &ApiCall) -> Option<Queue> {
        let query = &call.query;
        if query.has("as-of") {
            return Some(Queue::Overviews);
        }

        // Find the rows that the handler will scan. `Queue::of_list` returns no queue if they are few.
        let rows = self.scans.and_then(|scans| match scans {
            Scans::Keys => (query.has("recurse") || query.has("keys")).then_some(Rows::Keys(&call.rest)),
            _ if !query.text("peer").is_empty() && self.params.iter().any(|parameter| parameter.name == "peer") => {
                Some(Rows::Imported)
            }
            Scans::All(rows) => Some(rows),
            Scans::Node => Some(Rows::OnNode(&call.rest)),
            Scans::OwnNode => Some(Rows::OnNode(call.own_node().as_str())),
            Scans::Service => Some(Rows::OfService(&call.rest)),
        });
        if let Some(rows) = rows
            && let Some(queue) = Queue::of_list(&call.host.store.current(), rows)
        {
            return Some(queue);
        }

        let filter = query.text("filter");
        let is_costly = filter.len() > SMALL_FILTER_BYTES || filter.contains("matches");
        if is_costly && self.verb == Verb::Get {
            return Some(Queue::Filters);
        }

        let is_large = call.body.len() > SMALL_DOCUMENT_BYTES && !matches!(self.body, Payload::Bytes(_));
        if !is_large {
            return None;
        }
        let is_dry_run = query.has("dry-run") || matches!(self.path, "/v1/weft/lint" | "/v1/weft/prove");
        Some(if is_dry_run { Queue::DryRuns } else { Queue::Documents })
    }

    pub(crate) fn has_parameter(&self, name: &str) -> bool {
        self.params.iter().any(|parameter| parameter.name == name)
    }

    pub(crate) const fn statuses(self, statuses: &'static [u16]) -> Self {
        Self { statuses, ..self }
    }

    pub(crate) const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    /// The part of the route's path before the first parameter. Routes with the same fixed part share a pattern, as in
    /// Go's `http.ServeMux`.
    pub(crate) fn fixed(&self) -> &'static str {
        self.path.find('{').map_or(self.path, |at| &self.path[..at])
    }

    /// Whether the last path parameter may contain `//`. Service IDs are often URLs, and most clients send them
    /// unescaped; a redirect would drop the body of a write.
    pub(crate) fn takes_any_name(&self) -> bool {
        self.parameters() > 0 && ["/v1/agent/", "/v1/kv/"].iter().any(|area| self.path.starts_with(area))
    }

    /// Whether the endpoint answers with 401 while ACLs are disabled.
    pub(crate) fn needs_acls(&self) -> bool {
        self.path.starts_with("/v1/acl/") || self.path.starts_with("/v1/agent/token/")
    }

    /// The part of the route's path after the last parameter.
    pub(crate) fn suffix(&self) -> &'static str {
        self.path.rfind('}').map_or("", |at| &self.path[at + 1..])
    }

    /// The number of path parameters.
    pub(crate) fn parameters(&self) -> usize {
        self.path.matches('{').count()
    }
}
