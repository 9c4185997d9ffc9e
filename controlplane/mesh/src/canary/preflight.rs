//! The checks before the first step of a canary.

use weft_model::ServiceName;
use weft_model::config_entry::canary::{Phase, Step, Version};
use weft_model::config_entry::{Canary, Kind, Protocol, ServiceResolver, ServiceSplitter};
use weft_model::discovery_chain::protocol;
use weft_names::namespace;
use weft_state::StateView;

use super::{Observation, Situation, Transition};
use crate::prove;

/// The old and the new version of a canary.
#[must_use]
pub fn versions(view: &StateView<'_>, canary: &Canary) -> [Version; 2] {
    if let Some(routing) = canary.progress.as_ref().and_then(|progress| progress.routing.as_ref()) {
        return [routing.old.clone(), routing.new.clone()];
    }
    let (own, resolver) = (ServiceName::from(canary.name.as_str()), view.document::<ServiceResolver>(&canary.name));
    [&canary.from, &canary.to].map(|name| match resolver.is_some_and(|resolver| resolver.subsets.contains_key(name)) {
        true => Version { service: own.clone(), subset: Some(name.clone()) },
        false => Version { service: namespace::qualify(own.namespace(), name).into(), subset: None },
    })
}

/// Returns what the checks have found, as the reason of the first step.
pub(super) fn check(situation: &Situation<'_>) -> Result<String, String> {
    let Situation { view, canary, observed, default, now } = *situation;
    let (name, [old, new]) = (&canary.name, versions(view, canary));
    observed.gap.clone().map_or(Ok(()), Err)?;
    for (position, version) in [&old, &new].into_iter().enumerate() {
        if observed.healthy.values().all(|counts| counts[position] == 0) {
            return Err(match version.subset.is_some() || view.is_in_mesh(&version.service) {
                true => format!("{version} has no healthy instance"),
                false => format!(
                    "{version} is neither a subset in the service-resolver of {name}, nor a service with a sidecar"
                ),
            });
        }
    }
    check_instances(observed, &new)?;
    let protocol = protocol(view, name);
    if !Protocol::parse(&protocol).is_http() {
        return Err(format!("{name} has the protocol {protocol}: set http, http2 or grpc in its service-defaults"));
    }
    check_versions(view, canary, [&old, &new])?;
    check_routes(view, canary, [&old, &new])?;
    let last = Transition { step: Some(Step::ALL), ..situation.to(Phase::Running, String::new()) };
    let candidate = view.state().with(&situation.operations(&last)?, now);
    let candidate =
        candidate.map_err(|errors| errors.into_iter().next().map(|error| error.what).unwrap_or_default())?;
    if old.service != new.service {
        prove::same_callers([view, &StateView::untracked(&candidate)], default, name, [&old.service, &new.service])?;
    }
    Ok(format!("{new} has healthy instances, and admits the same callers as {old}"))
}

/// The splitter applies in each datacenter, so the new version must run wherever the old one does.
pub(super) fn check_instances(observed: &Observation, new: &Version) -> Result<(), String> {
    match observed.healthy.iter().find(|(_, [old, new])| *old > 0 && *new == 0) {
        Some((datacenter, _)) => Err(format!("{new} has no healthy instance in {datacenter}")),
        None => Ok(()),
    }
}

/// Checks that the figures of each version are its own.
fn check_versions(view: &StateView<'_>, canary: &Canary, [old, new]: [&Version; 2]) -> Result<(), String> {
    if old.includes(new) || new.includes(old) {
        return Err(format!("{old} and {new} overlap: name two subsets, or two services"));
    }
    for version in [old, new] {
        let name = version.service.as_str();
        let is_split = name != canary.name && view.document::<ServiceSplitter>(name).is_some();
        if is_split
            || view.document::<ServiceResolver>(name).is_some_and(|it| it.redirect.is_some() || it.has_backends())
        {
            return Err(format!("the calls for {version} are split or redirected: name the version that gets them"));
        }
    }
    if !canary.header.is_empty() && new.service == *canary.name && new.subset.is_none() {
        return Err(format!(
            "a route for a header cannot pass the splitter of {new}: name a subset or another service as the new version"
        ));
    }
    Ok(())
}

/// Checks that the old version gets the calls now, and that no controller would undo the steps.
fn check_routes(view: &StateView<'_>, canary: &Canary, [old, new]: [&Version; 2]) -> Result<(), String> {
    let name = &canary.name;
    let router = (canary.mirror.is_some() || !canary.header.is_empty()).then_some(Kind::ServiceRouter);
    for entry in router.into_iter().chain([Kind::ServiceSplitter]).filter_map(|kind| view.config_entry(kind, name)) {
        if entry.value.meta().get("external-source").is_some_and(|source| source == "kubernetes") {
            let kind = entry.value.kind().as_str();
            return Err(format!(
                "the {kind} of {name} comes from a resource of Kubernetes, which would undo each step: delete that resource"
            ));
        }
    }
    if let Some(splitter) = view.document::<ServiceSplitter>(name) {
        return match (
            old.splits(splitter).any(|(_, split)| split.weight > 0.0),
            [old, new].iter().any(|it| it.splits(splitter).count() > 1),
        ) {
            (false, _) => Err(format!(
                "the service-splitter of {name} sends no calls to {old}: name the version that gets them as the old one"
            )),
            (_, true) => Err(format!("the service-splitter of {name} has several splits for one version")),
            (true, false) => Ok(()),
        };
    }
    let resolver = view.document::<ServiceResolver>(name).cloned().unwrap_or_default();
    let (service, subset) =
        resolver.redirect.map_or((String::new(), resolver.default_subset), |to| (to.service, to.service_subset));
    let service = ServiceName::from(if service.is_empty() { name } else { &service }.as_str());
    let current = Version { service, subset: Some(subset).filter(|subset| !subset.is_empty()) };
    match current.includes(old) || old.includes(&current) || !view.is_in_mesh(&current.service) {
        true => Ok(()),
        false => Err(format!("the calls for {name} go to {current}, not to {old}")),
    }
}
