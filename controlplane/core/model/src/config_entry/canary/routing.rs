//! The splitter and the router of a service in each step of its canary. Apply uses these functions,
//! so another result needs a feature level.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::progress::WHOLE;
use super::{Canary, Phase, Step};
use crate::ServiceName;
use crate::config_entry::{Route, RouteMirror, ServiceRouter, ServiceSplitter, Split, Sticky};

/// The name of the routes that a canary adds.
pub const ROUTE: &str = "weft-canary";

/// A service, or one of its subsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CanaryVersion"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Version {
    /// The name of the service.
    pub service: ServiceName,
    /// The name of the subset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subset: Option<String>,
}

/// The versions of a canary that has started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Routing {
    pub old: Version,
    pub new: Version,
    /// Whether the splitter had a split for the new version before the canary.
    had_new: bool,
    /// The splitter that a canary has written last, unless it `is_derived`.
    written: (Vec<Split>, Option<Sticky>),
    /// Whether chains derive the routes from the canary. Below [`crate::feature::DERIVED_CANARIES`], it writes them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_derived: bool,
    /// Whether somebody has given the versions other weights since the promotion, which ends its effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_superseded: bool,
}

impl Version {
    /// Whether the calls to `target` are calls to this version.
    #[must_use]
    pub fn includes(&self, target: &Self) -> bool {
        self.service == target.service && (self.subset.is_none() || self.subset == target.subset)
    }

    /// The splits of a splitter that lead to this version, with their positions.
    pub fn splits<'a>(&'a self, splitter: &'a ServiceSplitter) -> impl Iterator<Item = (usize, &'a Split)> {
        splitter.splits.iter().enumerate().filter(|(_, split)| *self == Self::of(&splitter.name, split))
    }

    /// The version to which a split of the service `own` leads.
    #[must_use]
    pub fn of(own: &str, split: &Split) -> Self {
        let service = if split.service.is_empty() { own } else { &split.service }.into();
        Self { service, subset: Some(split.service_subset.clone()).filter(|subset| !subset.is_empty()) }
    }

    /// The weight that a splitter gives this version, in hundredths of a percent.
    #[must_use]
    pub fn weight(&self, splitter: &ServiceSplitter) -> u32 {
        self.splits(splitter).map(|(_, split)| split.hundredths()).sum()
    }

    /// The fields `Service` and `ServiceSubset` in an entry of the service `own`.
    pub(super) fn fields(&self, own: &str) -> (String, String) {
        let service = if self.service == *own { String::new() } else { self.service.to_string() };
        (service, self.subset.clone().unwrap_or_default())
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.subset.as_deref().unwrap_or(self.service.as_str()))
    }
}

impl Routing {
    #[must_use]
    pub fn new([old, new]: [Version; 2], splitter: Option<&ServiceSplitter>, is_derived: bool) -> Self {
        let had_new = splitter.is_some_and(|splitter| new.splits(splitter).next().is_some());
        Self { old, new, had_new, written: Default::default(), is_derived, is_superseded: false }
    }

    /// Whether a splitter is the one that the canary has written last, apart from `Meta`.
    #[must_use]
    pub fn has_written(&self, splitter: &ServiceSplitter) -> bool {
        splitter.splits == self.written.0 && splitter.sticky == self.written.1
    }

    /// Divides the combined weight of the old and the new version in the splitter `current` as a step demands, and
    /// remembers the result. All other splits and fields stay. `None` if neither version gets any calls.
    pub fn split(
        &mut self,
        name: &str,
        current: Option<&ServiceSplitter>,
        phase: Phase,
        step: Option<Step>,
    ) -> Option<ServiceSplitter> {
        let split_for = |template: &Split, version: &Version, weight| {
            let (service, service_subset) = version.fields(name);
            Split { weight, service, service_subset, ..template.clone() }
        };
        let mut splitter = current.cloned().unwrap_or_else(|| {
            let splits = vec![split_for(&Split::default(), &self.old, 100.0)];
            ServiceSplitter { name: name.to_owned(), splits, ..ServiceSplitter::default() }
        });

        // A version without a split gets an empty one, modelled on that of the other version.
        for (missing, other) in [(&self.new, &self.old), (&self.old, &self.new)] {
            if missing.splits(&splitter).next().is_none() {
                let (position, template) = other.splits(&splitter).next()?;
                let added = split_for(template, missing, 0.0);
                splitter.splits.insert(position + 1, added);
            }
        }

        let old: Vec<usize> = self.old.splits(&splitter).map(|(position, _)| position).collect();
        let new: Vec<usize> = self.new.splits(&splitter).map(|(position, _)| position).collect();
        let total: u32 = old.iter().chain(&new).map(|at| splitter.splits[*at].hundredths()).sum();
        if total == 0 {
            return None;
        }

        // The first split of each version gets the version's whole weight.
        let moved = (total * phase.weight(step)).div_ceil(WHOLE);
        for position in old.iter().chain(&new) {
            splitter.splits[*position].weight = 0.0;
        }
        splitter.splits[old[0]].weight = f64::from(total - moved) / 100.0;
        splitter.splits[new[0]].weight = f64::from(moved) / 100.0;

        // A split without a weight would keep its subset from being deleted.
        if phase == Phase::Promoted {
            splitter.splits.remove(old[0]);
        } else if phase == Phase::RolledBack && !self.had_new {
            splitter.splits.remove(new[0]);
        }

        self.written = (splitter.splits.clone(), splitter.sticky.clone());
        Some(splitter)
    }

    /// The router `current` with the canary's routes for a step: before each route that leads to the splitter, a copy that
    /// mirrors its requests, or takes those with the header. `None`: the service needs no router.
    #[must_use]
    pub fn route(&self, canary: &Canary, current: Option<&ServiceRouter>, step: Option<Step>) -> Option<ServiceRouter> {
        let mut routes = Vec::new();
        if let Some(router) = current {
            for route in router.routes.iter().filter(|route| route.name != ROUTE) {
                routes.extend(self.canary_route(canary, route, step));
                routes.push(route.clone());
            }
        }
        // The implicit last route also leads to the splitter.
        routes.extend(self.canary_route(canary, &Route::default(), step));

        let meta = current.map(|router| router.meta.clone()).unwrap_or_default();
        let router = ServiceRouter { name: canary.name.clone(), routes, meta };
        let is_needed = !router.routes.is_empty() || !router.meta.is_empty() || current == Some(&router);
        is_needed.then_some(router)
    }

    /// A copy of a route that mirrors its requests to the new version, or sends it those with the canary's header.
    /// `None` if the step needs no route, or the original does not lead to the service's splitter.
    fn canary_route(&self, canary: &Canary, original: &Route, step: Option<Step>) -> Option<Route> {
        let step = step?;
        let mut route = Route { name: ROUTE.to_owned(), ..original.clone() };
        let to = route.destination.get_or_insert_default();
        let leads_to_splitter = (to.service.is_empty() || to.service == canary.name) && to.service_subset.is_empty();
        if !leads_to_splitter || route.redirect.is_some() || route.respond.is_some() {
            return None;
        }

        let (service, service_subset) = self.new.fields("");
        match step {
            Step::Mirror => to.mirror.push(RouteMirror { service, service_subset, percent: canary.mirror }),
            Step::Header => {
                to.service = service;
                to.service_subset = service_subset;
                let criteria = route.criteria.get_or_insert_default();
                criteria.http.get_or_insert_default().header.extend(canary.header.clone());
            }
            Step::Weight(_) => return None,
        }
        Some(route)
    }
}
