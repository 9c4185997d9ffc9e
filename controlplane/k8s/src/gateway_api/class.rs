//! The GatewayClasses of weft: their proxy, their status, and the finalizer that keeps them while Gateways use them.

use std::sync::Arc;

use serde_json::json;

use crate::config::conditions::{Conditions, Fault};
use crate::config::{Update, WriteResults};
use crate::kubernetes::api::GatewayClass;
use crate::kubernetes::resource::GATEWAY_CLASS;
use crate::names::GATEWAY_CONTROLLER;
use crate::pod::Program;
use crate::pod::annotations::Annotations;
use crate::settings::Settings;

pub(crate) const FINALIZER: &str = "gateway-exists-finalizer.gateway.networking.k8s.io";

/// The features by which the conformance suite chooses its tests. The Gateway API demands this order.
const FEATURES: &str = "BackendTLSPolicy BackendTLSPolicySANValidation GRPCRoute GRPCRouteNamedRouteRule Gateway \
    GatewayAddressEmpty GatewayFrontendClientCertificateValidation GatewayHTTPListenerIsolation \
    GatewayHTTPSListenerDetectMisdirectedRequests GatewayInfrastructure GatewayPort8080 HTTPRoute \
    HTTPRoute303RedirectStatusCode HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode \
    HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket HTTPRouteBackendRequestHeaderModification \
    HTTPRouteBackendTimeout HTTPRouteCORS HTTPRouteDestinationPortMatching HTTPRouteHostRewrite \
    HTTPRouteMethodMatching HTTPRouteNamedRouteRule HTTPRouteParentRefPort HTTPRoutePathRedirect HTTPRoutePathRewrite \
    HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestMirror HTTPRouteRequestMultipleMirrors \
    HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout HTTPRouteResponseHeaderModification \
    HTTPRouteSchemeRedirect ReferenceGrant TCPRoute TLSRoute TLSRouteModeMixed TLSRouteModeTerminate";

pub(super) fn is_own(class: &GatewayClass) -> bool {
    class.spec.controller_name == GATEWAY_CONTROLLER
}

/// The proxy that runs the Gateways of a class.
pub(super) fn program(class: &GatewayClass, settings: &Settings) -> Result<Program, Fault> {
    chosen(class, Program::for_gateways(settings))
}

fn chosen(class: &GatewayClass, default: Program) -> Result<Program, Fault> {
    let fault = |why| Fault::new("InvalidParameters", format!("the GatewayClass {}: {why}", class.name()));
    Program::of_gateway(Annotations(class.annotations()), default).map_err(fault)
}

/// Why a class is not accepted.
pub(super) fn refusal(class: &GatewayClass) -> Option<Fault> {
    if class.spec.parameters_ref.is_some() {
        let name = class.name();
        let why = format!(
            "the GatewayClass {name} has a parametersRef: remove it, and use the values of connectInject.apiGateway"
        );
        return Some(Fault::new("InvalidParameters", why));
    }
    chosen(class, Program::Envoy).err()
}

pub(super) fn update(object: &GatewayClass, is_used: bool, results: &WriteResults<'_>) -> Update {
    let stored = object.stored_status();
    let conditions = Conditions::new(object, &stored.conditions, results.now);
    let refusal = refusal(object);
    let features = FEATURES.split(' ').map(|name| json!({"name": name}));
    let status = json!({
        "conditions": [conditions.unless("Accepted", refusal.as_ref())],
        "supportedFeatures": features.collect::<Vec<_>>(),
    });

    let mut finalizers = object.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| is_used || name != FINALIZER);
    if is_used && !object.is_being_deleted() && finalizers.iter().all(|name| name != FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
    }

    let object = Arc::new(object.without_spec());
    let faults = refusal.into_iter().collect();
    Update { resource: GATEWAY_CLASS, object, status, finalizers: Some(finalizers), faults }
}
