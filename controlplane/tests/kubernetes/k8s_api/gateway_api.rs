//! The status of Gateways and routes, and the objects of a Gateway.

use weft_testkit::kubernetes::{Installation, apply, sh, until_prints};

const OBJECTS: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: routes}
spec: {controllerName: weft.internal/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: routes
  listeners:
    - {name: http, port: 80, protocol: HTTP}
    - {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: edge}, {name: of-another-controller}]
  rules: [{backendRefs: [{name: cart, namespace: routes-other, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: api}
spec:
  parentRefs: [{group: '', kind: Service, name: api}]
  rules: [{matches: [{method: {service: shop.Cart}}], backendRefs: [{name: api, port: 80}]}]";

const GRANT: &str = "
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: shop}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: routes-apps}]
  to: [{group: '', kind: Service}]";

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn the_status_follows_grants_secrets_and_deletions() {
    let weft =
        Installation::start("routes", "--set connectInject.apiGateway.managedGatewayClass.serviceType=ClusterIP").await;
    weft.add_service("api").await;
    sh("kubectl create namespace routes-other; kubectl label namespace routes-other weft.internal/inject=enabled
        kubectl -n routes-other create service clusterip cart --tcp 80")
    .await;
    weft.apply(OBJECTS).await;
    let of_route = |route: &str| weft.get(route, "{.status.parents[*].conditions[*].reason}.");
    until_prints(&of_route("grpcroute api"), "Accepted ResolvedRefs.").await;
    until_prints(&of_route("httproute shop"), "Accepted RefNotPermitted.").await;
    apply("routes-other", GRANT).await;
    until_prints(&of_route("httproute shop"), "Accepted ResolvedRefs.").await;
    until_prints(
        &weft.get("gateway edge", "{.status.conditions[*].reason} {.status.listeners[*].attachedRoutes}"),
        "Accepted Programmed 1 1",
    )
    .await;
    until_prints(&weft.get("gatewayclass routes", "{.status.conditions[*].status}"), "True").await;
    assert_eq!(sh(&weft.get("service edge", "{.spec.ports[*].port}")).await, "80 443");
    assert_eq!(
        sh(&weft.get("gateway edge", "{.status.addresses[0].value}")).await,
        sh(&weft.get("service edge", "{.spec.clusterIP}")).await
    );

    let of_listener = weft.get("gateway edge", "{.status.listeners[1].conditions[*].reason}");
    until_prints(&of_listener, "Accepted InvalidCertificateRef Invalid NoConflicts").await;
    sh(&format!(
        "cd {}; weft tls ca create; weft tls cert create --server
         kubectl -n routes-apps create secret tls site --cert dc1-server-consul-0.pem --key dc1-server-consul-0-key.pem
         kubectl -n routes-apps scale deployment edge --replicas 3
         kubectl -n routes-apps patch gateway edge --type merge -p '{{\"spec\": {{\"infrastructure\": {{\"labels\": {{\"team\": \"shop\"}}}}}}}}'",
        weft.scratch.path().display()
    ))
    .await;
    until_prints(&of_listener, "Accepted ResolvedRefs Programmed NoConflicts").await;
    until_prints(&weft.get("deployment edge", "{.spec.template.metadata.labels.team} {.spec.replicas}"), "shop 3")
        .await;

    let proxy = weft.get("deployment edge", "<{.spec.template.spec.containers[*].name}>");
    assert_eq!(sh(&proxy).await, "<weft>");
    for (value, reason) in [("envoy", "Accepted"), ("haproxy", "InvalidParameters"), ("envoy", "Accepted")] {
        sh(&format!("kubectl annotate --overwrite gatewayclass routes weft.internal/gateway-proxy={value}")).await;
        until_prints(&weft.get("gatewayclass routes", "{.status.conditions[*].reason}"), reason).await;
        until_prints(&proxy, "<envoy>").await;
    }

    let generation = sh(&weft.get("gateway edge", "{.metadata.generation}")).await;
    until_prints(&weft.get("gateway edge", "<{.status.conditions[0].observedGeneration}>"), &format!("<{generation}>"))
        .await;

    // Another round of the controller changes no status.
    let versions = weft.get("gateways,httproutes,grpcroutes,deployments", "{..resourceVersion}");
    let before = sh(&versions).await;
    apply("routes", "{apiVersion: weft.internal/v1alpha1, kind: Mesh, metadata: {name: mesh}}").await;
    sh("kubectl -n routes wait --for condition=Synced mesh/mesh").await;
    assert_eq!(sh(&versions).await, before);

    sh("kubectl -n routes-apps delete gateway/edge grpcroute/api").await;
    until_prints(&weft.get("httproute shop", "{.status.parents}"), "[]").await;
    for kind in ["api-gateway", "http-route", "inline-certificate", "service-router", "service-defaults"] {
        until_prints(
            &format!("names=$({}); echo \"<$names>\"", weft.command(&format!("config list --kind {kind}"))),
            "<>",
        )
        .await;
    }
}
