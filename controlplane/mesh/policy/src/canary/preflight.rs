//! The checks before the first step of a canary.

use std::time::Duration;

use weft_mesh::{endpoints, report_interval};
use weft_model::config_entry::canary::{Phase, Step, Version};
use weft_model::config_entry::{Canary, Kind, Protocol, ServiceResolver, ServiceSplitter};
use weft_model::discovery_chain::{Target, protocol};
use weft_model::feature::DERIVED_CANARIES;
use weft_model::{Datacenter, GoDuration, ServiceName};
use weft_state::StateView;

use super::{NEW, OLD, Situation, Transition};
use crate::prove;

/// The old and the new version of a canary.
#[must_use]
pub fn versions(view: &StateView<'_>, canary: &Canary) -> [Version; 2] {
    if let Some(routing) = canary.progress.as_ref().and_then(|progress| progress.routing.as_ref()) {
        return [routing.old.clone(), routing.new.clone()];
    }
    let own = ServiceName::from(canary.name.as_str());
    let resolver = view.document::<ServiceResolver>(&canary.name);
    [&canary.from, &canary.to].map(|name| {
        if resolver.is_some_and(|resolver| resolver.subsets.contains_key(name)) {
            Version { service: own.clone(), subset: Some(name.clone()) }
        } else {
            Version { service: ServiceName::new(own.namespace(), name), subset: None }
        }
    })
}

/// Returns what the checks have found, as the reason of the first step.
pub(super) fn check(situation: &Situation<'_>) -> Result<String, String> {
    let Situation { view, canary, observed, default, now } = *situation;
    let name = &canary.name;
    let [old, new] = versions(view, canary);
    observed.gap.clone().map_or(Ok(()), Err)?;
    for (position, version) in [&old, &new].into_iter().enumerate() {
        if observed.healthy.values().all(|counts| counts[position] == 0) {
            return Err(if version.subset.is_some() || view.is_in_mesh(&version.service) {
                format!("{version} has no healthy instance")
            } else {
                format!("{version} is neither a subset in the service-resolver of {name}, nor a service with a sidecar")
            });
        }
    }
    observed.check_instances(OLD, &old)?;
    observed.check_instances(NEW, &new)?;
    check_deadline(view, canary)?;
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

/// The number of instances of a version that can serve calls in this datacenter.
#[must_use]
pub fn healthy_instances(view: &StateView<'_>, local: &Datacenter, Version { service, subset }: Version) -> usize {
    let target = Target { service, subset: subset.unwrap_or_default(), datacenter: local.clone(), ..Target::default() };
    let proxies = endpoints::count(view, local, &target);
    endpoints::terminated(view, &target).filter(|_| proxies.healthy > 0).unwrap_or(proxies).healthy
}

/// With the rare reports of a large mesh, a short deadline would roll back each version.
fn check_deadline(view: &StateView<'_>, canary: &Canary) -> Result<(), String> {
    let every = report_interval::of_mesh(view).map(Duration::from_millis);
    let needed =
        every.filter(|every| *every > report_interval::USUAL_INTERVAL).map(|every| canary.interval() + 2 * every);
    match needed.filter(|needed| canary.deadline() < *needed) {
        Some(needed) => Err(format!(
            "Deadline must be at least {}, because of the report_interval_ms of the mesh",
            GoDuration(needed)
        )),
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
        let is_split = name != canary.name && view.entry_in_effect(Kind::ServiceSplitter, name).is_some();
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
    let written = router.into_iter().chain([Kind::ServiceSplitter]).filter(|_| view.state().level() < DERIVED_CANARIES);
    for entry in written.filter_map(|kind| view.config_entry(kind, name)) {
        if entry.value.meta().get("external-source").is_some_and(|source| source == "kubernetes") {
            let kind = entry.value.kind().as_str();
            return Err(format!(
                "the {kind} of {name} comes from a resource of Kubernetes, which would undo each step: delete that resource"
            ));
        }
    }
    let base = canary.base(view.state().written_routes(name));
    if let Some(splitter) = view.document::<ServiceSplitter>(name).map(|_| &base) {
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
    let current = Version::of(name, &base.splits[0]);
    if current.includes(old) || old.includes(&current) || !view.is_in_mesh(&current.service) {
        Ok(())
    } else {
        Err(format!("the calls for {name} go to {current}, not to {old}"))
    }
}
