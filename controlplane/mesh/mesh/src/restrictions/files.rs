//! Refuses a URL in the fields of config entries and registrations that name a file.

use serde_json::Value;
use weft_model::catalog::Service;
use weft_model::config_entry::{
    ConfigEntry, EnvoyExtension, ExtensionSettings, FileSystemCertificate, JwtProvider, ProxyDefaults, ServiceDefaults,
    TerminatingGateway,
};
use weft_model::faults::Faults;
use weft_model::file_path;

pub(super) fn check(entry: &ConfigEntry, faults: &mut Faults) {
    if let Some(defaults) = entry.document::<ProxyDefaults>() {
        check_modules("EnvoyExtensions", &defaults.envoy_extensions, faults);
    }
    if let Some(defaults) = entry.document::<ServiceDefaults>() {
        check_modules("EnvoyExtensions", &defaults.envoy_extensions, faults);
    }

    let mut check_path = |field: &str, path: &str| check_field(field, path, faults);
    if let Some(logs) = entry.document::<ProxyDefaults>().and_then(|defaults| defaults.access_logs.as_ref()) {
        check_path("AccessLogs.Path", &logs.path);
    }
    if let Some(files) = entry.document::<FileSystemCertificate>() {
        check_path("Certificate", &files.certificate);
        check_path("PrivateKey", &files.private_key);
    }
    if let Some(gateway) = entry.document::<TerminatingGateway>() {
        for (position, service) in gateway.services.iter().enumerate() {
            check_path(&format!("Services[{position}].CAFile"), &service.ca_file);
            check_path(&format!("Services[{position}].CertFile"), &service.cert_file);
            check_path(&format!("Services[{position}].KeyFile"), &service.key_file);
        }
    }

    let Some(keys) = entry.document::<JwtProvider>().and_then(|provider| provider.key_set.as_ref()) else { return };
    if let Some(local) = &keys.local {
        check_path("JSONWebKeySet.Local.Filename", &local.filename);
    }
    let cluster = keys.remote.as_ref().and_then(|remote| remote.jwks_cluster.as_ref());
    if let Some(ca) = cluster.and_then(|cluster| cluster.tls_certificates.as_ref()?.trusted_ca.as_ref()) {
        check_path("JSONWebKeySet.Remote.JWKSCluster.TLSCertificates.TrustedCA.Filename", &ca.filename);
    }
}

pub(super) fn check_proxy(service: &Service, faults: &mut Faults) {
    let Some(proxy) = service.proxy.as_deref() else { return };

    check_field("Proxy.LocalServiceSocketPath", &proxy.local_service_socket_path, faults);
    for (position, upstream) in proxy.upstreams.iter().enumerate() {
        let field = format!("Proxy.Upstreams[{position}].LocalBindSocketPath");
        check_field(&field, &upstream.local_bind_socket_path, faults);
    }
    check_modules("Proxy.EnvoyExtensions", &proxy.envoy_extensions, faults);
}

fn check_modules(list: &str, extensions: &[Value], faults: &mut Faults) {
    for (position, item) in extensions.iter().enumerate() {
        let settings = EnvoyExtension::read(item).ok().and_then(|extension| extension.settings);
        if let Some(ExtensionSettings::Wasm(plugin) | ExtensionSettings::TcpWasm(plugin)) = settings {
            let field = format!("{list}[{position}].Arguments.PluginConfig.VmConfig.Code.Local.Filename");
            check_field(&field, &plugin.vm_config.code.local.filename, faults);
        }
    }
}

fn check_field(field: &str, path: &str, faults: &mut Faults) {
    if let Err(error) = file_path::check(path) {
        faults.say(format!("{field}: {error}"));
    }
}
