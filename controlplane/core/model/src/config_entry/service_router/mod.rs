//! `service-router`: routes HTTP requests for a service by path, header, query parameter, method and more. The first
//! route that matches applies.

mod cors;
mod criteria;
mod destination;
mod reply;

use serde::{Deserialize, Serialize};

use super::Entry;
use super::shared::validate_name;
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{ENTRY_ADDITIONS, GATEWAY_FIELDS, ROUTE_POLICIES};

pub use cors::RouteCors;
pub use criteria::{RouteCookie, RouteGrpc, RouteHeader, RouteHttpMatch, RouteMatch, RouteQueryParam, RouteRange};
pub use destination::{
    RouteAbort, RouteBackOff, RouteDelay, RouteDestination, RouteFault, RouteMirror, RouteRegexRewrite,
};
pub use reply::{RouteRedirect, RouteRespond};

/// The `service-router` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRouter {
    /// The name of the service.
    pub name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A route of a `service-router`: sends matching requests to a destination, redirects them or answers them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Route {
    /// The name of the route in access logs and in `weft explain`. Consul's routes have no name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(rename = "Match", skip_serializing_if = "Option::is_none")]
    pub criteria: Option<RouteMatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<RouteDestination>,
    /// Redirects matching requests. Consul has no redirects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<RouteRedirect>,
    /// Answers matching requests. Consul has no such answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub respond: Option<RouteRespond>,
    #[serde(rename = "CORS", skip_serializing_if = "Option::is_none")]
    pub cors: Option<RouteCors>,
}

impl Entry for ServiceRouter {
    fn normalize(&mut self) {
        for route in &mut self.routes {
            let http = route.criteria.as_mut().and_then(|criteria| criteria.http.as_mut());
            let methods = http.into_iter().flat_map(|http| &mut http.methods);
            let retried = route.destination.iter_mut().flat_map(|destination| &mut destination.retry_methods);
            let allowed = route.cors.iter_mut().flat_map(|cors| &mut cors.allow_methods);
            for method in methods.chain(retried).chain(allowed) {
                method.make_ascii_uppercase();
            }
        }
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        for (position, route) in self.routes.iter().enumerate() {
            route.validate(&format!("Route[{position}]"), faults);
        }
    }

    fn destinations(&self) -> Vec<&str> {
        let destinations = self.routes.iter().filter_map(|route| route.destination.as_ref());
        destinations
            .flat_map(|destination| {
                let mirrors = destination.mirror.iter().map(|mirror| mirror.service.as_str());
                std::iter::once(destination.service.as_str()).chain(mirrors)
            })
            .collect()
    }

    fn level(&self) -> u32 {
        let mut redirects = self.routes.iter().flat_map(|route| &route.redirect);
        if redirects.any(|redirect| redirect.regex_rewrite.is_some()) {
            return ROUTE_POLICIES;
        }

        let is_new = |route: &Route| {
            route.cors.is_some() || route.redirect.as_ref().is_some_and(|redirect| !redirect.headers.is_empty())
        };
        match (self.routes.iter().any(is_new), self.has_additions()) {
            (true, _) => GATEWAY_FIELDS,
            (false, true) => ENTRY_ADDITIONS,
            (false, false) => 0,
        }
    }

    fn has_consul_forms(&self) -> bool {
        let mut destinations = self.routes.iter().flat_map(|route| &route.destination);
        destinations.any(|to| to.request_timeout.is_off() || to.idle_timeout.is_off())
    }

    fn has_additions(&self) -> bool {
        self.routes.iter().any(|route| {
            let http = route.criteria.as_ref().and_then(|criteria| criteria.http.as_ref());
            !route.name.is_empty()
                || route.redirect.is_some()
                || route.respond.is_some()
                || http.is_some_and(RouteHttpMatch::has_additions)
                || route.destination.as_ref().is_some_and(RouteDestination::has_additions)
        })
    }
}

impl Route {
    fn validate(&self, place: &str, faults: &mut Faults) {
        let http = self.criteria.as_ref().and_then(|criteria| criteria.http.as_ref());
        if let Some(http) = http {
            http.validate(place, faults);
        }

        let actions = [self.destination.is_some(), self.redirect.is_some(), self.respond.is_some()];
        if actions.into_iter().filter(|is_set| *is_set).count() > 1 {
            faults.add(place, "should only contain one of Destination, Redirect, or Respond");
        }

        let has_prefix = http.is_some_and(RouteHttpMatch::has_prefix);
        if let Some(destination) = &self.destination {
            destination.validate(place, has_prefix, faults);
        }
        if let Some(redirect) = &self.redirect {
            redirect.validate(&format!("{place}.Redirect"), has_prefix, faults);
        }
        if let Some(cors) = &self.cors {
            let changes = self.destination.as_ref().and_then(|to| to.request_headers.as_ref());
            cors.validate(&format!("{place}.CORS"), changes, faults);
        }
        if let Some(respond) = &self.respond {
            respond.validate(&format!("{place}.Respond"), faults);
        }
    }
}
