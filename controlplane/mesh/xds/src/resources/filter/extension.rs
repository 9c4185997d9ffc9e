//! The filters that users add with `EnvoyExtensions`. Their settings are resources of their own, so that a change of a
//! script closes no connection.

use weft_mesh::plan::{Extension, ExtensionFilterRef, ExtensionKind, ExtensionSettings, HeaderProcessor};
use weft_model::Datacenter;
use weft_model::config_entry::WasmPlugin;
use weft_names::Domains;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::{
    AsyncDataSource, DataSource, ExtensionConfigSource, TypedExtensionConfig, async_data_source,
};
use weft_proto::envoy::extension::wasm::{FailurePolicy, PluginConfig, VmConfig, plugin_config};
use weft_proto::envoy::filter::http::ext_authz::ExtAuthz;
use weft_proto::envoy::filter::http::ext_proc::processing_mode::{BodySendMode, HeaderSendMode};
use weft_proto::envoy::filter::http::ext_proc::{ExternalProcessor, ProcessingMode};
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::filter::http::lua::Lua;
use weft_proto::envoy::filter::http::ratelimit::RateLimit;
use weft_proto::envoy::filter::http::rbac::Rbac;
use weft_proto::envoy::filter::http::wasm::Wasm;
use weft_proto::envoy::filter::network::http_connection_manager::{HttpFilter, http_filter};
use weft_proto::envoy::filter::network::rbac::Rbac as NetworkRbac;
use weft_proto::envoy::filter::network::wasm::Wasm as NetworkWasm;
use weft_proto::envoy::listener::Filter;
use weft_proto::envoy::listener::filter::ConfigType;
use weft_proto::google::protobuf::StringValue;
use weft_proto::message;
use weft_proto::{Any, Name, any};

use super::{ext_authz, local_ratelimit, ratelimit};
use crate::resources::common::{ads, grpc_service, millis};
use crate::set::Resource;

/// The HTTP filter of an extension in a listener. It only refers to the settings, which Envoy fetches over ADS.
pub(super) fn filter(extension: &ExtensionFilterRef) -> HttpFilter {
    let type_url = match extension.kind {
        ExtensionKind::Lua => Lua::type_url(),
        ExtensionKind::Wasm => Wasm::type_url(),
        ExtensionKind::ExtProc => ExternalProcessor::type_url(),
        ExtensionKind::Authorizer => ExtAuthz::type_url(),
        ExtensionKind::RateLimits => LocalRateLimit::type_url(),
        ExtensionKind::SharedLimit => RateLimit::type_url(),
    };

    // If Envoy refuses the settings of an extension that is not required, this filter takes its place and allows all
    // requests. Without a default, Envoy would answer all requests with an error.
    let fallback = (!extension.is_required).then(|| any(&Rbac::default()));
    let source = message!(ExtensionConfigSource {
        config_source: Some(ads()),
        type_urls: std::iter::once(type_url).chain(fallback.is_some().then(Rbac::type_url)).collect(),
        default_config: fallback,
    });

    message!(HttpFilter {
        name: extension.name.clone(),
        is_optional: !extension.is_required,
        config_type: Some(http_filter::ConfigType::ConfigDiscovery(source)),
    })
}

/// The filter of a WebAssembly module in a TCP listener. Without settings and without a default, Envoy closes connections.
pub(super) fn of_connections(module: &ExtensionFilterRef) -> Filter {
    let fallback = (!module.is_required).then(|| any(&message!(NetworkRbac { stat_prefix: "idle".to_owned() })));
    let source = message!(ExtensionConfigSource {
        config_source: Some(ads()),
        type_urls: vec![NetworkWasm::type_url(), NetworkRbac::type_url()],
        default_config: fallback,
    });
    message!(Filter { name: module.name.clone(), config_type: Some(ConfigType::ConfigDiscovery(source)) })
}

/// The settings of the filter.
pub(in crate::resources) fn settings(extension: &Extension, datacenter: &Datacenter, domains: Domains<'_>) -> Resource {
    let config = match &extension.settings {
        ExtensionSettings::Lua(script) => {
            let code = message!(DataSource { specifier: Some(Specifier::InlineString(script.clone())) });
            any(&message!(Lua { default_source_code: Some(code) }))
        }
        ExtensionSettings::Wasm(plugin) => any(&message!(Wasm { config: Some(wasm(plugin)) })),
        ExtensionSettings::TcpWasm(plugin) => {
            // Only HTTP filters can reload a module.
            let policy = if plugin.fail_open { FailurePolicy::FailOpen } else { FailurePolicy::FailClosed };
            any(&message!(NetworkWasm {
                config: Some(message!(PluginConfig { failure_policy: policy.into(), ..wasm(plugin) })),
            }))
        }
        ExtensionSettings::ExtProc(processor) => any(&ext_proc(processor, domains.current)),
        ExtensionSettings::Authorizer(service) => ext_authz::of_requests(service),
        ExtensionSettings::RateLimits(limits) => {
            return local_ratelimit::settings(&extension.name, limits, datacenter, domains);
        }
        ExtensionSettings::SharedLimit(limit) => return ratelimit::settings(&extension.name, limit),
    };
    Resource::of(&message!(TypedExtensionConfig { name: extension.name.clone(), typed_config: Some(config) }))
}

fn wasm(plugin: &WasmPlugin) -> PluginConfig {
    let text = |text: &String| -> Option<Any> {
        (!text.is_empty()).then(|| any(&message!(StringValue { value: text.clone() })))
    };

    let file = Specifier::Filename(plugin.vm_config.code.local.filename.clone());
    let file = message!(DataSource { specifier: Some(file) });
    let vm = message!(VmConfig {
        vm_id: plugin.vm_config.vm_id.clone(),
        runtime: "envoy.wasm.runtime.v8".to_owned(),
        code: Some(message!(AsyncDataSource { specifier: Some(async_data_source::Specifier::Local(file)) })),
        configuration: text(&plugin.vm_config.configuration),
    });

    // By default, a module that has failed once would answer all later requests of its thread with an error.
    let policy = if plugin.fail_open { FailurePolicy::FailOpen } else { FailurePolicy::FailReload };
    message!(PluginConfig {
        name: plugin.name.clone(),
        root_id: plugin.root_id.clone(),
        configuration: text(&plugin.configuration),
        failure_policy: policy.into(),
        vm: Some(plugin_config::Vm::VmConfig(vm)),
    })
}

fn ext_proc(processor: &HeaderProcessor, trust_domain: &str) -> ExternalProcessor {
    message!(ExternalProcessor {
        grpc_service: Some(grpc_service(processor.cluster.name(trust_domain))),
        failure_mode_allow: processor.fails_open,
        message_timeout: Some(millis(processor.timeout_ms)),
        processing_mode: Some(message!(ProcessingMode {
            request_header_mode: HeaderSendMode::Send.into(),
            response_header_mode: HeaderSendMode::Skip.into(),
            request_body_mode: BodySendMode::None.into(),
            response_body_mode: BodySendMode::None.into(),
            request_trailer_mode: HeaderSendMode::Skip.into(),
            response_trailer_mode: HeaderSendMode::Skip.into(),
        })),
    })
}
