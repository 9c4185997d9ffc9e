//! Routes: the history of policy.

use weft_state::Rows;

use super::{DRY_RUN, param, task};
use crate::namespace::Named;
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{ConfigRead, ConfigWrite};
use crate::route::Verb::Put;
use crate::route::{Form, Route};
use crate::v1::{revisions, rollback};

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/weft/revisions", ConfigRead, FullNames, revisions::list)
        .scans_all(Rows::Config)
        .params(&[
            param(
                "kind",
                Form::Text,
                "Only objects of this kind of config entry, `default-policy`, `ca-config` or `ca-root`.",
            ),
            param("name", Form::Text, "Only config entries with this name.").names(Named::Entry),
            param("before", Form::Number, "Only revisions with a lower index, for the next page."),
            param("limit", Form::Number, "The largest number of revisions, up to 1000; by default 50."),
        ])
        .answers("Revisions")
        .about("List who changed config entries, intentions, the default policy or the CA's settings, newest first"),
    Route::read("/v1/weft/revisions/{revision}", ConfigRead, FullNames, revisions::get)
        .scans_all(Rows::Config)
        .answers("Revision")
        .statuses(&[404, 410])
        .about("Show a revision with the values before and after it"),
    Route::read("/v1/weft/diff", ConfigRead, FullNames, revisions::diff)
        .scans_all(Rows::Config)
        .params(&[
            param("from", Form::Required, "A revision, or a time (RFC 3339)."),
            param("to", Form::Text, "A revision, or a time (RFC 3339); by default now."),
        ])
        .answers("PolicyDiff")
        .statuses(&[410])
        .about("Show the differences between the policy at two revisions or times"),
    Route::act(Put, "/v1/weft/rollback/{revision}", ConfigWrite, FullNames, task!(rollback::rollback))
        .policy()
        .params(&[param("force", Form::Bool, "Also overwrite the changes of later revisions."), DRY_RUN])
        .answers("Rollback")
        .statuses(&[404, 409, 410, 503])
        .about("Undo a revision with a new one"),
];
