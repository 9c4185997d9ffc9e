//! Routes: cluster peering.

use super::task;
use crate::route::Verb::{Delete, Post};
use crate::route::{Access, Route};
use crate::v1::peering;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Post, "/v1/peering/token", task!(peering::token))
        .of_datacenter()
        .access(Access::PeeringWrite)
        .body("PeeringTokenRequest")
        .answers("PeeringToken")
        .about("Generate a token with which another cluster establishes a peering once"),
    Route::act(Post, "/v1/peering/establish", task!(peering::establish))
        .of_datacenter()
        .access(Access::PeeringWrite)
        .body("PeeringEstablishRequest")
        .answers("Anything")
        .about("Establish a peering with the cluster that has generated a token"),
    Route::read("/v1/peering/{peer}", peering::read)
        .access(Access::PeeringRead)
        .answers("ClusterPeering")
        .statuses(&[404])
        .about("Show a peering with the state of its stream"),
    Route::act(Delete, "/v1/peering/{peer}", task!(peering::delete))
        .of_datacenter()
        .access(Access::PeeringWrite)
        .about("Delete a peering with all that was imported from the peer"),
    Route::read("/v1/peerings", peering::list)
        .access(Access::PeeringRead)
        .answers("ClusterPeerings")
        .about("List the peerings with the states of their streams"),
];
