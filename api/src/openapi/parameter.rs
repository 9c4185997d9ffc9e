//! Parameters of an operation: path parameters, the endpoint's own query parameters, and the common query options.

use serde_json::{Value, json};

use crate::route::{Form, Options, Param, Route, Verb, param};

/// The pattern of text parameters: weft refuses a URL that contains a zero byte.
const TEXT: &str = r"^[^\u0000]*$";
const DURATION: &str = r"^([0-9]{1,5}(\.[0-9]{1,5})?(ns|us|µs|ms|s|m|h)){1,3}$";

const PRETTY: Param = param("pretty", Form::Flag, "Indent the JSON of the response.");
const DC: Param = param("dc", Form::Text, "The datacenter to query; by default this agent's.");
const NS: Param = param("ns", Form::Text, "The namespace of services; by default `default`. `*` lists all.");
const STALE: Param = param("stale", Form::Flag, "Let any server answer, even if its data is older than the leader's.");
const CONSISTENT: Param =
    param("consistent", Form::Flag, "Linearizable read, as without this parameter. Cannot be combined with `stale`.");
const INDEX: Param =
    param("index", Form::Number, "Blocking query: wait until the result's `X-Consul-Index` exceeds this index.");
const WAIT: Param = param("wait", Form::Duration, "The longest time to wait; default 5m, maximum 10m.");
const MAX_STALE: Param =
    param("max_stale", Form::Duration, "Let any server answer that heard from the leader at most this long ago.");
const ENFORCED: Param = param(
    "enforced",
    Form::Duration,
    "Answer when all concerned proxies enforce the write, or with 202 after this time; at most 10m.",
);
const CUT: Param = param("cut", Form::Flag, "Then close the open connections to the destinations of the intentions.");
const OVERRIDE: Param =
    param("override", Form::Texts, "An invariant that the write may break; needs `operator:write`.");
const KEEP_CALLERS: Param = param(
    "keep-callers",
    Form::OneOf(&["all", "idle"]),
    "Answer 412 instead of locking out a remembered caller. `idle`: only one without a call for an hour, and only if the \
     cluster uses remembered edges by default.",
);
const CACHED: Param =
    param("cached", Form::Flag, "Allow a response from the agent's cache. Cannot be combined with `consistent`.");

pub(super) fn of(route: &Route) -> Vec<Value> {
    let mut parameters: Vec<Value> = in_path(route.path).map(|name| path_parameter(route, name)).collect();
    parameters.extend(route.params.iter().map(query_parameter));
    parameters.extend(options(route).iter().map(query_parameter));
    parameters
}

fn in_path(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
}

fn path_parameter(route: &Route, name: &str) -> Value {
    let schema = match name {
        "intention_id" | "session_id" | "query_id" => json!({"type": "string", "format": "uuid"}),
        "index" | "revision" => json!({"type": "integer", "format": "int64", "minimum": 1}),
        "kind" if route.path.starts_with("/v1/config/") => json!({"$ref": "#/components/schemas/ConfigKind"}),
        _ => json!({"type": "string", "minLength": 1, "pattern": TEXT}),
    };
    json!({"name": name, "in": "path", "required": true, "schema": schema})
}

fn options(route: &Route) -> Vec<Param> {
    let mut options = vec![PRETTY];
    if route.options != Options::Agent {
        options.push(DC);
    }
    if route.options != Options::Agent && route.verb == Verb::Get {
        options.extend([STALE, CONSISTENT]);
    }
    if route.options == Options::Blocking {
        options.extend([INDEX, WAIT, MAX_STALE]);
    }
    if route.namespaces.apply() {
        options.push(NS);
    }
    if route.policy {
        options.extend([ENFORCED, CUT, OVERRIDE, KEEP_CALLERS]);
    }
    if route.cacheable {
        options.push(CACHED);
    }
    options
}

/// Builds the OpenAPI description of a query parameter.
fn query_parameter(param: &Param) -> Value {
    let (required, schema) = match param.form {
        Form::Text => (false, json!({"type": "string", "pattern": TEXT})),
        Form::Required => (true, json!({"type": "string", "minLength": 1, "pattern": TEXT})),
        Form::Texts => (false, json!({"type": "array", "items": {"type": "string", "pattern": TEXT}})),
        Form::RequiredTexts => (
            true,
            json!({"type": "array", "items": {"type": "string", "minLength": 1, "pattern": TEXT}, "minItems": 1}),
        ),
        // Only the presence of a flag parameter matters, not its value.
        Form::Flag => (false, json!({"type": "string", "pattern": TEXT})),
        Form::Bool => (false, json!({"type": "string", "enum": ["", "true", "false", "1", "0"]})),
        Form::RequiredBool => (true, json!({"type": "string", "enum": ["true", "false", "1", "0"]})),
        Form::OneOf(values) => (false, json!({"type": "string", "enum": values})),
        Form::RequiredOneOf(values) => (true, json!({"type": "string", "enum": values})),
        Form::Number => (false, json!({"type": "integer", "format": "int64", "minimum": 0})),
        Form::Integer => (false, json!({"type": "integer", "format": "int64"})),
        Form::Uuid => (false, json!({"type": "string", "format": "uuid"})),
        Form::Duration => (false, json!({"type": "string", "pattern": DURATION})),
    };

    let mut parameter =
        json!({"name": param.name, "in": "query", "description": param.about, "required": required, "schema": schema});
    if param.form == Form::Flag || param.form == Form::Bool {
        parameter["allowEmptyValue"] = true.into();
    }
    parameter
}
