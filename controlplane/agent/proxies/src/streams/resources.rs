//! Reports the xDS resources of a proxy that is connected to this server: what it was sent, and what it holds.

use serde_json::Value;
use weft_ca::cert::CertificateInfo;
use weft_host::ResourcesQuery;
use weft_model::rfc3339;
use weft_policy::observed::proxies::{CertificateRow, ResourceRow};
use weft_proto::Decode as _;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::extension::tls::{Secret, secret};
use weft_xds::ledger::Ledger;
use weft_xds::resources::to_json;
use weft_xds::session::Holding;
use weft_xds::set::{Resource, ResourceType};

const PEM_END: &str = "-----END CERTIFICATE-----";

/// When the stream of a proxy was opened, and its resources; `None`: the proxy has no stream here.
pub(super) async fn answer(ledger: Ledger, query: ResourcesQuery) -> Result<Option<(u64, Vec<Value>)>, String> {
    let Some((opened_ms, holdings)) = ledger.holdings(&query.node, &query.id).await else { return Ok(None) };
    let rows = move || holdings.iter().map(|holding| weft_codec::json::value(&row(holding, query.bodies))).collect();
    // A proxy can have thousands of resources to decode.
    Ok(Some((opened_ms, weft_tasks::spawn_blocking(rows).await.map_err(|error| error.to_string())?)))
}

/// Describes one xDS resource of a proxy. With `bodies`, the row includes the resource as JSON.
fn row(holding: &Holding, bodies: bool) -> ResourceRow {
    let Holding { of, name, offered, held, acked, is_rejected } = holding;
    let sent = offered.as_ref().map(|offered| offered.version());
    // Until the proxy accepts the version that was sent, it uses the last one that it acknowledged.
    let in_use = if *held == sent { offered.as_deref() } else { acked.as_deref() };
    let references = in_use.into_iter().flat_map(Resource::refs);

    ResourceRow {
        r#type: of.kind().short.into(),
        name: name.to_string(),
        sent: sent.map(|version| version.to_string()),
        held: held.map(|version| version.to_string()),
        refused: *is_rejected,
        references: references.map(|other| format!("{}/{}", other.of.kind().short, other.name)).collect(),
        endpoints: in_use.and_then(endpoints),
        certificates: in_use.and_then(certificates).unwrap_or_default(),
        body: if bodies { offered.as_deref().and_then(to_json) } else { None },
        held_body: if bodies && *held != sent { in_use.and_then(to_json) } else { None },
    }
}

/// The number of endpoints in an EDS resource, or in a cluster that lists its own.
fn endpoints(resource: &Resource) -> Option<usize> {
    let body = resource.body();
    let assignment = if resource.resource_type() == ResourceType::Cluster {
        Cluster::from_slice(body).ok()?.load_assignment?
    } else if resource.resource_type() == ResourceType::ClusterLoadAssignment {
        ClusterLoadAssignment::from_slice(body).ok()?
    } else {
        return None;
    };
    Some(assignment.endpoints.iter().map(|locality| locality.lb_endpoints.len()).sum())
}

/// The certificates in an SDS secret, the leaf first.
fn certificates(resource: &Resource) -> Option<Vec<CertificateRow>> {
    if resource.resource_type() != ResourceType::Secret {
        return None;
    }

    let source = match Secret::from_slice(resource.body()).ok()?.r#type {
        Some(secret::Type::TlsCertificate(certificate)) => certificate.certificate_chain?,
        Some(secret::Type::ValidationContext(context)) => context.trusted_ca?,
        Some(_) | None => return None,
    };
    let Specifier::InlineString(pem) = source.specifier? else { return None };
    let parsed = pem.split_inclusive(PEM_END).filter_map(|block| CertificateInfo::from_pem(block).ok());
    let row = |info: CertificateInfo| CertificateRow {
        uri: info.uris.into_iter().next(),
        serial_number: info.serial_number,
        not_before: rfc3339(info.not_before),
        not_after: rfc3339(info.not_after),
    };
    Some(parsed.map(row).collect())
}
