//! Routes: weft's own endpoints.

use super::{AS_OF, param, task};
use crate::route::Verb::{Get, Post, Put};
use crate::route::{Access, Form, Route};
use crate::v1::connect::rotation;
use crate::v1::{explain, weft};

pub(super) const ROUTES: &[Route] = &[
    Route::look("/v1/weft/explain", explain::explain)
        .of_datacenter()
        .access(Access::IntentionRead)
        .params(&[
            param("from", Form::Required, "The calling service or gateway; `peer/service` for a service of a peer."),
            param("to", Form::Required, "The called service."),
            param("port", Form::Text, "The name of the called port; by default that of the caller's upstream."),
            param("method", Form::Text, "The method of an HTTP request; by default GET."),
            param("path", Form::Text, "The path of an HTTP request, which can have a query; by default `/`."),
            param("header", Form::Texts, "A header of an HTTP request, as `name:value`; repeat for several headers."),
            param("claim", Form::Texts, "A valid JWT of the request, as `provider` or `provider:claim=value`."),
            param("in-force", Form::Bool, "Also ask all servers how many proxies enforce the intentions."),
            AS_OF,
        ])
        .answers("Explanation")
        .about("Explain which rule allows or refuses a request between two services, and which route it takes"),
    Route::look("/v1/weft/operator/default-policy", weft::default_policy)
        .of_datacenter()
        .access(Access::OperatorRead)
        .answers("DefaultPolicy")
        .about("Show the default intention policy, which decides if no intention matches"),
    Route::act(Put, "/v1/weft/operator/default-policy", task!(weft::set_default_policy))
        .policy()
        .of_datacenter()
        .access(Access::OperatorWrite)
        .body("DefaultPolicy")
        .answers("Bool")
        .about("Change the default intention policy of the cluster"),
    Route::act(Get, "/v1/weft/rotation", task!(rotation::get))
        .of_datacenter()
        .access(Access::OperatorRead)
        .answers("Rotation")
        .about("Show the CA roots, and the proxies that do not trust a new one yet"),
    Route::act(Post, "/v1/weft/rotation", task!(rotation::rotate))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .params(&[param("force", Form::Bool, "Activate the staged root now, although proxies may not trust it.")])
        .answers("Rotation")
        .about("Replace the CA root by a generated one, once all proxies trust that"),
    Route::act(Post, "/v1/weft/ca/request", task!(rotation::request))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .params(&[param("new-key", Form::Bool, "Replace the key of the pending request.")])
        .answers_bytes("application/pkcs10")
        .about("Create the request for a CA certificate from an outside CA, in PEM"),
    Route::act(Put, "/v1/weft/ca/chain", task!(rotation::install))
        .of_datacenter()
        .access(Access::OperatorWrite)
        .bytes("application/pem-certificate-chain")
        .answers("Rotation")
        .about("Replace the CA root by the certificate that an outside CA has signed, once all proxies trust that"),
    Route::look("/v1/weft/debug/raft", weft::debug_raft)
        .access(Access::OperatorRead)
        .answers("Anything")
        .statuses(&[403])
        .about("Show this server's internal Raft state, for tests; only for clients on this host"),
    Route::look("/v1/weft/openapi.json", weft::description).answers("Anything").about("Show this OpenAPI document"),
    Route::look("/v1/openapi.json", weft::description).answers("Anything").about("Show this OpenAPI document"),
];
