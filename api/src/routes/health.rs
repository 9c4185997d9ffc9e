//! Routes: health.

use weft_state::Rows;

use super::{FILTER, MERGE, NEAR, NODE_META, PEER, TAG, param};
use crate::namespace::Namespaces::Catalog;
use crate::route::Access::{NodeRead, ServiceRead};
use crate::route::{Form, Param, Route, Scans};
use crate::v1::health;

const PASSING_INSTANCES: Param = param("passing", Form::Bool, "Only instances whose checks are all passing.");
const PASSING_ENDPOINTS: Param = param("passing", Form::Bool, "Only endpoints whose checks are all passing.");
const PASSING_GATEWAYS: Param = param("passing", Form::Bool, "Only gateways whose checks are all passing.");

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/health/node/{node}", NodeRead, Catalog, health::node)
        .scans(Scans::Node)
        .params(&[FILTER, PEER])
        .answers("Checks")
        .about("List the checks of a node"),
    Route::read("/v1/health/checks/{service}", ServiceRead, Catalog, health::checks)
        .scans(Scans::Service)
        .params(&[NEAR, NODE_META, FILTER, PEER])
        .answers("Checks")
        .about("List the checks of a service's instances"),
    Route::read("/v1/health/service/{service}", ServiceRead, Catalog, health::service)
        .scans(Scans::Service)
        .params(&[TAG, NEAR, NODE_META, FILTER, PEER, MERGE, PASSING_INSTANCES])
        .answers("HealthServices")
        .cacheable()
        .shared()
        .about("List the instances of a service with their nodes and checks"),
    Route::read("/v1/health/connect/{service}", ServiceRead, Catalog, health::connect)
        .scans(Scans::Service)
        .params(&[TAG, NEAR, NODE_META, FILTER, PEER, MERGE, PASSING_ENDPOINTS])
        .answers("HealthServices")
        .cacheable()
        .shared()
        .about("List the mesh endpoints of a service with their nodes and checks"),
    Route::read("/v1/health/ingress/{service}", ServiceRead, Catalog, health::ingress)
        .params(&[TAG, NEAR, NODE_META, FILTER, PEER, MERGE, PASSING_GATEWAYS])
        .answers("HealthServices")
        .cacheable()
        .shared()
        .about("List the ingress gateways that expose a service, with their nodes and checks"),
    Route::read("/v1/health/state/{state}", NodeRead, Catalog, health::state)
        .scans_all(Rows::Mesh)
        .params(&[NEAR, NODE_META, FILTER, PEER])
        .answers("Checks")
        .about("List the checks with this status: any, passing, warning or critical"),
];
