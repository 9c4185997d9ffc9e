//! An item of `EnvoyExtensions`: an HTTP filter or an access log of Envoy with settings of the user, or changes of single
//! fields.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::catalog::setting;
use crate::decode::{self, Flavor};
use crate::faults::Faults;
use crate::names::WILDCARD;
use crate::string_enum::string_enum;
use crate::time::GoDuration;

use super::ext_authz::{ExtAuthzArguments, ExtAuthzConfig};
use super::otel_access_log::OtelAccessLog;
use super::property_override::{Patch, PropertyPatch};

/// The extensions of Consul that no proxy runs.
const WITHOUT_EFFECT: [&str; 2] = ["builtin/aws/lambda", LOCAL_RATE_LIMIT];

const EXT_AUTHZ: &str = "builtin/ext-authz";
const LOCAL_RATE_LIMIT: &str = "builtin/http/localratelimit";
const PROPERTY_OVERRIDE: &str = "builtin/property-override";
const OTEL_ACCESS_LOG: &str = "builtin/otel-access-logging";
const LUA: &str = "builtin/lua";
const WASM: &str = "builtin/wasm";
/// Not part of Consul.
const EXT_PROC: &str = "builtin/ext-proc";

/// An extension with its settings.
#[derive(Clone, Debug, PartialEq)]
pub struct EnvoyExtension {
    /// The name of the extension, such as `builtin/lua`.
    pub name: String,
    /// Whether requests fail if a proxy cannot load the extension.
    pub is_required: bool,
    /// Whether the extension processes the requests of the proxy's application, and not those to it.
    pub is_outbound: bool,
    /// Whether the extension is for API gateways, and not for sidecars.
    pub is_for_api_gateways: bool,
    /// Whether the item has `ConsulVersion` or `EnvoyVersion`.
    pub names_versions: bool,
    /// Whether proxies skip the extension, because it is only for versions that weft does not support and is not required.
    pub is_for_other_versions: bool,
    /// `None`: no proxy runs the extension.
    pub settings: Option<ExtensionSettings>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExtensionSettings {
    /// A Lua script.
    Lua(String),
    Wasm(WasmPlugin),
    /// A WebAssembly module for the connections of TCP listeners.
    TcpWasm(WasmPlugin),
    ExtProc(ExternalProcessor),
    ExtAuthz(Box<ExtAuthzConfig>),
    /// No filter, but an access log.
    AccessLog(Box<OtelAccessLog>),
    /// No filter, but changes of fields.
    Override(Vec<PropertyPatch>),
}

/// `PluginConfig` of `builtin/wasm`: a WebAssembly module.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WasmPlugin {
    pub name: String,
    #[serde(rename = "RootID")]
    pub root_id: String,
    /// The text that the module gets when it starts.
    pub configuration: String,
    pub vm_config: WasmVm,
    /// Forward requests without the module after it has failed.
    pub fail_open: bool,
}

/// `VmConfig` of a WebAssembly module.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WasmVm {
    #[serde(rename = "VmID")]
    pub vm_id: String,
    pub runtime: String,
    pub configuration: String,
    pub code: WasmCode,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WasmCode {
    pub local: WasmFile,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct WasmFile {
    /// The path of the module on the machine of the proxy.
    pub filename: String,
}

/// A service of the mesh that reads and changes the headers of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalProcessor {
    pub service: String,
    /// 0 means 200 ms.
    pub timeout: GoDuration,
    /// Whether requests are forwarded while the service does not respond.
    pub fails_open: bool,
}

string_enum! {
    /// The kind of proxy that runs an extension.
    pub(super) enum ProxyType {
        ConnectProxy = "connect-proxy",
        ApiGateway = "api-gateway",
    }
}

string_enum! {
    /// Whether an extension applies to the calls that a proxy receives, or to those that it makes.
    pub(super) enum Direction {
        Inbound = "inbound",
        Outbound = "outbound",
    }
}

string_enum! {
    /// Whether a Wasm plugin filters requests or connections.
    enum WasmProtocol {
        Http = "http",
        Tcp = "tcp",
    }
}

/// An item as users write it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Item {
    name: String,
    required: bool,
    arguments: Value,
    consul_version: String,
    envoy_version: String,
}

/// The arguments of [`PROPERTY_OVERRIDE`].
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct OverrideArguments {
    proxy_type: ProxyType,
    #[serde(rename = "Debug")]
    _debug: bool,
    patches: Vec<Patch>,
}

/// The arguments of [`LUA`].
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct LuaArguments {
    proxy_type: ProxyType,
    listener: Direction,
    script: String,
}

/// The arguments of [`WASM`].
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct WasmArguments {
    proxy_type: ProxyType,
    listener_type: Direction,
    protocol: WasmProtocol,
    plugin_config: WasmPlugin,
}

/// The arguments of [`EXT_PROC`].
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExtProcArguments {
    proxy_type: ProxyType,
    listener: Direction,
    service: String,
    timeout: GoDuration,
    fail_open: bool,
}

/// The arguments of [`OTEL_ACCESS_LOG`].
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AccessLogArguments {
    proxy_type: ProxyType,
    listener_type: Direction,
    config: OtelAccessLog,
}

impl EnvoyExtension {
    /// Reads an item of `EnvoyExtensions`.
    ///
    /// # Errors
    /// All errors of the item, with paths within the item.
    pub fn read(item: &Value) -> Result<Self, Faults> {
        let must_run = Self::must_run(item);
        let item: Item = decode::from_value(item.clone(), Flavor::ConfigEntry).map_err(|error| error.faults())?;

        let mut faults = Faults::default();
        let Checked { proxy_type, direction, settings } = match item.name.as_str() {
            LUA => check_lua(arguments(item.arguments)?, &mut faults),
            WASM => check_wasm(arguments(item.arguments)?, &mut faults),
            EXT_PROC => check_ext_proc(arguments(item.arguments)?, &mut faults),
            EXT_AUTHZ => check_ext_authz(arguments(item.arguments)?, &mut faults),
            OTEL_ACCESS_LOG => check_access_log(arguments(item.arguments)?, &mut faults),
            PROPERTY_OVERRIDE => check_override(arguments(item.arguments)?, item.required, &mut faults),
            name if WITHOUT_EFFECT.contains(&name) => Checked::default(),
            name => {
                let message = format!(
                    "{name:?} is unknown; the extensions are {EXT_AUTHZ}, {LUA}, {WASM}, {EXT_PROC}, \
                     {OTEL_ACCESS_LOG} and {PROPERTY_OVERRIDE}"
                );
                faults.add("Name", message);
                Checked::default()
            }
        };

        if proxy_type.is_unknown() {
            faults.add("Arguments.ProxyType", "must be \"connect-proxy\" or \"api-gateway\"");
        }
        if direction.is_unknown() {
            let field = if matches!(item.name.as_str(), LUA | EXT_PROC) { "Listener" } else { "ListenerType" };
            faults.add(format!("Arguments.{field}"), "must be \"inbound\" or \"outbound\"");
        }
        faults.into_result()?;

        Ok(Self {
            name: item.name,
            is_required: item.required,
            is_outbound: direction == Direction::Outbound,
            is_for_api_gateways: proxy_type == ProxyType::ApiGateway,
            names_versions: !item.consul_version.is_empty() || !item.envoy_version.is_empty(),
            is_for_other_versions: !must_run
                && super::version_constraint::exclude_all(&item.consul_version, &item.envoy_version),
            settings,
        })
    }

    /// Whether no call may pass without an item, which may be invalid: it is `Required`, or its purpose is to refuse
    /// calls.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "reads the fields of an extension")]
    pub fn must_run(item: &Value) -> bool {
        let field = |key| setting(item.as_object()?, key).filter(|value| !value.is_null());
        let is_false = |value: &Value| decode::from_value::<bool>(value.clone(), Flavor::ConfigEntry) == Ok(false);
        field("Required").is_some_and(|required| !is_false(required))
            || field("Name").is_some_and(|name| name == EXT_AUTHZ || name == LOCAL_RATE_LIMIT)
    }

    /// Whether an item, which may be invalid, is for the listeners of upstreams.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "reads the fields of an extension")]
    pub fn names_outbound(item: &Value) -> bool {
        let argument = |key| setting(setting(item.as_object()?, "Arguments")?.as_object()?, key);
        ["Listener", "ListenerType"].into_iter().filter_map(argument).any(|listener| listener == "outbound")
    }
}

/// Decodes the arguments of an extension.
fn arguments<T: DeserializeOwned>(arguments: Value) -> Result<T, Faults> {
    decode::from_value(arguments, Flavor::ConfigEntry).map_err(|error| {
        let mut faults = Faults::default();
        faults.extend_from("Arguments", error.faults());
        faults
    })
}

impl WasmVm {
    fn validate(&self, faults: &mut Faults) {
        if !["", "v8", "envoy.wasm.runtime.v8"].contains(&self.runtime.as_str()) {
            faults.add("Arguments.PluginConfig.VmConfig.Runtime", "must be \"v8\", the runtime of Envoy's own builds");
        }
        if self.code.local.filename.is_empty() {
            faults.add(
                "Arguments.PluginConfig.VmConfig.Code.Local.Filename",
                "must be the path of a WebAssembly module on the machine of the proxy",
            );
        }
    }
}

/// Checks `EnvoyExtensions` of a config entry.
pub(super) fn validate(extensions: &[Value], faults: &mut Faults) {
    for (position, item) in extensions.iter().enumerate() {
        if let Err(inner) = EnvoyExtension::read(item) {
            faults.extend_from(&format!("EnvoyExtensions[{position}]"), inner);
        }
    }
}

/// The arguments of any extension, after the checks that are specific to it.
#[derive(Default)]
struct Checked {
    proxy_type: ProxyType,
    direction: Direction,
    settings: Option<ExtensionSettings>,
}

fn check_lua(arguments: LuaArguments, faults: &mut Faults) -> Checked {
    let LuaArguments { proxy_type, listener, script } = arguments;
    if script.trim().is_empty() {
        faults.add("Arguments.Script", "must be a Lua script");
    }
    Checked { proxy_type, direction: listener, settings: Some(ExtensionSettings::Lua(script)) }
}

fn check_wasm(arguments: WasmArguments, faults: &mut Faults) -> Checked {
    let WasmArguments { proxy_type, listener_type, protocol, plugin_config } = arguments;
    if !matches!(protocol, WasmProtocol::Http | WasmProtocol::Tcp) {
        faults.add("Arguments.Protocol", "must be \"http\" or \"tcp\"");
    }
    plugin_config.vm_config.validate(faults);

    let settings = if protocol == WasmProtocol::Tcp {
        ExtensionSettings::TcpWasm(plugin_config)
    } else {
        ExtensionSettings::Wasm(plugin_config)
    };
    Checked { proxy_type, direction: listener_type, settings: Some(settings) }
}

fn check_ext_proc(arguments: ExtProcArguments, faults: &mut Faults) -> Checked {
    let ExtProcArguments { proxy_type, listener, service, timeout, fail_open } = arguments;
    if service.is_empty() || service.contains(WILDCARD) {
        faults.add("Arguments.Service", "must be the name of a service");
    }

    let processor = ExternalProcessor { service, timeout, fails_open: fail_open };
    Checked { proxy_type, direction: listener, settings: Some(ExtensionSettings::ExtProc(processor)) }
}

fn check_ext_authz(arguments: ExtAuthzArguments, faults: &mut Faults) -> Checked {
    arguments.validate(faults);
    let settings = ExtensionSettings::ExtAuthz(arguments.config.into());
    Checked { proxy_type: arguments.proxy_type, direction: arguments.listener_type, settings: Some(settings) }
}

fn check_access_log(arguments: AccessLogArguments, faults: &mut Faults) -> Checked {
    let AccessLogArguments { proxy_type, listener_type, config } = arguments;
    config.validate(faults);
    Checked { proxy_type, direction: listener_type, settings: Some(ExtensionSettings::AccessLog(config.into())) }
}

fn check_override(arguments: OverrideArguments, is_required: bool, faults: &mut Faults) -> Checked {
    let OverrideArguments { proxy_type, patches, .. } = arguments;
    if patches.is_empty() {
        faults.add("Arguments.Patches", "must contain at least one patch");
    }

    let mut valid = Vec::new();
    for (position, patch) in patches.into_iter().enumerate() {
        valid.extend(patch.read(&format!("Arguments.Patches[{position}]"), is_required, faults));
    }
    // Each patch has a direction of its own.
    Checked { proxy_type, direction: Direction::Unset, settings: Some(ExtensionSettings::Override(valid)) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    fn fault(item: &Value) -> String {
        let mut faults = Faults::default();
        validate(std::slice::from_ref(item), &mut faults);
        faults.into_result().err().map(|faults| faults.to_string()).unwrap_or_default()
    }

    #[test]
    fn keys_match_in_every_spelling() {
        let script = "function envoy_on_request(h) end";
        let item = json!({"name": LUA, "required": "true", "arguments": {"listener": "outbound", "SCRIPT": script}});
        let extension = EnvoyExtension::read(&item).unwrap();
        assert!(extension.is_required && extension.is_outbound);
        assert_eq!(extension.settings, Some(ExtensionSettings::Lua(script.to_owned())));
    }

    #[test]
    fn faults_name_the_argument() {
        let of = |name: &str, arguments: Value| fault(&json!({"Name": name, "Arguments": arguments}));
        let authorizer = |more: Value| {
            let mut config = json!({"GrpcService": {"Target": {"URI": "localhost:9191"}}});
            config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            of(EXT_AUTHZ, json!({ "Config": config }))
        };
        assert_eq!(authorizer(json!({"StatusOnError": 503, "ClearRouteCache": true})), "");
        for (found, wanted) in [
            (of("builtin/luaa", json!({})), "EnvoyExtensions[0].Name \"builtin/luaa\" is unknown"),
            (of(LUA, json!({})), "EnvoyExtensions[0].Arguments.Script must be a Lua script"),
            (of(LUA, json!({"Script": "x", "Code": 1})), "EnvoyExtensions[0].Arguments.Code"),
            (of(LUA, json!({"Script": "x", "Listener": "up"})), "Arguments.Listener must be"),
            (of(LUA, json!({"Script": ["x"]})), "EnvoyExtensions[0].Arguments.Script"),
            (
                of(
                    PROPERTY_OVERRIDE,
                    json!({"Patches": [{"ResourceFilter": {"ResourceType": "cluster",
                    "TrafficDirection": "inbound"}, "Op": "add", "Path": "/transport_socket"}]}),
                ),
                "Arguments.Patches[0].Path cannot be changed",
            ),
            (
                of(
                    PROPERTY_OVERRIDE,
                    json!({"Patches": [{"ResourceFilter": {"ResourceType": "listener",
                    "TrafficDirection": "inbound"}, "Op": "remove", "Path": "/on_no_match/matcher".repeat(1000)}]}),
                ),
                "Arguments.Patches[0].Path must be the path of a field",
            ),
            (of(EXT_AUTHZ, json!({})), "Arguments.Config must have either GrpcService or HttpService"),
            (authorizer(json!({"StatusOnError": 499})), "Arguments.Config.StatusOnError must be a standard"),
            (authorizer(json!({"TransportApiVersion": "V2"})), "Arguments.Config.TransportApiVersion must be"),
            (authorizer(json!({"WithRequestBody": {"PackAsBytes": true}})), "MaxRequestBytes must be above 0"),
            (authorizer(json!({"Timeout": "1s"})), "Arguments.Config.Timeout"),
            (
                authorizer(json!({"GrpcService": {"Target": {"URI": "guard.test:1"}}})),
                "Target.URI must be on localhost",
            ),
            (of(EXT_AUTHZ, json!({"InsertOptions": {"Location": "First"}})), "Arguments.InsertOptions must leave"),
            (
                of(EXT_AUTHZ, json!({"Config": {"HttpService": {"AuthorizationRequest": {"AllowedHeaders": [{}]}}}})),
                "HttpService.AuthorizationRequest.AllowedHeaders[0] must have exactly one",
            ),
            (of(EXT_PROC, json!({"Service": "*"})), "Arguments.Service must be the name of a service"),
            (
                of(OTEL_ACCESS_LOG, json!({})),
                "Arguments.Config.GrpcService.Target must have either Service.Name or URI",
            ),
            (
                of(OTEL_ACCESS_LOG, json!({"Config": {"GrpcService": {"Target": {"URI": "otel"}}}})),
                "Arguments.Config.GrpcService.Target.URI is invalid: expected HOST:PORT",
            ),
            (of(WASM, json!({"PluginConfig": {}})), "Arguments.Protocol must be \"http\""),
            (
                of(
                    WASM,
                    json!({"Protocol": "http", "PluginConfig": {"VmConfig": {"Code": {"Remote": {"SHA256": "a"}}}}}),
                ),
                "Arguments.PluginConfig.VmConfig.Code.Remote",
            ),
        ] {
            assert!(found.contains(wanted), "{found}");
        }
        assert_eq!(of("builtin/aws/lambda", json!({"ARN": "a"})), "");
    }
}
