//! Routes: config entries.

use weft_state::Rows;

use super::{AS_OF, CAS, FILTER, param, task};
use crate::limits::{BodyLimit, ENTRY_MAX_BYTES};
use crate::namespace::Namespaces::{Entries, EntryWrite, Policy};
use crate::route::Access::{ConfigRead, ConfigWrite, OperatorRead, ServiceRead};
use crate::route::Verb::{Delete, Put};
use crate::route::{Form, Param, Route};
use crate::v1::{config_entry, discovery_chain, exported};

const COMPILE_DC: Param = param("compile-dc", Form::Text, "The datacenter of the calling service.");

pub(super) const ROUTES: &[Route] = &[
    Route::act(Put, "/v1/config", ConfigWrite, EntryWrite, task!(config_entry::put))
        .policy()
        .params(&[CAS, param("for", Form::Duration, "For a `grant` without `Until`: how long it lasts from now on.")])
        .body("ConfigEntry")
        .body_max(BodyLimit::Bytes(ENTRY_MAX_BYTES))
        .answers("Bool")
        .about("Create or replace a config entry"),
    Route::read("/v1/config/{kind}", ConfigRead, Entries, config_entry::list)
        .scans_all(Rows::Config)
        .params(&[FILTER, AS_OF])
        .answers("ConfigEntries")
        .about("List the config entries of one kind"),
    Route::read("/v1/config/{kind}/{name}", ConfigRead, Entries, config_entry::get)
        .params(&[AS_OF])
        .answers("ConfigEntry")
        .statuses(&[404])
        .about("Show a config entry"),
    Route::act(Delete, "/v1/config/{kind}/{name}", ConfigWrite, Entries, task!(config_entry::delete))
        .policy()
        .params(&[CAS])
        .answers("ConfigDeleted")
        .statuses(&[404])
        .about("Delete a config entry"),
    Route::read("/v1/discovery-chain/{service}", ServiceRead, Policy, discovery_chain::chain)
        .params(&[COMPILE_DC])
        .answers("DiscoveryChain")
        .about("Show the compiled discovery chain of a service"),
    Route::ask("/v1/discovery-chain/{service}", ServiceRead, Policy, discovery_chain::customized)
        .params(&[COMPILE_DC])
        .body("ChainOverrides")
        .answers("DiscoveryChain")
        .about("Show the discovery chain of a service with an upstream's overrides applied"),
    Route::read("/v1/exported-services", OperatorRead, Policy, exported::list)
        .scans_all(Rows::Mesh)
        .answers("ResolvedExports")
        .about("List the exported services with their consumers"),
    Route::read("/v1/imported-services", OperatorRead, Policy, exported::imported)
        .scans_all(Rows::Imported)
        .answers("ImportedServices")
        .about("List the services that cluster peers export to this cluster"),
];
