//! Routes: the trial of intentions on live traffic.

use weft_state::Rows;

use super::{REMEMBERED_WINDOW, param, task};
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{IntentionRead, IntentionWrite, OperatorWrite};
use crate::route::Verb::{Delete, Get, Post};
use crate::route::{Form, Route};
use crate::v1::trial;

pub(super) const ROUTES: &[Route] = &[
    Route::act(
        Post,
        "/v1/weft/operator/default-policy/trial",
        OperatorWrite,
        FullNames,
        task!(trial::of_default_policy),
    )
    .scans_all(Rows::Mesh)
    .params(&[
        param("trial", Form::Duration, "How long the policy is tried on live traffic."),
        REMEMBERED_WINDOW,
        param("primary-only", Form::Bool, "Start the trial although it judges no call in secondary datacenters."),
    ])
    .body("DefaultPolicy")
    .answers("StartedTrial")
    .about("Start a trial of a default intention policy; also needs intentions:write for all services"),
    Route::act(Get, "/v1/weft/trial/{id}", IntentionRead, FullNames, task!(trial::get))
        .scans_all(Rows::Mesh)
        .params(&[
            param("max-refused", Form::Text, "The number of calls that may be refused, or a share such as `0.1%`."),
            param("per-pair", Form::Bool, "Apply `max-refused` to each pair of services, instead of all together."),
            param("min-requests", Form::Number, "The number of judged calls that a result needs; by default 1000."),
        ])
        .answers("Trial")
        .statuses(&[404])
        .about("Show which calls the intentions of the running trial would refuse or allow"),
    Route::act(Delete, "/v1/weft/trial/{id}", IntentionWrite, FullNames, task!(trial::end))
        .answers("Bool")
        .statuses(&[404])
        .about("End the running trial of intentions"),
];
