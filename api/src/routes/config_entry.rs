//! Routes: config entries.

use super::{AS_OF, CAS, FILTER, param, task};
use crate::limits::BodyLimit;
use crate::route::Verb::{Delete, Put};
use crate::route::{Access, Form, Param, Route};
use crate::v1::{config_entry, discovery_chain, exported};

/// The size limit of a config entry: a service-intentions entry may list thousands of sources.
const ENTRY_MAX_BYTES: usize = 1024 * 1024;
const COMPILE_DC: Param = param("compile-dc", Form::Text, "The datacenter of the calling service.");

pub(super) const ROUTES: &[Route] = &[
    Route::act(Put, "/v1/config", task!(config_entry::put))
        .policy()
        .of_datacenter()
        .access(Access::ConfigWrite)
        .params(&[CAS])
        .body("ConfigEntry")
        .body_max(BodyLimit::Bytes(ENTRY_MAX_BYTES))
        .answers("Bool")
        .about("Create or replace a config entry"),
    Route::read("/v1/config/{kind}", config_entry::list)
        .access(Access::ConfigRead)
        .params(&[FILTER, AS_OF])
        .answers("ConfigEntries")
        .about("List the config entries of one kind"),
    Route::read("/v1/config/{kind}/{name}", config_entry::get)
        .access(Access::ConfigRead)
        .params(&[AS_OF])
        .answers("ConfigEntryShown")
        .statuses(&[404])
        .about("Show a config entry"),
    Route::act(Delete, "/v1/config/{kind}/{name}", task!(config_entry::delete))
        .policy()
        .of_datacenter()
        .access(Access::ConfigWrite)
        .params(&[CAS])
        .answers("ConfigDeleted")
        .statuses(&[404])
        .about("Delete a config entry"),
    Route::read("/v1/discovery-chain/{service}", discovery_chain::chain)
        .access(Access::ServiceRead)
        .params(&[COMPILE_DC])
        .answers("DiscoveryChain")
        .about("Show the compiled discovery chain of a service"),
    Route::ask("/v1/discovery-chain/{service}", discovery_chain::customized)
        .access(Access::ServiceRead)
        .params(&[COMPILE_DC])
        .body("ChainOverrides")
        .answers("DiscoveryChain")
        .about("Show the discovery chain of a service with an upstream's overrides applied"),
    Route::read("/v1/exported-services", exported::list)
        .access(Access::OperatorRead)
        .answers("ResolvedExports")
        .about("List the exported services with their consumers"),
    Route::read("/v1/imported-services", exported::imported)
        .access(Access::OperatorRead)
        .answers("ImportedServices")
        .about("List the services that cluster peers export to this cluster"),
];
