//! Routes: weft's own endpoints.

use std::sync::OnceLock;

use weft_state::StateView;

use super::{AS_OF, param, task};
use crate::answer::{Answer, ApiResult, Layout};
use crate::call::ApiCall;
use crate::namespace::Named;
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{AclRead, AclWrite, IntentionRead, Open, OperatorRead, OperatorWrite, ServiceWrite};
use crate::route::Verb::{Get, Post, Put};
use crate::route::{Form, Param, Route};
use crate::v1::connect::{revocation, rotation};
use crate::v1::{arrival, defaults, explain, network_access, troubleshoot, verify, weft};

const FROM: Param =
    param("from", Form::Required, "The calling service or gateway; `peer/service` for a service of a peer.")
        .names(Named::InHandler);
const TO: Param =
    param("to", Form::Required, "The called service; `peer/service` for a service of a peer.").names(Named::InHandler);
const TO_DC: Param = param("to-dc", Form::Text, "The called datacenter; by default that of the caller's upstream.");
const PORT: Param = param("port", Form::Text, "The name of the called port; by default that of the caller's upstream.");
const METHOD: Param = param("method", Form::Text, "The method of an HTTP request; by default GET.");
const PATH: Param = param("path", Form::Text, "The path of an HTTP request, which can have a query; by default `/`.");
const HEADER: Param =
    param("header", Form::Texts, "A header of an HTTP request, as `name:value`; repeat for several headers.");
const CLAIM: Param =
    param("claim", Form::Texts, "A valid JWT of the request, as `provider` or `provider:claim=value`.");

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/weft/troubleshoot", IntentionRead, FullNames, task!(troubleshoot::troubleshoot))
        .params(&[
            FROM,
            TO,
            TO_DC,
            PORT,
            METHOD,
            PATH,
            HEADER,
            CLAIM,
            param("proxy", Form::Text, "Follow only the calls of this proxy of the caller, as `node/id`."),
            param(
                "wait",
                Form::Duration,
                "How long to wait for the proxies' next reports; 12s or more in a large mesh, at most 2m.",
            ),
            param("subset", Form::Text, "Check only the instances of this subset, or of all if it is empty."),
        ])
        .answers("Diagnosis")
        .about("Find the cause of a failing call, and its fix"),
    Route::act(Get, "/v1/weft/verify", ServiceWrite, FullNames, task!(verify::verify))
        .params(&[
            param("name", Form::Required, "The service to verify.").names(Named::Service),
            param("node", Form::Text, "Only the instances on this node, and the calls that they make."),
            param("calls", Form::Text, "The calls to follow: `all` (the default), `outgoing` or `none`."),
            param("handshakes", Form::Bool, "Begin TLS handshakes with Envoy too, which counts them as connections."),
            param("from", Form::Text, "Probe only the last hops, for this service of another datacenter.")
                .names(Named::Service),
            param("caller", Form::Text, "With `from`: the service that the intentions here have to allow.")
                .names(Named::Service),
            param(
                "roots",
                Form::Text,
                "With `from`: the IDs of the CA roots that have to be trusted here, separated by commas.",
            ),
            param("gateways", Form::Bool, "With `from`: begin at the mesh gateways."),
            param("subset", Form::Text, "With `from`: the called subset."),
            param("port", Form::Text, "With `from`: the name of the called port."),
        ])
        .answers("Verification")
        .statuses(&[429])
        .about("Test with real connections that nobody bypasses a sidecar, and allowed calls arrive"),
    Route::look("/v1/weft/explain", IntentionRead, FullNames, explain::explain)
        .params(&[
            FROM,
            TO,
            TO_DC,
            PORT,
            METHOD,
            PATH,
            HEADER,
            CLAIM,
            param("in-force", Form::Bool, "Also ask all servers how many proxies enforce the intentions."),
            AS_OF,
        ])
        .answers("Explanation")
        .about("Explain which rule allows or refuses a request between two services, and which route it takes"),
    Route::look("/v1/weft/explain/network", IntentionRead, FullNames, network_access::explain)
        .params(&[
            param("from", Form::Required, "The caller's IP address, or a CIDR block."),
            param("to", Form::Required, "The called service.").names(Named::InHandler),
            param("port", Form::Text, "The number of the application's port; by default all its ports."),
            AS_OF,
        ])
        .answers("NetworkAccess")
        .about("Explain whether a caller without a proxy may connect to a service; also needs service:read"),
    Route::act(Get, "/v1/weft/explain/arrival", IntentionRead, FullNames, task!(arrival::arrival))
        .params(&[
            param("from", Form::Required, "The calling service or gateway, in any datacenter.").names(Named::InHandler),
            param("to", Form::Required, "The service that gets the call.").names(Named::InHandler),
            param("subset", Form::Text, "The subset that gets the call."),
            param("port", Form::Text, "The name of the called port."),
            METHOD,
            PATH,
            HEADER,
            CLAIM,
        ])
        .answers("Arrival")
        .about("Explain the end of a call in this datacenter, after the caller's routes; also needs service:read"),
    Route::look("/v1/weft/operator/default-policy", OperatorRead, FullNames, weft::default_policy)
        .answers("DefaultPolicy")
        .about("Show the default intention policy, which decides if no intention matches"),
    Route::act(Put, "/v1/weft/operator/default-policy", OperatorWrite, FullNames, task!(weft::set_default_policy))
        .policy()
        .body("DefaultPolicy")
        .answers("Bool")
        .about("Change the default intention policy of the cluster"),
    Route::read("/v1/weft/operator/defaults", OperatorRead, FullNames, defaults::list)
        .answers("Defaults")
        .about("List the settings in force, each with its source and its default in a new installation"),
    Route::act(Get, "/v1/weft/rotation", OperatorRead, FullNames, task!(rotation::get))
        .answers("Rotation")
        .about("Show the CA roots, and the proxies that do not trust a new one yet"),
    Route::act(Post, "/v1/weft/rotation", OperatorWrite, FullNames, task!(rotation::rotate))
        .params(&[
            param("force", Form::Bool, "Activate the staged root now, even if some proxies do not trust it yet."),
            param(
                "distrust-old",
                Form::Bool,
                "Remove the previous roots instead, once all certificates are replaced; with `force`, immediately.",
            ),
        ])
        .answers("Rotation")
        .statuses(&[409])
        .about("Replace the CA root with a generated one, once all proxies trust that"),
    Route::act(Get, "/v1/weft/ca/revocations", AclRead, FullNames, task!(revocation::list))
        .params(&[
            param("wait", Form::Duration, "How long to wait until all proxies refuse the certificates."),
            param("limit", Form::Number, "List only this many of the revoked holders, the newest ones."),
            param("roots", Form::Bool, "Ask only about distrusted roots, which programs without a sidecar refuse too."),
            param(
                "local",
                Form::Bool,
                "Only list what this datacenter has stored, without asking proxies or other datacenters.",
            ),
        ])
        .answers("Revocations")
        .about("List the revoked certificates, and who is not known to refuse them"),
    Route::act(Put, "/v1/weft/ca/revocations", AclWrite, FullNames, task!(revocation::put))
        .params(&[super::CLOSE_STREAMS])
        .body("RevocationRequests")
        .answers("Bool")
        .statuses(&[409])
        .about("Revoke the certificates that tokens have got"),
    Route::act(Get, "/v1/weft/ca/certificates", OperatorRead, FullNames, task!(revocation::local))
        .params(&[param("accessor", Form::Text, "List only the services for which this token has got certificates.")])
        .answers("LocalCertificates")
        .about("List the proxies of this datacenter that ignore revocations, or may need a previous root"),
    Route::act(Post, "/v1/weft/ca/request", OperatorWrite, FullNames, task!(rotation::request))
        .params(&[param("new-key", Form::Bool, "Replace the key of the pending request.")])
        .answers_bytes("application/pkcs10")
        .about("Create the request for a CA certificate from an outside CA, in PEM"),
    Route::act(Put, "/v1/weft/ca/chain", OperatorWrite, FullNames, task!(rotation::install))
        .bytes("application/pem-certificate-chain")
        .answers("Rotation")
        .about("Replace the CA root with a certificate signed by an external CA, once all proxies trust that"),
    Route::local_look("/v1/weft/debug/raft", OperatorRead, FullNames, weft::debug_raft)
        .answers("InternalData")
        .statuses(&[403])
        .about("Show this server's internal Raft state, for tests; only for clients on this host"),
    Route::local_look("/v1/weft/openapi.json", Open, FullNames, describe)
        .answers("OpenApiDocument")
        .about("Show this OpenAPI document"),
    Route::local_look("/v1/openapi.json", Open, FullNames, describe)
        .answers("OpenApiDocument")
        .about("Show this OpenAPI document"),
];

/// The document is large and needs no token, so each of its layouts is built only once.
fn describe(call: &ApiCall, _: &StateView<'_>) -> ApiResult {
    static COMPACT: OnceLock<String> = OnceLock::new();
    static PRETTY: OnceLock<String> = OnceLock::new();

    let document = || super::openapi_document(&call.host.agent.weft_version);
    let text = match call.layout {
        Layout::Compact => COMPACT.get_or_init(|| document().to_string()),
        Layout::Pretty => PRETTY.get_or_init(|| format!("{:#}\n", document())),
    };
    Ok(Answer::bytes("application/json", text.as_str()))
}
