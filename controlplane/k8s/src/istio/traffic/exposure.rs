//! Who can reach a port of one of Istio's gateways, and how a Gateway of weft stays as private.

use super::gateway_pods::Deployment;
use crate::gateway_api::exposure::restricts_load_balancer;
use crate::istio::input::Input;
use crate::istio::workload::target_port;
use crate::kubernetes::api::{PortRef, Service, ServiceType};
use crate::kubernetes::{Key, Labels};

const SERVICE_TYPE: &str = "networking.istio.io/service-type";
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const AWS_PREFIX: &str = "service.beta.kubernetes.io/aws-load-balancer-";
/// The limit of the Gateway API for `spec.infrastructure`.
const ANNOTATIONS_MAX: usize = 8;
/// Parts of the annotations that a second load balancer cannot share, or that need the PROXY protocol.
const NOT_COPIED: [&str; 7] = ["-name", "-ip-", "-ips", "ipv4", "ipv6", "eip-", "proxy-protocol"];

#[derive(Clone, PartialEq)]
pub(super) struct Exposure {
    /// Istio's Service for the port.
    pub(super) service: Option<Key>,
    pub(super) reach: Reach,
}

/// From the widest to the narrowest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    Public,
    /// A load balancer with annotations that restrict it, or with a list of the clients' networks.
    Restricted {
        annotations: Labels,
        networks: Vec<String>,
    },
    Nodes,
    Cluster,
    /// Only the cluster, for this reason, although Istio's gateway may be reachable from elsewhere.
    Doubtful(&'static str),
}

impl Exposure {
    /// The exposure of a server's port, and the port that its clients dial.
    pub(super) fn of(input: &Input<'_>, deployment: &Deployment, number: u16) -> (Self, u16) {
        let mut services: Vec<_> = input.services.iter().collect();
        services.retain(|service| deployment.pods.iter().any(|pods| pods.is_behind(service)));
        if services.is_empty() {
            let unknown = Reach::Doubtful("the Service of Istio's gateway is not in the input");
            let reach = if deployment.is_default() { Reach::Public } else { unknown };
            return (Self { service: None, reach }, number);
        }

        // Istio takes the number for the port of the first Service that has it, or else for a port of the pods.
        let ports = || services.iter().flat_map(|service| service.tcp_ports().map(move |port| (*service, port)));
        let wanted = ports()
            .find(|(_, port)| port.number == number)
            .map_or(PortRef::Number(number), |(_, port)| target_port(port));

        match ports().filter(|(_, port)| target_port(port) == wanted).min_by_key(|(service, _)| Reach::of(service)) {
            Some((service, port)) => (Self { service: Some(service.key()), reach: Reach::of(service) }, port.number),
            None => {
                (Self { service: None, reach: Reach::Doubtful("no Service of Istio's gateway has the port") }, number)
            }
        }
    }
}

impl Reach {
    fn of(service: &Service) -> Self {
        match service.spec.kind {
            ServiceType::LoadBalancer => Self::of_load_balancer(service),
            ServiceType::NodePort => Self::Nodes,
            ServiceType::ClusterIp | ServiceType::ExternalName | ServiceType::Other(_) => Self::Cluster,
        }
    }

    fn of_load_balancer(service: &Service) -> Self {
        let class = service.spec.load_balancer_class.as_str();
        let has_aws_class = matches!(class, "service.k8s.aws/nlb" | "eks.amazonaws.com/nlb");
        if !class.is_empty() && !has_aws_class {
            return Self::Doubtful("a Gateway cannot choose the loadBalancerClass of Istio's Service");
        }

        // The AWS Load Balancer Controller creates an internal load balancer unless the Service asks for a public one.
        let mut annotations = service.annotations().clone();
        let aws = |name: &str| service.annotation(&format!("{AWS_PREFIX}{name}"));
        if (has_aws_class || matches!(aws("type"), Some("external" | "nlb-ip")))
            && aws("scheme") != Some("internet-facing")
        {
            annotations.insert(format!("{AWS_PREFIX}scheme"), "internal".to_owned());
            annotations.entry(format!("{AWS_PREFIX}type")).or_insert_with(|| "external".to_owned());
        }

        let mut networks = service.spec.load_balancer_source_ranges.clone();
        if networks.iter().all(|network| network.ends_with("/0")) {
            networks.clear();
        } else {
            annotations.insert(SOURCE_RANGES.to_owned(), networks.join(","));
        }

        let is_restricted =
            |annotations: &Labels| annotations.iter().any(|(key, value)| restricts_load_balancer(key, value));
        if !is_restricted(&annotations) {
            return Self::Public;
        }
        annotations.retain(|key, value| is_copied(key, value));
        if !is_restricted(&annotations) || annotations.len() > ANNOTATIONS_MAX {
            return Self::Doubtful("the annotations that restrict Istio's Service do not fit into spec.infrastructure");
        }
        Self::Restricted { annotations, networks }
    }

    /// The annotations for `spec.infrastructure`.
    pub(super) fn annotations(&self) -> Labels {
        let kind = match self {
            Self::Public => return Labels::new(),
            Self::Restricted { annotations, .. } => return annotations.clone(),
            Self::Nodes => "NodePort",
            Self::Cluster | Self::Doubtful(_) => "ClusterIP",
        };
        Labels::from([(SERVICE_TYPE.to_owned(), kind.to_owned())])
    }
}

fn is_copied(key: &str, value: &str) -> bool {
    let is_for_load_balancer = key.contains("load-balancer") || key.contains("loadbalancer");
    let lists_clients = key.contains("allowed") || key.contains("ranges");
    let is_shareable = lists_clients || !NOT_COPIED.iter().any(|part| key.contains(part));
    (is_for_load_balancer || restricts_load_balancer(key, value)) && is_shareable
}
