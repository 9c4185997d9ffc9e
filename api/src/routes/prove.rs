//! Routes: proofs about intentions.

use super::{param, task};
use crate::route::Access::IntentionRead;
use crate::route::Verb::Get;
use crate::route::{Form, Route};
use crate::v1::prove;

pub(super) const ROUTES: &[Route] = &[Route::act(Get, "/v1/weft/prove", IntentionRead, task!(prove::run))
    .params(&[
        param(
            "from",
            Form::Text,
            "The calling service, or `*` for all. Without parameters, all invariants are proven.",
        ),
        param("to", Form::Text, "The called service."),
        param("assert", Form::OneOf(&["never", "always"]), "Whether the calls are never (default) or always allowed."),
        param("through", Form::Bool, "With `never`: also follow chains of calls through other services."),
        param("except", Form::Texts, "A service that counts neither as a caller nor as a link of a chain."),
        param("method", Form::Texts, "Only requests with this method; repeat for several methods."),
        param("path-exact", Form::Text, "Only requests with this path."),
        param("path-prefix", Form::Text, "Only requests whose path has this prefix."),
        param("path-regex", Form::Text, "Only requests whose whole path matches this regular expression."),
        param(
            "header",
            Form::Texts,
            "Only requests with this header, as `name` or `name:value`; `!` in front negates.",
        ),
    ])
    .answers("Proofs")
    .about("Prove that intentions never or always allow a set of calls, or show a counterexample")];
