//! Refuses a URL in the fields of config entries that name a file.

use weft_model::config_entry::{ConfigEntry, FileSystemCertificate, JwtProvider, ProxyDefaults, TerminatingGateway};
use weft_model::faults::Faults;
use weft_model::file_path;

pub(super) fn check(entry: &ConfigEntry, faults: &mut Faults) {
    let mut check_path = |field: &str, path: &str| {
        if let Err(error) = file_path::check(path) {
            faults.say(format!("{field}: {error}"));
        }
    };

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
