//! Settings of all proxies for TLS, HTTP and access logs, with defaults applied.

mod access_log;
mod http;
mod tls;

use weft_model::config_entry::{Kind, MESH_NAME, TlsDirection};
use weft_model::settings::{CONNECT_RETRIES, GRPC_METHOD_METRICS};
use weft_state::StateView;

use crate::plan::ListenerForm;
use crate::{Notice, no_effect};

pub use access_log::{AccessLog, Format, Sink};
pub use http::{HttpRules, Underscores};
pub use tls::{CIPHERS, TlsRules, TlsVersion};
pub use weft_names::path::EscapedSlashes;

/// The settings that all proxies of the mesh share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// TLS settings for connections that proxies accept.
    pub incoming: TlsRules,
    /// TLS settings for connections that proxies open.
    pub outgoing: TlsRules,
    pub http: HttpRules,
    pub access_log: Option<AccessLog>,
    /// See [`retries_connects`].
    pub retries_connects: bool,
    /// Whether Envoy has counters for each gRPC method.
    pub counts_grpc_methods: bool,
    /// Whether Envoy is told to use TCP keep-alive on accepted connections, as the built-in proxy always does.
    pub probes_clients: bool,
    pub notices: Vec<Notice>,
    /// The notices about settings with which no handshake between proxies can succeed.
    pub handshake_faults: Vec<Notice>,
}

impl Settings {
    /// The settings in listeners of this form. The newest form leaves to the runtime layer and to route tables what these can
    /// do, because Envoy closes the connections of a listener that changes.
    pub(crate) fn in_form(&self, form: ListenerForm) -> Self {
        let mut settings = self.clone();
        if form.is_tolerant() {
            let switched = AccessLog::switched();
            if self.access_log.as_ref().is_none_or(|log| log.sink == switched.sink && log.format == switched.format) {
                settings.access_log = Some(switched);
            }
            settings.http.drop_client_cert_header = false;
        }
        // The built-in proxy ignores this option, so the setting need not change its listeners.
        settings.counts_grpc_methods |= form == ListenerForm::BuiltInProxy;
        settings.probes_clients = form.is_marking();
        settings
    }
}

/// Whether Envoy tries other instances if it cannot connect, as the built-in proxy always does.
#[must_use]
pub fn retries_connects(view: &StateView<'_>) -> bool {
    view.resolve(&CONNECT_RETRIES).value
}

/// Reads the settings that all proxies share: those of the `mesh` entry, and the access logs of `proxy-defaults`.
#[must_use]
pub fn settings(view: &StateView<'_>) -> Settings {
    let mesh = view.mesh().unwrap_or_default();
    let entry = view.config_entry(Kind::Mesh, MESH_NAME);
    let mut notices = entry.map(|entry| no_effect::entry(&entry.value)).unwrap_or_default();

    let mut tls = mesh.tls.clone().unwrap_or_default();
    if mesh.consul_defaults {
        // Consul allows TLS 1.2 unless a minimum version is set.
        for direction in [&mut tls.incoming, &mut tls.outgoing] {
            let min = &mut direction.get_or_insert_default().tls_min_version;
            if matches!(min.as_str(), "" | "TLS_AUTO") {
                "TLSv1_2".clone_into(min);
            }
        }
    }
    let incoming = TlsRules::read(tls.incoming.as_ref(), "mesh TLS.Incoming", &mut notices);
    let outgoing = TlsRules::read(tls.outgoing.as_ref(), "mesh TLS.Outgoing", &mut notices);

    let mut handshake_faults = Vec::new();
    for (about, direction) in [("mesh TLS.Incoming", &tls.incoming), ("mesh TLS.Outgoing", &tls.outgoing)] {
        if direction.as_ref().is_some_and(needs_rsa) {
            let reason = "all CipherSuites need RSA keys, but proxies have ECDSA keys: calls between them fail";
            handshake_faults.push(Notice::new(about, reason));
        }
    }
    if !incoming.shares_version(&outgoing) {
        let reason = "Incoming and Outgoing allow no common version, so calls between proxies fail: set TLSMinVersion \
                      to TLSv1_2 in both";
        handshake_faults.push(Notice::new("mesh TLS", reason));
    }
    notices.extend_from_slice(&handshake_faults);

    let access_log = view.listener_defaults().access_logs.as_ref().and_then(AccessLog::read);
    Settings {
        retries_connects: retries_connects(view),
        counts_grpc_methods: view.resolve(&GRPC_METHOD_METRICS).value,
        probes_clients: false,
        incoming,
        outgoing,
        http: HttpRules::read(&mesh),
        access_log,
        notices,
        handshake_faults,
    }
}

/// Whether all handshakes that these settings allow need an RSA key.
fn needs_rsa(tls: &TlsDirection) -> bool {
    let suites = &tls.cipher_suites;
    tls.tls_max_version == "TLSv1_2" && !suites.is_empty() && suites.iter().all(|name| name.contains("_RSA_"))
}
