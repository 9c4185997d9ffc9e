//! Route tables turn off the filters that a service does not use, and no others.

use std::collections::BTreeSet;
use std::fs;

use weft_mesh::plan::ListenerForm;
use weft_proto::envoy::core::TypedExtensionConfig;
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::route::{FilterConfig, RouteConfiguration, VirtualHost};
use weft_proto::{Message as _, Name as _};
use weft_xds::resources::ProxyCompiler;
use weft_xds::set::{ResourceSet, ResourceType};

use super::world::Case;
use super::{authority, golden};

/// The resources of each proxy of the golden cases.
fn all_proxies(form: ListenerForm) -> Vec<ResourceSet> {
    let mut sets = Vec::new();
    for folder in golden::cases() {
        let case = Case::parse(&fs::read_to_string(folder.join("case.json")).unwrap());
        let state = case.state(authority::fixed());
        for proxy in case.proxy_ids() {
            let mut compiler = ProxyCompiler::new(case.shared(), proxy).with_listeners(form);
            let _ = compiler.update(&state, &BTreeSet::new());
            sets.push(compiler.compiled().clone());
        }
    }
    sets
}

fn hosts(set: &ResourceSet) -> Vec<VirtualHost> {
    let tables = set.iter(ResourceType::RouteConfiguration);
    tables.flat_map(|table| RouteConfiguration::decode(table.body().clone()).unwrap().virtual_hosts).collect()
}

fn disabled(host: &VirtualHost) -> BTreeSet<&str> {
    let switches =
        host.typed_per_filter_config.iter().filter(|(_, config)| config.type_url == FilterConfig::type_url());
    switches.map(|(name, _)| name.as_str()).collect()
}

/// Whether the separate settings of a filter ask for anything; `None` if the proxy has no such resource.
fn has_settings(set: &ResourceSet, filter: &str) -> Option<bool> {
    let resource = set.get(ResourceType::ExtensionConfig, filter)?;
    let config = TypedExtensionConfig::decode(resource.body().clone()).unwrap().typed_config.unwrap();
    if config.type_url == LocalRateLimit::type_url() {
        return Some(!LocalRateLimit::decode(&config.value[..]).unwrap().descriptors.is_empty());
    }
    Some(!config.value.is_empty())
}

#[test]
fn only_filters_without_settings_are_turned_off() {
    let mut seen = BTreeSet::new();
    for set in all_proxies(ListenerForm::LATEST) {
        for host in hosts(&set).iter().filter(|host| host.name == "public_listener") {
            let disabled = disabled(host);
            assert!(!disabled.contains("envoy.filters.http.rbac"));

            for filter in ["jwt_authn", "local_ratelimit", "ratelimit", "ext_authz"] {
                let name = format!("envoy.filters.http.{filter}");
                let Some(is_used) = has_settings(&set, &name) else { continue };
                let is_off = disabled.contains(name.as_str());
                assert!(!(is_used && is_off), "{name}");
                seen.insert((filter, is_used, is_off));
            }
        }
    }

    assert_eq!(seen.iter().filter(|(_, _, is_off)| *is_off).count(), 4, "{seen:?}");
    assert!(seen.iter().any(|(_, is_used, _)| *is_used), "{seen:?}");
}

#[test]
fn listeners_that_have_only_the_needed_filters_get_no_switches() {
    for form in [ListenerForm::AsNeeded, ListenerForm::BuiltInProxy] {
        for host in all_proxies(form).iter().flat_map(hosts) {
            assert_eq!(disabled(&host), BTreeSet::new(), "{}", host.name);
        }
    }
}
