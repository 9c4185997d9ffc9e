//! Summarizes the instances of a service.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::ServiceKind;
use weft_model::health::CheckStatus;
use weft_model::{CheckId, NodeName};
use weft_state::Instance;

use crate::wire::ui::Summary;

/// The metadata key that names the external system which registered a service instance.
pub(super) const EXTERNAL_SOURCE: &str = "external-source";

/// Summarizes the instances of one service. A node check counts once, even if the node has several instances.
pub(super) fn summary(name: &str, datacenter: &str, instances: &[Instance]) -> Summary {
    let mut row = Summary { name: name.to_owned(), datacenter: datacenter.to_owned(), ..Summary::default() };
    let mut tags = BTreeSet::new();
    let mut nodes = BTreeSet::new();
    let mut sources = BTreeSet::new();
    let mut proxied = BTreeSet::new();
    let mut checks = BTreeMap::<(&NodeName, &CheckId), CheckStatus>::new();

    for instance in instances {
        let service = &*instance.service.value;
        row.kind = service.kind.as_str();
        row.instance_count += 1;
        row.connect_native |= service.native;
        tags.extend(service.tags.iter().cloned());
        nodes.insert(instance.node.value.name.to_string());
        sources.extend(service.meta.get(EXTERNAL_SOURCE).filter(|source| !source.is_empty()).cloned());
        if service.kind == ServiceKind::ConnectProxy
            && let Some(proxy) = &service.proxy
        {
            row.transparent_proxy |= proxy.is_transparent();
            proxied.insert(proxy.destination_service_name.to_string());
        }
        checks.extend(instance.checks.iter().map(|check| ((&check.value.node, &check.value.id), check.value.status)));
    }

    let of = |wanted: CheckStatus| checks.values().filter(|status| **status == wanted).count();
    row.checks_passing = of(CheckStatus::Passing);
    row.checks_warning = of(CheckStatus::Warning);
    row.checks_critical = of(CheckStatus::Critical);
    row.tags = filled(tags);
    row.nodes = filled(nodes);
    row.external_sources = filled(sources);
    row.proxy_for = filled(proxied);
    row
}

/// Like [`summary`], but includes the checks of the service's proxies. The service counts as transparent if all its
/// proxies are.
pub(super) fn summary_with(name: &str, datacenter: &str, instances: &[Instance], proxies: &[Instance]) -> Summary {
    let both: Vec<_> = instances.iter().chain(proxies).cloned().collect();
    let checks = summary(name, datacenter, &both);
    let is_transparent =
        |proxy: &Instance| proxy.service.value.proxy.as_ref().is_some_and(|proxy| proxy.is_transparent());
    Summary {
        checks_passing: checks.checks_passing,
        checks_warning: checks.checks_warning,
        checks_critical: checks.checks_critical,
        transparent_proxy: !proxies.is_empty() && proxies.iter().all(is_transparent),
        ..summary(name, datacenter, instances)
    }
}

/// Consul returns null instead of an empty list.
fn filled(texts: BTreeSet<String>) -> Option<Vec<String>> {
    (!texts.is_empty()).then(|| texts.into_iter().collect())
}
