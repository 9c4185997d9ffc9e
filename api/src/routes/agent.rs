//! Routes: agent.

use super::{FILTER, PEM, REGISTRATION_MAX_BYTES, param, task};
use crate::limits::BodyLimit;
use crate::route::Verb::{Get, Post, Put};
use crate::route::{Access, Form, Param, Route};
use crate::v1::agent;

const NOTE: Param = param("note", Form::Text, "The check's new output.");
const ENABLE: Param = param("enable", Form::RequiredBool, "`true` starts maintenance mode, `false` ends it.");
const REASON: Param = param("reason", Form::Text, "The reason, stored in the notes of the maintenance check.");
const WAN: Param = param("wan", Form::Bool, "`true`: the request is about a server of another datacenter.");
const TEXT: Param = param("format", Form::OneOf(&["text"]), "Return the aggregated status as plain text.");

pub(super) const ROUTES: &[Route] = &[
    Route::look("/v1/agent/self", agent::itself)
        .access(Access::AgentRead)
        .answers("AgentSelf")
        .about("Show this agent's configuration, cluster member and statistics"),
    Route::look("/v1/agent/xds", agent::xds).access(Access::ServiceWrite).answers("Anything").about(
        "Show this agent's node name and xDS ports, for starting a sidecar; needs service:write for any service",
    ),
    Route::look("/v1/agent/version", agent::version).answers("AgentVersion").about("Show the version of this agent"),
    Route::act(Get, "/v1/agent/host", task!(agent::host))
        .access(Access::OperatorRead)
        .answers("AgentHost")
        .about("Show memory, CPUs, operating system and disk of this agent's host"),
    Route::look("/v1/agent/members", agent::members)
        .access(Access::NodeRead)
        .params(&[
            param("wan", Form::Text, "Any value: list the servers of all datacenters, each as `node.datacenter`."),
            param("segment", Form::OneOf(&["", "_all"]), "The only network segment has an empty name."),
            FILTER,
        ])
        .answers("Members")
        .about("List the agents of the cluster"),
    Route::act(Put, "/v1/agent/join/{address}", task!(agent::join))
        .access(Access::AgentWrite)
        .params(&[WAN])
        .about("Join the cluster of the agent at this address"),
    Route::act(Put, "/v1/agent/leave", task!(agent::leave))
        .access(Access::AgentWrite)
        .about("Leave the cluster and stop this agent"),
    Route::act(Put, "/v1/agent/reload", task!(agent::reload))
        .access(Access::AgentWrite)
        .about("Reload this agent's configuration files"),
    Route::act(Put, "/v1/agent/force-leave/{node}", task!(agent::force_leave))
        .access(Access::OperatorWrite)
        .params(&[WAN, param("prune", Form::Flag, "Also remove the member from the list of members.")])
        .about("Mark a failed member as left"),
    Route::act(Get, "/v1/agent/metrics", task!(agent::metrics))
        .access(Access::AgentRead)
        .params(&[param("format", Form::Text, "`prometheus`: the Prometheus text format.")])
        .answers_or("Metrics", "text/plain; version=0.0.4; charset=utf-8")
        .statuses(&[415])
        .about("Show this agent's metrics"),
    Route::act(Get, "/v1/agent/metrics/stream", task!(agent::metrics_stream))
        .access(Access::AgentRead)
        .answers_bytes("text/plain; charset=utf-8")
        .about("Stream this agent's metrics, one line of JSON every ten seconds"),
    Route::act(Get, "/v1/agent/monitor", task!(agent::monitor))
        .access(Access::AgentRead)
        .params(&[
            param("loglevel", Form::Text, "The lowest level to show: trace, debug, info (the default), warn or error."),
            param("logjson", Form::Bool, "Write each line as a JSON object."),
        ])
        .answers_bytes("text/plain; charset=utf-8")
        .statuses(&[429])
        .about("Stream this agent's log, beginning with the next line"),
    Route::look("/v1/agent/services", agent::services)
        .access(Access::ServiceRead)
        .params(&[FILTER])
        .answers("AgentServices")
        .about("List the service instances registered with this agent"),
    Route::act(Get, "/v1/agent/service/{service_id}", task!(agent::service))
        .access(Access::ServiceRead)
        .params(&[
            param("hash", Form::Text, "The last ContentHash seen: wait until the instance has a different one."),
            param("wait", Form::Duration, "The longest time to wait for a change."),
        ])
        .answers("AgentServiceWithHash")
        .statuses(&[404])
        .about("Show one service instance registered with this agent"),
    Route::act(Put, "/v1/agent/service/register", task!(agent::register_service))
        .access(Access::ServiceWrite)
        .params(&[param("replace-existing-checks", Form::Bool, "Remove checks that the request does not list.")])
        .body("ServiceDefinition")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .about("Register or replace a service instance with its checks and its sidecar"),
    Route::act(Put, "/v1/agent/service/deregister/{service_id}", task!(agent::deregister_service))
        .access(Access::ServiceWrite)
        .statuses(&[404])
        .about("Deregister a service instance with its checks and its sidecar"),
    Route::act(Put, "/v1/agent/service/maintenance/{service_id}", task!(agent::service_maintenance))
        .access(Access::ServiceWrite)
        .params(&[ENABLE, REASON])
        .statuses(&[404])
        .about("Start or end maintenance mode of a service instance"),
    Route::act(Put, "/v1/agent/maintenance", task!(agent::node_maintenance))
        .access(Access::NodeWrite)
        .params(&[ENABLE, REASON])
        .about("Start or end maintenance mode of this node"),
    Route::look("/v1/agent/health/service/id/{service_id}", agent::health_by_id)
        .access(Access::ServiceRead)
        .params(&[TEXT])
        .answers_or("ServiceHealth", "text/plain")
        .statuses(&[404, 429, 503])
        .about("Show the aggregated health of one service instance"),
    Route::look("/v1/agent/health/service/name/{service}", agent::health_by_name)
        .access(Access::ServiceRead)
        .params(&[TEXT])
        .answers_or("ServiceHealths", "text/plain")
        .statuses(&[404, 429, 503])
        .about("Show the aggregated health of a service's instances on this agent"),
    Route::look("/v1/agent/checks", agent::checks)
        .access(Access::ServiceRead)
        .params(&[FILTER])
        .answers("AgentChecks")
        .about("List the checks registered with this agent"),
    Route::act(Put, "/v1/agent/check/register", task!(agent::register_check))
        .access(Access::CheckWrite)
        .body("CheckDefinition")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .about("Register or replace a check"),
    Route::act(Put, "/v1/agent/check/deregister/{check_id}", task!(agent::deregister_check))
        .access(Access::CheckWrite)
        .statuses(&[404])
        .about("Deregister a check"),
    Route::act(Put, "/v1/agent/check/pass/{check_id}", task!(agent::pass))
        .access(Access::CheckWrite)
        .params(&[NOTE])
        .statuses(&[404])
        .about("Set a TTL check to passing and restart its timer"),
    Route::act(Put, "/v1/agent/check/warn/{check_id}", task!(agent::warn))
        .access(Access::CheckWrite)
        .params(&[NOTE])
        .statuses(&[404])
        .about("Set a TTL check to warning and restart its timer"),
    Route::act(Put, "/v1/agent/check/fail/{check_id}", task!(agent::fail))
        .access(Access::CheckWrite)
        .params(&[NOTE])
        .statuses(&[404])
        .about("Set a TTL check to critical and restart its timer"),
    Route::act(Put, "/v1/agent/check/update/{check_id}", task!(agent::update))
        .access(Access::CheckWrite)
        .body("CheckUpdate")
        .statuses(&[404])
        .about("Set status and output of a TTL check and restart its timer"),
    Route::read("/v1/agent/connect/ca/roots", agent::roots)
        .params(&[PEM])
        .answers_or("Roots", "application/pem-certificate-chain")
        .about("List the CA root certificates that this agent trusts"),
    Route::act(Get, "/v1/agent/connect/ca/leaf/{service}", task!(agent::leaf))
        .blocking()
        .access(Access::ServiceWrite)
        .answers("Leaf")
        .about("Get a service's leaf certificate and its private key"),
    Route::act(Post, "/v1/agent/connect/authorize", task!(agent::authorize))
        .access(Access::ServiceWrite)
        .body("AuthorizeRequest")
        .answers("Authorization")
        .about("Check whether the owner of a client certificate may call a service"),
];
