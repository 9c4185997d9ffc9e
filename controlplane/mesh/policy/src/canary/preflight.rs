//! The checks before the first step of a canary.

use std::time::Duration;

use weft_mesh::{endpoints, report_interval};
use weft_model::config_entry::canary::{Phase, Step, Version};
use weft_model::config_entry::{Canary, Kind, Protocol, ServiceResolver, ServiceSplitter};
use weft_model::discovery_chain::{Target, protocol};
use weft_model::feature::DERIVED_CANARIES;
use weft_model::{Datacenter, GoDuration, ServiceName};
use weft_state::StateView;

use super::{CanaryError, NEW, OLD, Situation, Transition};
use crate::prove;

/// The old and the new version of a canary.
#[must_use]
pub fn versions(view: &StateView<'_>, canary: &Canary) -> [Version; 2] {
    if let Some(routing) = canary.progress.as_ref().and_then(|progress| progress.routing.as_ref()) {
        return [routing.old.clone(), routing.new.clone()];
    }
    let service = ServiceName::from(canary.name.as_str());
    let resolver = view.document::<ServiceResolver>(&canary.name);
    [&canary.from, &canary.to].map(|name| {
        if resolver.is_some_and(|resolver| resolver.subsets.contains_key(name)) {
            Version { service: service.clone(), subset: Some(name.clone()) }
        } else {
            Version { service: ServiceName::new(service.namespace(), name), subset: None }
        }
    })
}

/// Checks that a canary can start. Returns a summary of the checks, which becomes the reason of the first step.
pub(super) fn check(situation: &Situation<'_>) -> Result<String, CanaryError> {
    let Situation { view, canary, observed, default, now } = *situation;
    let name = &canary.name;
    let [old, new] = versions(view, canary);
    if let Some(gap) = &observed.gap {
        return Err(CanaryError::IncompleteObservation(gap.clone()));
    }

    // Both versions must run, and in the same datacenters.
    for (position, version) in [&old, &new].into_iter().enumerate() {
        if observed.healthy.values().all(|counts| counts[position] == 0) {
            return Err(if version.subset.is_some() || view.is_in_mesh(&version.service) {
                CanaryError::NoInstance(version.clone())
            } else {
                CanaryError::UnknownVersion { name: name.clone(), version: version.clone() }
            });
        }
    }
    observed.check_instances(OLD, &old)?;
    observed.check_instances(NEW, &new)?;

    check_deadline(view, canary)?;
    let protocol = protocol(view, name);
    if !Protocol::parse(&protocol).is_http() {
        return Err(CanaryError::NotHttp { name: name.clone(), protocol });
    }
    check_versions(view, canary, &old, &new)?;
    check_routes(view, canary, &old, &new)?;

    // Try the last step on a copy of the state. There, the new version must admit the callers of the old one.
    let last = Transition { step: Some(Step::ALL), ..situation.to(Phase::Running, String::new()) };
    let candidate = view.state().with(&situation.operations(&last)?, now);
    let candidate = candidate.map_err(|errors| {
        CanaryError::LastStepRefused(errors.into_iter().next().map(|error| error.what).unwrap_or_default())
    })?;
    if old.service != new.service {
        prove::same_callers([view, &StateView::untracked(&candidate)], default, name, [&old.service, &new.service])?;
    }
    Ok(format!("{new} has healthy instances, and admits the same callers as {old}"))
}

/// The number of instances of a version that can serve calls in this datacenter.
#[must_use]
pub fn healthy_instances(view: &StateView<'_>, local: &Datacenter, Version { service, subset }: Version) -> usize {
    let target = Target { service, subset: subset.unwrap_or_default(), datacenter: local.clone(), ..Target::default() };
    let proxies = endpoints::count(view, local, &target);
    match endpoints::terminated(view, &target) {
        Some(behind_gateway) if proxies.healthy > 0 => behind_gateway.healthy,
        _ => proxies.healthy,
    }
}

/// With the rare reports of a large mesh, a short deadline would roll back each version.
fn check_deadline(view: &StateView<'_>, canary: &Canary) -> Result<(), CanaryError> {
    let Some(every) = report_interval::of_mesh(view).map(Duration::from_millis) else { return Ok(()) };
    if every <= report_interval::USUAL_INTERVAL {
        return Ok(());
    }

    let needed = canary.interval() + 2 * every;
    if canary.deadline() < needed {
        return Err(CanaryError::ShortDeadline(GoDuration(needed)));
    }
    Ok(())
}

/// Checks that the statistics of each version are its own.
fn check_versions(view: &StateView<'_>, canary: &Canary, old: &Version, new: &Version) -> Result<(), CanaryError> {
    if old.includes(new) || new.includes(old) {
        return Err(CanaryError::OverlappingVersions { old: old.clone(), new: new.clone() });
    }

    for version in [old, new] {
        let name = version.service.as_str();
        let is_split = name != canary.name && view.entry_in_effect(Kind::ServiceSplitter, name).is_some();
        if is_split
            || view
                .document::<ServiceResolver>(name)
                .is_some_and(|resolver| resolver.redirect.is_some() || resolver.has_backends())
        {
            return Err(CanaryError::ReroutedVersion(version.clone()));
        }
    }

    if !canary.header.is_empty() && new.service == *canary.name && new.subset.is_none() {
        return Err(CanaryError::HeaderRouteToSplitter(new.clone()));
    }
    Ok(())
}

/// Checks that the old version gets the calls now, and that no controller would undo the steps.
fn check_routes(view: &StateView<'_>, canary: &Canary, old: &Version, new: &Version) -> Result<(), CanaryError> {
    let name = &canary.name;

    // Below this feature level, a canary overwrites the stored entries, which the Kubernetes controller would restore.
    if view.state().level() < DERIVED_CANARIES {
        let router = (canary.mirror.is_some() || !canary.header.is_empty()).then_some(Kind::ServiceRouter);
        for kind in router.into_iter().chain([Kind::ServiceSplitter]) {
            let Some(entry) = view.config_entry(kind, name) else { continue };
            if entry.value.meta().get("external-source").is_some_and(|source| source == "kubernetes") {
                return Err(CanaryError::ManagedByKubernetes { kind, name: name.clone() });
            }
        }
    }

    // The splits from which the canary starts: those of the stored entries, with earlier promotions applied.
    let base = canary.base(view.state().written_routes(name));
    if view.document::<ServiceSplitter>(name).is_some() {
        if !old.splits(&base).any(|(_, split)| split.weight > 0.0) {
            return Err(CanaryError::NoSplitForOld { name: name.clone(), old: old.clone() });
        }
        if [old, new].iter().any(|version| version.splits(&base).count() > 1) {
            return Err(CanaryError::RepeatedSplit { name: name.clone() });
        }
        return Ok(());
    }

    // Without a splitter, one version gets all calls.
    let current = Version::of(name, &base.splits[0]);
    if current.includes(old) || old.includes(&current) || !view.is_in_mesh(&current.service) {
        Ok(())
    } else {
        Err(CanaryError::OldIsNotCurrent { name: name.clone(), current, old: old.clone() })
    }
}
