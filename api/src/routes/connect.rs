//! Routes: connect.

use weft_state::Rows;

use super::{AS_OF, FILTER, PEM, REGISTRATION_MAX_BYTES, param, task};
use crate::limits::BodyLimit;
use crate::namespace::Named;
use crate::namespace::Namespaces::{FullNames, Policy};
use crate::route::Access::{IntentionRead, IntentionWrite, Open, OperatorWrite};
use crate::route::Verb::{Delete, Post, Put};
use crate::route::{Form, Param, Route};
use crate::v1::connect;

const SOURCE: Param =
    param("source", Form::Required, "The calling service; `*` matches every service.").names(Named::InHandler);
const DESTINATION: Param =
    param("destination", Form::Required, "The called service; `*` matches every service.").names(Named::InHandler);

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/connect/ca/roots", Open, FullNames, connect::ca::roots)
        .params(&[PEM])
        .answers_or("Roots", "application/pem-certificate-chain")
        .about("List the CA root certificates"),
    Route::look("/v1/connect/ca/configuration", OperatorWrite, FullNames, connect::ca::configuration)
        .answers("CaConfiguration")
        .about("Show the configuration of the certificate authority, without secrets"),
    Route::act(Put, "/v1/connect/ca/configuration", OperatorWrite, FullNames, task!(connect::ca::configure))
        .policy()
        .body("CaConfigurationRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .about("Configure the certificate authority; rotates the root if the change requires it"),
    Route::read("/v1/connect/intentions", IntentionRead, Policy, connect::intention::list)
        .scans_all(Rows::Config)
        .params(&[FILTER, AS_OF])
        .answers("Intentions")
        .about("List all intentions by precedence"),
    Route::act(Post, "/v1/connect/intentions", IntentionWrite, Policy, task!(connect::intention_by_id::create))
        .policy()
        .body("IntentionRequest")
        .answers("Identified")
        .about("Create an intention"),
    Route::look("/v1/connect/intentions/exact", IntentionRead, Policy, connect::intention_exact::get)
        .params(&[SOURCE, DESTINATION, AS_OF])
        .answers("Intention")
        .statuses(&[404])
        .about("Show the intention for a source and a destination"),
    Route::act(Put, "/v1/connect/intentions/exact", IntentionWrite, Policy, task!(connect::intention_exact::put))
        .policy()
        .params(&[SOURCE, DESTINATION])
        .body("ExactIntentionRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .answers("True")
        .about("Create or replace the intention for a source and a destination"),
    Route::act(Delete, "/v1/connect/intentions/exact", IntentionWrite, Policy, task!(connect::intention_exact::delete))
        .policy()
        .params(&[SOURCE, DESTINATION])
        .answers("True")
        .about("Delete the intention for a source and a destination"),
    Route::read("/v1/connect/intentions/match", IntentionRead, Policy, connect::intention::matching)
        .params(&[
            param("by", Form::RequiredOneOf(&["source", "destination"]), "The side that `name` must match."),
            param("name", Form::RequiredTexts, "The name of a service; repeat for several services.")
                .names(Named::InHandler),
            AS_OF,
        ])
        .answers("IntentionMatches")
        .about("List the intentions that match services, by precedence"),
    Route::look("/v1/connect/intentions/check", IntentionRead, Policy, connect::intention::check)
        .params(&[
            SOURCE,
            DESTINATION,
            param("source-type", Form::OneOf(&["consul"]), "The only type is `consul`."),
            AS_OF,
        ])
        .answers("IntentionVerdict")
        .about("Check whether one service may call another"),
    Route::look("/v1/connect/intentions/{intention_id}", IntentionRead, Policy, connect::intention_by_id::get)
        .params(&[AS_OF])
        .answers("Intention")
        .statuses(&[404])
        .about("Show an intention"),
    Route::act(
        Put,
        "/v1/connect/intentions/{intention_id}",
        IntentionWrite,
        Policy,
        task!(connect::intention_by_id::update),
    )
    .policy()
    .body("IntentionRequest")
    .answers("Identified")
    .about("Replace an intention"),
    Route::act(
        Delete,
        "/v1/connect/intentions/{intention_id}",
        IntentionWrite,
        Policy,
        task!(connect::intention_by_id::delete),
    )
    .policy()
    .answers("True")
    .about("Delete an intention"),
];
