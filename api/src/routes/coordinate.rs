//! Routes: coordinates.

use weft_host::audit::Audit;
use weft_state::Rows;

use super::{param, task};
use crate::namespace::Namespaces::Ignored;
use crate::route::Access::{NodeRead, NodeWrite, Open};
use crate::route::Verb::Put;
use crate::route::{Form, Param, Route};
use crate::v1::coordinate;

const SEGMENT: Param =
    param("segment", Form::Text, "Only nodes of this network segment; the only segment has an empty name.");

pub(super) const ROUTES: &[Route] = &[
    Route::local_look("/v1/coordinate/datacenters", Open, Ignored, coordinate::datacenters)
        .answers("DatacenterCoordinates")
        .about("List the network coordinates of the servers, by datacenter"),
    Route::read("/v1/coordinate/nodes", NodeRead, Ignored, coordinate::nodes)
        .scans_all(Rows::Nodes)
        .params(&[SEGMENT])
        .answers("NodeCoordinates")
        .about("List the network coordinates of all nodes"),
    Route::read("/v1/coordinate/node/{node}", NodeRead, Ignored, coordinate::node)
        .params(&[SEGMENT])
        .answers("NodeCoordinates")
        .statuses(&[404])
        .about("Show the network coordinate of a node"),
    Route::act(Put, "/v1/coordinate/update", NodeWrite, Ignored, task!(coordinate::update))
        .body("NodeCoordinate")
        .audit(Audit::Heartbeat)
        .about("Update the network coordinate of a node"),
];
