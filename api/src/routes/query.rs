//! Routes: prepared queries.

use weft_host::audit::Audit;
use weft_state::Rows;

use super::{param, task};
use crate::namespace::Namespaces::Catalog;
use crate::route::Access::{QueryRead, QueryWrite, ServiceRead};
use crate::route::Verb::{Delete, Post, Put};
use crate::route::{Form, Route};
use crate::v1::query;

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/query", QueryRead, Catalog, query::list)
        .scans_all(Rows::Queries)
        .answers("PreparedQueries")
        .about("List all prepared queries"),
    Route::act(Post, "/v1/query", QueryWrite, Catalog, task!(query::create))
        .body("PreparedQueryRequest")
        .answers("Identified")
        .audit(Audit::Data)
        .about("Create a prepared query"),
    Route::read("/v1/query/{query_id}", QueryRead, Catalog, query::get)
        .answers("PreparedQueries")
        .statuses(&[404])
        .about("Show a prepared query"),
    Route::act(Put, "/v1/query/{query_id}", QueryWrite, Catalog, task!(query::update))
        .body("PreparedQueryRequest")
        .audit(Audit::Data)
        .about("Replace a prepared query"),
    Route::act(Delete, "/v1/query/{query_id}", QueryWrite, Catalog, task!(query::delete))
        .audit(Audit::Data)
        .about("Delete a prepared query"),
    Route::read("/v1/query/{query}/execute", ServiceRead, Catalog, query::execute)
        .params(&[
            param(
                "near",
                Form::Text,
                "Nearest instances to this node first; `_agent`: this agent, `_ip`: the client's node.",
            ),
            param("limit", Form::Integer, "The largest number of instances to return."),
            param("connect", Form::Bool, "Return mesh endpoints instead of service instances."),
        ])
        .answers("QueryResult")
        .statuses(&[404])
        .cacheable()
        .about("Execute a prepared query, given by ID or name"),
    Route::read("/v1/query/{query}/explain", QueryRead, Catalog, query::explain)
        .answers("QueryExplained")
        .statuses(&[404])
        .about("Show a prepared query as it would be executed, with its template rendered"),
];
