//! Routes: agent.

use weft_host::audit::Audit;
use weft_state::Rows;

use super::{FILTER, PEM, REGISTRATION_MAX_BYTES, param, task};
use crate::limits::BodyLimit;
use crate::namespace::Namespaces::{Catalog, FullNames, Keyed};
use crate::route::Access::{
    AgentRead, AgentWrite, CheckWrite, NodeRead, NodeWrite, Open, OperatorRead, OperatorWrite, ServiceRead,
    ServiceWrite,
};
use crate::route::Verb::{Get, Post, Put};
use crate::route::{Form, Param, Route, Scans};
use crate::v1::{agent, limits};

const NOTE: Param = param("note", Form::Text, "The check's new output.");
const ENABLE: Param = param("enable", Form::RequiredBool, "`true` starts maintenance mode, `false` ends it.");
const REASON: Param = param("reason", Form::Text, "The reason, stored in the notes of the maintenance check.");
const WAN: Param = param("wan", Form::Bool, "`true`: the request is about a server of another datacenter.");
const TEXT: Param = param("format", Form::OneOf(&["text"]), "Return the aggregated status as plain text.");

pub(super) const ROUTES: &[Route] = &[
    Route::local_look("/v1/agent/self", AgentRead, FullNames, agent::itself)
        .answers("AgentSelf")
        .about("Show this agent's configuration, cluster member and statistics"),
    Route::local_look("/v1/agent/xds", ServiceWrite, FullNames, agent::xds).answers("AgentXds").about(
        "Show this agent's node, xDS ports and DNS address, for starting a sidecar; needs service:write for any service",
    ),
    Route::local_look("/v1/agent/version", Open, FullNames, agent::version)
        .answers("AgentVersion")
        .about("Show the version of this agent"),
    Route::local_act(Get, "/v1/agent/host", OperatorRead, FullNames, task!(agent::host))
        .answers("AgentHost")
        .about("Show memory, CPUs, operating system and disk of this agent's host"),
    Route::local_look("/v1/agent/members", NodeRead, FullNames, agent::members)
        .scans_all(Rows::Nodes)
        .params(&[
            param("wan", Form::Text, "Any value: list the servers of all datacenters, each as `node.datacenter`."),
            param("segment", Form::OneOf(&["", "_all"]), "The only network segment has an empty name."),
            FILTER,
        ])
        .answers("Members")
        .about("List the agents of the cluster"),
    Route::local_act(Put, "/v1/agent/join/{address}", AgentWrite, FullNames, task!(agent::join))
        .params(&[WAN])
        .about("Join the cluster of the agent at this address"),
    Route::local_act(Put, "/v1/agent/leave", AgentWrite, FullNames, task!(agent::leave))
        .about("Leave the cluster and stop this agent"),
    Route::local_act(Put, "/v1/agent/reload", AgentWrite, FullNames, task!(agent::reload))
        .about("Reload this agent's configuration files"),
    Route::local_act(Put, "/v1/agent/force-leave/{node}", OperatorWrite, FullNames, task!(agent::force_leave))
        .params(&[WAN, param("prune", Form::Flag, "Also remove the member from the list of members.")])
        .about("Mark a failed member as left"),
    Route::local_act(Get, "/v1/agent/limits", AgentRead, FullNames, task!(limits::of_agent))
        .answers("LimitUsages")
        .about("Show how much of its limits this agent uses"),
    Route::local_act(Get, "/v1/agent/metrics", AgentRead, FullNames, task!(agent::metrics))
        .params(&[param("format", Form::Text, "`prometheus`: the Prometheus text format.")])
        .answers_or("Metrics", "text/plain; version=0.0.4; charset=utf-8")
        .statuses(&[415])
        .about("Show this agent's metrics"),
    Route::local_act(Get, "/v1/agent/metrics/stream", AgentRead, FullNames, task!(agent::metrics_stream))
        .answers_lines("Metrics", "text/plain; charset=utf-8")
        .about("Stream this agent's metrics, one line of JSON every ten seconds"),
    Route::local_act(Get, "/v1/agent/monitor", AgentRead, FullNames, task!(agent::monitor))
        .params(&[
            param("loglevel", Form::Text, "The lowest level to show: trace, debug, info (the default), warn or error."),
            param("logjson", Form::Bool, "Write each line as a JSON object."),
        ])
        .answers_bytes("text/plain; charset=utf-8")
        .statuses(&[429])
        .about("Stream this agent's log, beginning with the next line"),
    Route::local_look("/v1/agent/services", ServiceRead, Keyed, agent::services)
        .scans(Scans::OwnNode)
        .params(&[FILTER])
        .answers("AgentServices")
        .about("List the service instances registered with this agent"),
    Route::local_act(Get, "/v1/agent/service/{service_id}", ServiceRead, Catalog, task!(agent::service))
        .params(&[
            param("hash", Form::Text, "The last ContentHash seen: wait until the instance has a different one."),
            param("wait", Form::Duration, "The longest time to wait for a change."),
        ])
        .answers("AgentService")
        .statuses(&[404])
        .about("Show one service instance registered with this agent"),
    Route::local_act(Put, "/v1/agent/service/register", ServiceWrite, Catalog, task!(agent::register_service))
        .params(&[param("replace-existing-checks", Form::Bool, "Remove checks that the request does not list.")])
        .body("ServiceDefinition")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .audit(Audit::Data).about("Register or replace a service instance with its checks and its sidecar"),
    Route::local_act(Put, "/v1/agent/service/patch/{service_id}", ServiceWrite, Catalog, task!(agent::patch_service))
        .params(&[param("node", Form::Text, "Refuse the request unless the agent has this node name.")])
        .body("Patch")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .statuses(&[404])
        .audit(Audit::Data).about("Change single fields of a service instance"),
    Route::local_act(
        Put,
        "/v1/agent/service/deregister/{service_id}",
        ServiceWrite,
        Catalog,
        task!(agent::deregister_service),
    )
    .statuses(&[404])
    .audit(Audit::Data).about("Deregister a service instance with its checks and its sidecar"),
    Route::local_act(
        Put,
        "/v1/agent/service/maintenance/{service_id}",
        ServiceWrite,
        Catalog,
        task!(agent::service_maintenance),
    )
    .params(&[ENABLE, REASON])
    .statuses(&[404])
    .audit(Audit::Data).about("Start or end maintenance mode of a service instance"),
    Route::local_act(Put, "/v1/agent/maintenance", NodeWrite, FullNames, task!(agent::node_maintenance))
        .params(&[ENABLE, REASON])
        .audit(Audit::Data).about("Start or end maintenance mode of this node"),
    Route::local_look("/v1/agent/health/service/id/{service_id}", ServiceRead, Catalog, agent::health_by_id)
        .params(&[TEXT])
        .answers_or("ServiceHealth", "text/plain")
        .statuses(&[404, 429, 503])
        .about("Show the aggregated health of one service instance"),
    Route::local_look("/v1/agent/health/service/name/{service}", ServiceRead, Catalog, agent::health_by_name)
        .params(&[TEXT])
        .answers_or("ServiceHealths", "text/plain")
        .statuses(&[404, 429, 503])
        .about("Show the aggregated health of a service's instances on this agent"),
    Route::local_look("/v1/agent/checks", ServiceRead, Keyed, agent::checks)
        .scans(Scans::OwnNode)
        .params(&[FILTER])
        .answers("AgentChecks")
        .about("List the checks registered with this agent"),
    Route::local_act(Put, "/v1/agent/check/register", CheckWrite, Catalog, task!(agent::register_check))
        .body("CheckDefinition")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .audit(Audit::Data).about("Register or replace a check"),
    Route::local_act(Put, "/v1/agent/check/deregister/{check_id}", CheckWrite, Catalog, task!(agent::deregister_check))
        .statuses(&[404])
        .audit(Audit::Data).about("Deregister a check"),
    Route::local_act(Put, "/v1/agent/check/pass/{check_id}", CheckWrite, Catalog, task!(agent::pass))
        .params(&[NOTE])
        .statuses(&[404])
        .audit(Audit::Heartbeat).about("Set a TTL check to passing and restart its timer"),
    Route::local_act(Put, "/v1/agent/check/warn/{check_id}", CheckWrite, Catalog, task!(agent::warn))
        .params(&[NOTE])
        .statuses(&[404])
        .audit(Audit::Heartbeat).about("Set a TTL check to warning and restart its timer"),
    Route::local_act(Put, "/v1/agent/check/fail/{check_id}", CheckWrite, Catalog, task!(agent::fail))
        .params(&[NOTE])
        .statuses(&[404])
        .audit(Audit::Heartbeat).about("Set a TTL check to critical and restart its timer"),
    Route::local_act(Put, "/v1/agent/check/update/{check_id}", CheckWrite, Catalog, task!(agent::update))
        .body("CheckUpdate")
        .statuses(&[404])
        .audit(Audit::Heartbeat).about("Set status and output of a TTL check and restart its timer"),
    Route::read("/v1/agent/connect/ca/roots", Open, FullNames, agent::roots)
        .params(&[PEM])
        .answers_or("Roots", "application/pem-certificate-chain")
        .about("List the CA root certificates that this agent trusts"),
    Route::act(Get, "/v1/agent/connect/ca/leaf/{service}", ServiceWrite, Catalog, task!(agent::leaf))
        .blocking()
        .answers("Leaf")
        .audit(Audit::Secret).about("Get a service's leaf certificate and its private key"),
    Route::local_act(Post, "/v1/agent/connect/authorize", ServiceWrite, FullNames, task!(agent::authorize))
        .body("AuthorizeRequest")
        .answers("Authorization")
        .audit(Audit::Read).about("Check whether the owner of a client certificate may call a service"),
];
