//! What `/v1/config` computes for API gateways: the `Status` of gateways and routes, and `bound-api-gateway`.

use serde_json::{Map, Value, json};
use weft_ca::CaKey;
use weft_ca::cert::CertificateInfo;
use weft_mesh::Mesh;
use weft_mesh::gateway::{self, BoundListener, Condition};
use weft_model::ca::PrivateKeyPem;
use weft_model::catalog::Indexed;
use weft_model::config_entry::{ApiGateway, ConfigEntry, InlineCertificate};
use weft_state::StateView;

/// The kind under which Consul shows the routes and certificates that are bound to the listeners of an API gateway.
pub(crate) const BOUND: &str = "bound-api-gateway";

/// The `Status` of a config entry; `None` if its kind has none.
pub(super) fn status(mesh: &Mesh, view: &StateView<'_>, entry: &ConfigEntry) -> Option<Value> {
    let condition = |condition: Condition| {
        let status = if condition.holds { "True" } else { "False" };
        json!({
            "Type": condition.kind, "Status": status, "Reason": condition.reason, "Message": condition.message,
            "Resource": condition.resource,
        })
    };
    let conditions: Vec<Value> = gateway::conditions(mesh, view, entry).into_iter().map(condition).collect();
    (!conditions.is_empty()).then(|| json!({ "Conditions": conditions }))
}

/// The `bound-api-gateway` for an `api-gateway` entry.
pub(super) fn bound(mesh: &Mesh, view: &StateView<'_>, entry: &Indexed<ConfigEntry>) -> Value {
    let reference = |route: &ConfigEntry| json!({ "Kind": route.kind().as_str(), "Name": route.name() });
    let listeners = entry.value.document::<ApiGateway>().map(|document| gateway::bind(mesh, view, document));
    let listeners = listeners.unwrap_or_default();
    let mut services = Map::new();
    for route in listeners.iter().flat_map(|bound| &bound.routes) {
        for service in gateway::route_services(route) {
            let routes = services.entry(service.to_string()).or_insert_with(|| json!([])).as_array_mut();
            if let Some(routes) = routes.filter(|routes| !routes.contains(&reference(route))) {
                routes.push(reference(route));
            }
        }
    }
    let listener = |bound: &BoundListener<'_>| {
        let routes: Vec<Value> = bound.routes.iter().map(|route| reference(route)).collect();
        json!({ "Name": bound.listener.name, "Routes": routes, "Certificates": bound.certificates })
    };
    json!({
        "Kind": BOUND, "Name": entry.value.name(), "Listeners": listeners.iter().map(listener).collect::<Vec<_>>(),
        "Services": services, "CreateIndex": entry.create_index, "ModifyIndex": entry.modify_index,
    })
}

/// Checks that a gateway can serve TLS with an inline certificate.
pub(crate) fn check_certificate(entry: &InlineCertificate) -> Result<(), String> {
    let certificate = leaf(entry)?;
    let key = CaKey::from_pem(&PrivateKeyPem(entry.private_key.reveal().to_owned())).map_err(|_| {
        "PrivateKey: expected one unencrypted key, RSA with 2048, 3072 or 4096 bits or ECDSA with P-256, P-384 or P-521"
    })?;
    if key.public_key() == certificate.public_key {
        Ok(())
    } else {
        Err("PrivateKey: the key does not belong to the first certificate in Certificate".to_owned())
    }
}

/// The first certificate of an entry.
pub(crate) fn leaf(entry: &InlineCertificate) -> Result<CertificateInfo, String> {
    let leaf = entry.certificate.split_inclusive("-----END CERTIFICATE-----").next().unwrap_or_default();
    CertificateInfo::from_pem(leaf).map_err(|why| format!("Certificate: {why}"))
}

/// Checks that Envoy can read the CA certificates of a gateway. It would reject their listener or cluster.
pub(crate) fn check_authorities(gateway: &ApiGateway) -> Result<(), String> {
    const END: &str = "-----END CERTIFICATE-----";
    let check = |place: String, pem: &str| {
        let pem: String = pem.lines().flat_map(|line| [line.trim(), "\n"]).collect();
        let mut blocks = pem.split_inclusive(END).filter(|block| block.contains("-----"));
        blocks.try_for_each(|block| CertificateInfo::from_pem(block).map(drop)).map_err(|why| format!("{place}: {why}"))
    };
    for (at, listener) in gateway.listeners.iter().enumerate() {
        check(format!("Listeners[{at}].TLS.ClientCACertificates"), &listener.tls.client_ca_certificates)?;
    }
    let mut backends = gateway.tls_backends.iter().enumerate();
    backends.try_for_each(|(at, backend)| check(format!("TLSBackends[{at}].CACertificates"), &backend.ca_certificates))
}
