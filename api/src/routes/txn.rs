//! Routes: transactions.

use weft_host::audit::Audit;

use super::{DRY_RUN, REMEMBERED_WINDOW, param, task};
use crate::limits::BodyLimit;
use crate::namespace::Namespaces::Catalog;
use crate::route::Access::Transaction;
use crate::route::Verb::Put;
use crate::route::{Form, Route};
use crate::v1::txn;

pub(super) const ROUTES: &[Route] = &[Route::act(Put, "/v1/txn", Transaction, Catalog, task!(txn::run))
    .policy()
    .params(&[
        DRY_RUN,
        param("trial", Form::Duration, "Write nothing, and try the intentions on live traffic for this time."),
        REMEMBERED_WINDOW,
        param("primary-only", Form::Bool, "Start the trial although it judges no call in secondary datacenters."),
        param(
            "mark",
            Form::Text,
            "The mark of the entries that the client prunes. The change includes their deletions.",
        ),
        param("mark-index", Form::Number, "Fail if an entry with the mark has changed after this `Index` of a plan."),
        param("policy-index", Form::Number, "Fail if any policy has changed after this `Index` of a plan."),
    ])
    .body("Transaction")
    .body_max(BodyLimit::Transaction)
    .answers("TransactionAnswer")
    .statuses(&[409, 503])
    .audit(Audit::Data)
    .about("Run several operations as one transaction: all are applied, or none")];
