//! How this cluster describes itself to a peer, and which descriptions it accepts.

use std::collections::BTreeSet;

use rustls::RootCertStore;
use weft_ca::cert::CertificateInfo;
use weft_host::limits::{PEER_ROOTS_MAX, PEER_ROUTES_BYTES_MAX};
use weft_model::discovery_chain::protocol;
use weft_model::peering::{self, PeerCluster, ServiceProtocols};
use weft_model::{Datacenter, ServiceName};
use weft_names::TrustDomain;
use weft_state::StateView;

use super::Peerings;
use super::token::check_address;
use crate::datacenters::host_and_port;

/// The largest number of server addresses in a description.
const ADDRESSES_MAX: usize = 256;

/// The number of IDs about revocations that a peer may list with its trusted roots.
const OTHER_IDS_MAX: usize = 3;

/// The size limits of the ID of a root certificate, and of the certificate in PEM, in bytes.
const ROOT_ID_MAX: usize = 128;
const ROOT_SIZE_MAX: usize = 16 << 10;

/// The size limit of the subjects of all roots, in bytes. Envoy lists the subjects of all importers in a TLS message that
/// holds 64 KiB.
const SUBJECTS_MAX: usize = 4 << 10;

impl Peerings {
    /// The description of this cluster for the peer `name`, without what only a dialer needs.
    ///
    /// # Errors
    /// This cluster has no root certificate yet.
    pub(super) fn describe(&self, view: &StateView<'_>, name: &str) -> Result<PeerCluster, String> {
        let ca = view.ca().filter(|ca| !ca.value.roots.is_empty()).ok_or("CA has not finished initializing")?;
        let services = view.exported_to(name).into_iter().map(|service| (service.clone(), protocols(view, &service)));
        Ok(PeerCluster {
            datacenter: self.registry.node.datacenter.clone(),
            trust_domain: ca.value.trust_domain.clone(),
            roots: ca.value.roots.iter().map(|root| root.root_cert.trim().to_owned()).collect(),
            name_for_us: name.to_owned(),
            services: services.collect(),
            ..PeerCluster::default()
        })
    }

    /// The description of this cluster for a peer that dials it.
    pub(super) fn describe_acceptor(&self, view: &StateView<'_>, name: &str) -> Result<PeerCluster, String> {
        let addresses = self.addresses(view).into_iter().take(ADDRESSES_MAX).collect();
        Ok(PeerCluster { addresses, server_roots: self.registry.tls.roots(), ..self.describe(view, name)? })
    }

    /// The WAN addresses of the servers, or those of the mesh gateways if the `mesh` entry says so.
    fn addresses(&self, view: &StateView<'_>) -> BTreeSet<String> {
        if !view.peers_through_gateways() {
            return self.registry.wan_addresses(view);
        }
        let gateways = view.instances_of(weft_model::catalog::ServiceKind::MeshGateway);
        let addresses = gateways.iter().map(|gateway| gateway.service.value.wan_address(&gateway.node.value));
        addresses
            .map(|(host, port)| host_and_port(host, port))
            .filter(|address| check_address(address).is_ok())
            .collect()
    }
}

fn protocols(view: &StateView<'_>, service: &ServiceName) -> ServiceProtocols {
    let ports = view.service_defaults(service.as_str()).map(|defaults| defaults.port_protocols).unwrap_or_default();
    let ports = ports.into_iter().map(|(port, protocol)| (port.to_ascii_lowercase(), protocol)).collect();
    ServiceProtocols { default: protocol(view, service.as_str()), ports }
}

/// Checks the description of a peer. Its parts go into the configuration of proxies, which would reject the roots of all
/// trust domains because of one that they cannot read.
pub(super) fn check(cluster: &PeerCluster) -> Result<(), String> {
    let fault = |field: &str, why: String| format!("the peer has sent an invalid {field}: {why}");
    cluster.trust_domain.parse::<TrustDomain>().map_err(|error| fault("trust domain", error.to_string()))?;
    Datacenter::parse(cluster.datacenter.as_str()).map_err(|why| fault("datacenter", why.to_string()))?;
    peering::check_name(&cluster.name_for_us).map_err(|why| fault("name for this cluster", why.to_string()))?;

    if !(1..=PEER_ROOTS_MAX).contains(&cluster.roots.len()) {
        return Err(fault(
            "trust bundle",
            format!("expected 1 to {PEER_ROOTS_MAX} roots, found {}", cluster.roots.len()),
        ));
    }
    if cluster.revoked.len() > 2 * weft_model::ca::Revocation::COUNT_MAX
        || cluster.revoked.iter().any(|key| key.len() > ROOT_ID_MAX)
    {
        return Err("the peer has revoked more certificates than a cluster can".to_owned());
    }
    if cluster
        .trusted_roots
        .iter()
        .any(|ids| ids.len() > PEER_ROOTS_MAX + OTHER_IDS_MAX || ids.iter().any(|id| id.len() > ROOT_ID_MAX))
    {
        return Err(fault("list of trusted roots", format!("expected at most {PEER_ROOTS_MAX} IDs")));
    }
    if cluster.routes.values().map(String::len).sum::<usize>() > PEER_ROUTES_BYTES_MAX {
        return Err(fault("list of routes", format!("it has more than {PEER_ROUTES_BYTES_MAX} bytes")));
    }

    let mut subject_bytes = 0;
    for root in &cluster.roots {
        if root.len() > ROOT_SIZE_MAX {
            return Err(fault("root certificate", format!("it has more than {ROOT_SIZE_MAX} bytes")));
        }
        let parsed = CertificateInfo::from_pem(root).map_err(|why| fault("root certificate", why.to_string()))?;
        let is_single_certificate =
            root.starts_with("-----BEGIN CERTIFICATE-----") && root.matches("-----").count() == 4;
        if !is_single_certificate || !parsed.is_ca {
            return Err(fault("root certificate", "expected one CA certificate in PEM".to_owned()));
        }

        subject_bytes += parsed.subject.len();
        if subject_bytes > SUBJECTS_MAX {
            return Err(fault(
                "trust bundle",
                format!("the subjects of its roots have more than {SUBJECTS_MAX} bytes"),
            ));
        }
        RootCertStore::empty().add(parsed.der.into()).map_err(|error| fault("root certificate", error.to_string()))?;
    }

    if cluster.addresses.len() > ADDRESSES_MAX {
        return Err(fault("list of addresses", format!("it has more than {ADDRESSES_MAX}")));
    }
    cluster.addresses.iter().try_for_each(|address| check_address(address).map_err(|why| fault("address", why)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    fn certificate(is_ca: IsCa) -> String {
        let mut params = CertificateParams::default();
        params.is_ca = is_ca;
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
    }

    fn with_long_subject() -> String {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "x".repeat(SUBJECTS_MAX));
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
    }

    #[test]
    fn a_description_that_proxies_could_reject_is_refused() {
        let root = certificate(IsCa::Ca(BasicConstraints::Unconstrained));
        let with = |root: String| PeerCluster {
            datacenter: "dc1".into(),
            trust_domain: "west.consul".to_owned(),
            name_for_us: "east".to_owned(),
            roots: BTreeSet::from([root]),
            ..PeerCluster::default()
        };
        assert_eq!(check(&with(root.clone())), Ok(()));
        let cases = [
            (PeerCluster { trust_domain: "own.consul/ns".to_owned(), ..with(root.clone()) }, "trust domain"),
            (PeerCluster { name_for_us: "a.b".to_owned(), ..with(root.clone()) }, "name for this cluster"),
            (PeerCluster { roots: BTreeSet::new(), ..with(root.clone()) }, "trust bundle"),
            (with(with_long_subject()), "subjects"),
            (with(root.repeat(2)), "root certificate"),
            (with(certificate(IsCa::NoCa)), "root certificate"),
        ];
        for (cluster, field) in cases {
            assert!(check(&cluster).unwrap_err().contains(field), "{field}");
        }
    }
}
