//! Routes: connect.

use super::{AS_OF, FILTER, PEM, REGISTRATION_MAX_BYTES, param, task};
use crate::limits::BodyLimit;
use crate::route::Verb::{Delete, Post, Put};
use crate::route::{Access, Form, Param, Route};
use crate::v1::connect;

const SOURCE: Param = param("source", Form::Required, "The calling service; `*` matches every service.");
const DESTINATION: Param = param("destination", Form::Required, "The called service; `*` matches every service.");

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/connect/ca/roots", connect::ca::roots)
        .params(&[PEM])
        .answers_or("Roots", "application/pem-certificate-chain")
        .about("List the CA root certificates"),
    Route::look("/v1/connect/ca/configuration", connect::ca::configuration)
        .of_datacenter()
        .access(Access::OperatorWrite)
        .answers("CaConfiguration")
        .about("Show the configuration of the certificate authority, without secrets"),
    Route::act(Put, "/v1/connect/ca/configuration", task!(connect::ca::configure))
        .policy()
        .of_datacenter()
        .access(Access::OperatorWrite)
        .body("CaConfigurationRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .about("Configure the certificate authority; rotates the root if the change requires it"),
    Route::read("/v1/connect/intentions", connect::intention::list)
        .access(Access::IntentionRead)
        .params(&[FILTER, AS_OF])
        .answers("Intentions")
        .about("List all intentions by precedence"),
    Route::act(Post, "/v1/connect/intentions", task!(connect::intention_by_id::create))
        .policy()
        .of_datacenter()
        .access(Access::IntentionWrite)
        .body("IntentionRequest")
        .answers("Identified")
        .about("Create an intention"),
    Route::look("/v1/connect/intentions/exact", connect::intention_exact::get)
        .of_datacenter()
        .access(Access::IntentionRead)
        .params(&[SOURCE, DESTINATION, AS_OF])
        .answers("Intention")
        .statuses(&[404])
        .about("Show the intention for a source and a destination"),
    Route::act(Put, "/v1/connect/intentions/exact", task!(connect::intention_exact::put))
        .policy()
        .of_datacenter()
        .access(Access::IntentionWrite)
        .params(&[SOURCE, DESTINATION])
        .body("ExactIntentionRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .answers("True")
        .about("Create or replace the intention for a source and a destination"),
    Route::act(Delete, "/v1/connect/intentions/exact", task!(connect::intention_exact::delete))
        .policy()
        .of_datacenter()
        .access(Access::IntentionWrite)
        .params(&[SOURCE, DESTINATION])
        .answers("True")
        .about("Delete the intention for a source and a destination"),
    Route::read("/v1/connect/intentions/match", connect::intention::matching)
        .access(Access::IntentionRead)
        .params(&[
            param("by", Form::RequiredOneOf(&["source", "destination"]), "The side that `name` must match."),
            param("name", Form::RequiredTexts, "The name of a service; repeat for several services."),
            AS_OF,
        ])
        .answers("IntentionMatches")
        .about("List the intentions that match services, by precedence"),
    Route::look("/v1/connect/intentions/check", connect::intention::check)
        .of_datacenter()
        .access(Access::IntentionRead)
        .params(&[
            SOURCE,
            DESTINATION,
            param("source-type", Form::OneOf(&["consul"]), "The only type is `consul`."),
            AS_OF,
        ])
        .answers("IntentionVerdict")
        .about("Check whether one service may call another"),
    Route::look("/v1/connect/intentions/{intention_id}", connect::intention_by_id::get)
        .of_datacenter()
        .access(Access::IntentionRead)
        .params(&[AS_OF])
        .answers("Intention")
        .statuses(&[404])
        .about("Show an intention"),
    Route::act(Put, "/v1/connect/intentions/{intention_id}", task!(connect::intention_by_id::update))
        .policy()
        .of_datacenter()
        .access(Access::IntentionWrite)
        .body("IntentionRequest")
        .answers("Identified")
        .about("Replace an intention"),
    Route::act(Delete, "/v1/connect/intentions/{intention_id}", task!(connect::intention_by_id::delete))
        .policy()
        .of_datacenter()
        .access(Access::IntentionWrite)
        .answers("True")
        .about("Delete an intention"),
];
