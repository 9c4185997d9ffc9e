//! Routes: proofs about intentions.

use weft_host::audit::Audit;

use super::{param, task};
use crate::limits::BodyLimit;
use crate::namespace::Named;
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::IntentionRead;
use crate::route::Verb::{Get, Post};
use crate::route::{Form, Param, Route};
use crate::v1::prove;

const ASSERTION: &[Param] = &[
    param("from", Form::Text, "The calling service, or `*` for all. Without parameters, all invariants are proven.")
        .names(Named::Service),
    param("to", Form::Text, "The called service.").names(Named::Service),
    param("assert", Form::OneOf(&["never", "always"]), "Whether the calls are never (default) or always allowed."),
    param("through", Form::Bool, "With `never`: also follow chains of calls through other services."),
    param("except-network", Form::Texts, "With `never`: a network that intentions may allow to make the calls."),
    param("except", Form::Texts, "A service that counts neither as a caller nor as a link of a chain.")
        .names(Named::Service),
    param("method", Form::Texts, "Only requests with this method; repeat for several methods."),
    param("path-exact", Form::Text, "Only requests with this path."),
    param("path-prefix", Form::Text, "Only requests whose path has this prefix."),
    param("path-regex", Form::Text, "Only requests whose whole path matches this regular expression."),
    param("header", Form::Texts, "Only requests with this header, as `name` or `name:value`; `!` in front negates."),
];

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/weft/prove", IntentionRead, FullNames, task!(prove::run))
        .params(ASSERTION)
        .answers("Proofs")
        .about("Prove that intentions never or always allow a set of calls, or show a counterexample"),
    Route::act(Post, "/v1/weft/prove", IntentionRead, FullNames, task!(prove::with_entries))
        .params(ASSERTION)
        .body("ProposedChanges")
        .body_max(BodyLimit::Transaction)
        .answers("Proofs")
        .statuses(&[409])
        .audit(Audit::Read)
        .about("Prove in the state after a list of config entries, without writing them"),
];
