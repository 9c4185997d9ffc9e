//! Routes: cluster peering.

use super::task;
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{PeeringRead, PeeringWrite};
use crate::route::Route;
use crate::route::Verb::{Delete, Post};
use crate::v1::peering;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Post, "/v1/peering/token", PeeringWrite, FullNames, task!(peering::token))
        .body("PeeringTokenRequest")
        .answers("PeeringToken")
        .about("Generate a token with which another cluster establishes a peering once"),
    Route::act(Post, "/v1/peering/establish", PeeringWrite, FullNames, task!(peering::establish))
        .body("PeeringEstablishRequest")
        .answers("Empty")
        .about("Establish a peering with the cluster that has generated a token"),
    Route::read("/v1/peering/{peer}", PeeringRead, FullNames, peering::read)
        .answers("ClusterPeering")
        .statuses(&[404])
        .about("Show a peering with the state of its stream"),
    Route::act(Delete, "/v1/peering/{peer}", PeeringWrite, FullNames, task!(peering::delete))
        .about("Delete a peering and everything imported from the peer"),
    Route::read("/v1/peerings", PeeringRead, FullNames, peering::list)
        .answers("ClusterPeerings")
        .about("List the peerings with the states of their streams"),
];
