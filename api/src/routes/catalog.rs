//! Routes: catalog.

use weft_host::audit::Audit;
use weft_state::Rows;

use super::{FILTER, MERGE, NEAR, NODE_META, PEER, REGISTRATION_MAX_BYTES, TAG, task};
use crate::limits::BodyLimit;
use crate::namespace::Namespaces::{Catalog, Gateway, Ignored, Keyed, NodeServices};
use crate::route::Access::{CatalogWrite, NodeRead, Open, ServiceRead};
use crate::route::Verb::Put;
use crate::route::{Route, Scans};
use crate::v1::{catalog, namespaces, status};

pub(super) const ROUTES: &[Route] = &[
    Route::local_act(Put, "/v1/catalog/register", CatalogWrite, Catalog, task!(catalog::register))
        .body("CatalogRegistration")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .answers("True")
        .audit(Audit::Data)
        .about("Register or replace a node, a service instance and checks"),
    Route::local_act(Put, "/v1/catalog/deregister", CatalogWrite, Catalog, task!(catalog::deregister))
        .body("CatalogDeregistration")
        .answers("True")
        .audit(Audit::Data)
        .about("Deregister a node, a service instance or a check"),
    Route::local_look("/v1/catalog/datacenters", Open, Catalog, status::datacenters)
        .answers("Texts")
        .cacheable()
        .about("List the known datacenters"),
    Route::read("/v1/catalog/nodes", NodeRead, Ignored, catalog::nodes)
        .scans_all(Rows::Nodes)
        .params(&[NEAR, NODE_META, FILTER, PEER])
        .answers("Nodes")
        .about("List all nodes"),
    Route::read("/v1/catalog/services", ServiceRead, Keyed, catalog::services)
        .scans_all(Rows::Mesh)
        .params(&[NODE_META, FILTER, PEER])
        .answers("ServiceTags")
        .cacheable()
        .shared()
        .about("List all service names with their tags"),
    Route::read("/v1/namespaces", ServiceRead, Ignored, namespaces::list)
        .scans_all(Rows::Mesh)
        .answers("Namespaces")
        .statuses(&[404])
        .about("List the namespaces that have services or config entries"),
    Route::read("/v1/catalog/service/{service}", ServiceRead, Catalog, catalog::service)
        .scans(Scans::Service)
        .params(&[TAG, NEAR, NODE_META, FILTER, PEER, MERGE])
        .answers("CatalogServices")
        .cacheable()
        .shared()
        .about("List the instances of a service"),
    Route::read("/v1/catalog/connect/{service}", ServiceRead, Catalog, catalog::connect)
        .scans(Scans::Service)
        .params(&[TAG, NEAR, NODE_META, FILTER, PEER, MERGE])
        .answers("CatalogServices")
        .cacheable()
        .shared()
        .about("List the mesh endpoints of a service: its sidecars and Connect-native instances"),
    Route::read("/v1/catalog/node/{node}", NodeRead, NodeServices, catalog::node)
        .scans(Scans::Node)
        .params(&[FILTER, PEER])
        .answers("CatalogNode")
        .about("Show a node and its service instances by ID; null if the node does not exist"),
    Route::read("/v1/catalog/node-services/{node}", NodeRead, Catalog, catalog::node_services)
        .scans(Scans::Node)
        .params(&[FILTER, PEER, MERGE])
        .answers("CatalogNodeServices")
        .cacheable()
        .shared()
        .about("Show a node and the list of its service instances"),
    Route::read("/v1/catalog/gateway-services/{gateway}", ServiceRead, Gateway, catalog::gateway_services)
        .scans_all(Rows::Mesh)
        .answers("GatewayServices")
        .about("List the services of an ingress or terminating gateway"),
];
