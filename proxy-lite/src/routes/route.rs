//! A route: the requests that it matches, and what happens to them.

use std::sync::Arc;

use weft_proto::envoy::filter::http::body_size_limit::BodySizeLimit;
use weft_proto::envoy::filter::http::jwt_authn::PerRouteConfig;
use weft_proto::envoy::filter::http::jwt_authn::per_route_config::RequirementSpecifier;
use weft_proto::envoy::route::route::Action as WireAction;
use weft_proto::envoy::route::{Route as Wire, RouteConfiguration, VirtualHost};
use weft_proto::google::protobuf::StringValue;
use weft_proto::{Any, BODY_LIMIT, CLIENT_LIMITS, ROUTE_AUTHORIZER};

use super::criteria::{Criteria, prefix_length};
use super::fault::InjectedFaults;
use super::forward::{ClusterNames, Forward};
use super::header_changes::{HeaderChanges, Levels};
use super::redirect::{DirectResponse, Redirect};
use crate::decode::refuse::only;
use crate::decode::{Fault, unpack};
use crate::filter::{AuthorizationService, ClientAddresses, RBAC, Rules, Verdict};
use crate::matcher::RequestAttributes;

/// The name of Envoy's fault filter.
const FAULT: &str = "envoy.filters.http.fault";
/// The name of Envoy's filter for JWTs.
const JWT: &str = "envoy.filters.http.jwt_authn";
/// The key of the metadata with which a route translates gRPC-Web.
const GRPC_WEB: &str = "envoy.filters.http.grpc_web";

/// The default maximum length of the body of a direct response in bytes, as in Envoy.
const BODY_MAX: u32 = 4096;

#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) name: String,
    pub(crate) criteria: Criteria,
    pub(crate) action: Action,
    /// The header changes of the route, its virtual host and its table.
    pub(crate) request_changes: Levels,
    pub(crate) response_changes: Levels,
    /// The faults for the requests of the route. They have no effect if the listener has no fault filter.
    pub(crate) faults: Option<InjectedFaults>,
    /// The key in `requirement_map` of the listener's JWT filter; `None`: the route has no requirement of its own.
    pub(crate) jwt_requirement: Option<Box<str>>,
    /// The RBAC rules of a gateway's route, with their decision about a client without an identity.
    rules: Option<Box<(Rules, Verdict)>>,
    /// The maximum size of a request body in bytes.
    pub(crate) body_limit: Option<u64>,
    /// The authorization service of a gateway's route, with the index of its cluster.
    pub(crate) authorizer: Option<(Arc<AuthorizationService>, usize)>,
    /// The key of the listener's rate limit for each client.
    pub(crate) client_limit: Option<Box<str>>,
    pub(crate) translates_grpc_web: bool,
    /// The route only names a cluster and timeouts, as most routes do.
    pub(crate) is_plain: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Forward(Forward),
    Redirect(Redirect),
    Respond(DirectResponse),
}

/// The settings that all routes of a virtual host have in common.
pub(super) struct Shared {
    /// The header changes of the virtual host and of the table, for requests and for responses.
    request_changes: Levels,
    response_changes: Levels,
    /// Whether the changes of the route come after these, so that they win.
    route_wins: bool,
    body_max: usize,
}

impl Shared {
    /// Reads what all routes of a virtual host inherit: its header changes and those of the route configuration, in the
    /// order in which they apply, and the size limit for direct responses.
    pub(super) fn read(table: &RouteConfiguration, host: &VirtualHost) -> Result<Self, Fault> {
        // Later changes win. By default, those of the table come after those of the virtual host.
        let route_wins = table.most_specific_header_mutations_wins;
        let levels = |host, table| {
            let mut levels: Levels = [host, table].into_iter().flatten().collect();
            if route_wins {
                levels.reverse();
            }
            levels
        };

        let read = HeaderChanges::read;
        Ok(Self {
            request_changes: levels(
                read(&host.request_headers_to_add, &host.request_headers_to_remove)?,
                read(&table.request_headers_to_add, &table.request_headers_to_remove)?,
            ),
            response_changes: levels(
                read(&host.response_headers_to_add, &host.response_headers_to_remove)?,
                read(&table.response_headers_to_add, &table.response_headers_to_remove)?,
            ),
            route_wins,
            body_max: table.max_direct_response_body_size_bytes.map_or(BODY_MAX, |max| max.value) as usize,
        })
    }

    /// Adds the header changes of a route to those of its virtual host and its table.
    fn with(&self, route: Option<Arc<HeaderChanges>>, others: &Levels) -> Levels {
        let mut levels = others.clone();
        if let Some(route) = route {
            levels.insert(if self.route_wins { levels.len() } else { 0 }, route);
        }
        levels
    }
}

impl Route {
    /// Converts Envoy's `Route` message. The route inherits the header changes in `shared` from its virtual host and
    /// table, and registers its clusters in `names`.
    pub(super) fn read(wire: &Wire, shared: &Shared, names: &mut ClusterNames) -> Result<Self, Fault> {
        only!(
            wire,
            reads [
                name, r#match, action, typed_per_filter_config, request_headers_to_add, request_headers_to_remove,
                response_headers_to_add, response_headers_to_remove, metadata
            ],
            ignores [decorator, tracing, stat_prefix]
        );

        let matching = wire.r#match.as_ref().ok_or("the route has no match")?;
        let prefix = prefix_length(matching);
        let action = match &wire.action {
            Some(WireAction::Route(action)) => Action::Forward(Forward::read(action, prefix, names)?),
            Some(WireAction::Redirect(redirect)) => Action::Redirect(Redirect::read(redirect, prefix)?),
            Some(WireAction::DirectResponse(response)) => {
                Action::Respond(DirectResponse::read(response, shared.body_max)?)
            }
            Some(_) | None => {
                return Err("expected the action route, redirect or direct_response".to_owned());
            }
        };

        let request_changes = HeaderChanges::read(&wire.request_headers_to_add, &wire.request_headers_to_remove)?;
        let response_changes = HeaderChanges::read(&wire.response_headers_to_add, &wire.response_headers_to_remove)?;

        let filters = &wire.typed_per_filter_config;
        let known = [BODY_LIMIT, CLIENT_LIMITS, FAULT, JWT, RBAC, ROUTE_AUTHORIZER];
        if let Some(filter) = filters.keys().find(|filter| !known.contains(&filter.as_str())) {
            return Err(format!("typed_per_filter_config of {filter} is not supported for a route"));
        }

        let mut route = Self {
            name: wire.name.clone(),
            criteria: Criteria::read(matching)?,
            action,
            request_changes: shared.with(request_changes, &shared.request_changes),
            response_changes: shared.with(response_changes, &shared.response_changes),
            faults: filters.get(FAULT).map(|config| InjectedFaults::read(&unpack(config)?)).transpose()?,
            jwt_requirement: filters.get(JWT).map(jwt_requirement).transpose()?,
            rules: filters.get(RBAC).map(rules).transpose()?.map(Box::new),
            body_limit: filters.get(BODY_LIMIT).map(body_limit).transpose()?,
            authorizer: filters.get(ROUTE_AUTHORIZER).map(|config| authorizer(config, names)).transpose()?,
            client_limit: filters
                .get(CLIENT_LIMITS)
                .map(unpack::<StringValue>)
                .transpose()?
                .map(|key| key.value.into()),
            translates_grpc_web: wire
                .metadata
                .as_ref()
                .is_some_and(|metadata| metadata.filter_metadata.contains_key(GRPC_WEB)),
            is_plain: false,
        };

        // The requests of a plain route take a fast path, without state for the route.
        route.is_plain = route.request_changes.is_empty()
            && route.response_changes.is_empty()
            && route.faults.is_none()
            && route.body_limit.is_none()
            && matches!(&route.action, Action::Forward(forward) if forward.is_plain());
        Ok(route)
    }

    /// Whether the route's own RBAC rules allow a request, whose JWTs have been verified before.
    pub(crate) fn allows(
        &self,
        request: &dyn RequestAttributes,
        addresses: impl FnOnce() -> Option<ClientAddresses>,
    ) -> bool {
        match self.rules.as_deref() {
            None => true,
            Some((rules, _)) if rules.has_addresses() => rules.allows_client(addresses(), Some(request)),
            Some((rules, verdict)) => rules.allows_request(verdict, request),
        }
    }
}

fn authorizer(config: &Any, names: &mut ClusterNames) -> Result<(Arc<AuthorizationService>, usize), Fault> {
    let service = AuthorizationService::of_route(&unpack(config)?)?;
    let cluster = names.index(&service.cluster);
    Ok((Arc::new(service), cluster))
}

fn body_limit(config: &Any) -> Result<u64, Fault> {
    let BodySizeLimit { max_request_bytes, .. } = unpack::<BodySizeLimit>(config)?;
    max_request_bytes.map(|bytes| bytes.value).ok_or_else(|| format!("{BODY_LIMIT} needs max_request_bytes"))
}

fn jwt_requirement(config: &Any) -> Result<Box<str>, Fault> {
    match unpack::<PerRouteConfig>(config)?.requirement_specifier {
        Some(RequirementSpecifier::RequirementName(name)) => Ok(name.into()),
        Some(_) | None => Err(format!("{JWT} needs a requirement_name for a route")),
    }
}

fn rules(config: &Any) -> Result<(Rules, Verdict), Fault> {
    let super::FilterRules { enforced: Some(rules), shadow: None, .. } = super::rules(Some(config))? else {
        return Err(format!("{RBAC} needs rules and no shadow rules for a route"));
    };
    let verdict = rules.of("");
    Ok((rules, verdict))
}
