//! TCPRoutes of Services, TrafficPolicies and Ingresses, with both proxies.

use weft_testkit::kubernetes::{apply, sh, try_apply, until_prints};

use super::{Diagnosis, SMALL, VALUES, application, curl, intentions, service, until_answers, until_available};

const OBJECTS: &str = include_str!("traffic.yaml");
const STATUS: &str = "-o /dev/null -w '%{http_code}'";
const CALLERS: [&str; 2] = ["own", "envoy"];

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn splits_policies_and_ingresses_decide_about_real_calls() {
    let _diagnosis = Diagnosis;
    sh(&format!(
        "weft k8s install {VALUES} {SMALL} --set ingress.enabled=true,ingress.defaultCertificate=fallback
         kubectl create namespace shop; kubectl label namespace shop weft.internal/inject=enabled
         openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=shop.test -addext subjectAltName=DNS:shop.test \
             -keyout /run/site.key -out /run/site.crt
         kubectl -n shop create secret tls site --key /run/site.key --cert /run/site.crt
         openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=other.test -addext subjectAltName=DNS:other.test \
             -keyout /run/fallback.key -out /run/fallback.crt
         kubectl -n weft create secret tls fallback --key /run/fallback.key --cert /run/fallback.crt"
    ))
    .await;
    let objects = [
        application("v1", "api", ""),
        application("v2", "api", ""),
        application("own", "own", ""),
        application("envoy", "envoy", "weft.internal/proxy: envoy"),
        service("api", "app: api"),
        service("v1", "version: v1"),
        service("v2", "version: v2"),
    ];
    apply("shop", &(objects.concat() + OBJECTS)).await;
    until_available("shop").await;

    check_services().await;
    let allowed = pod_address("app=own").await;
    check_gateway(&allowed).await;
    check_ingresses(&allowed).await;
}

/// Address lists are tried at the addresses of pods, because the test cluster masquerades all calls to Services.
async fn pod_address(label: &str) -> String {
    sh(&format!("kubectl get pod -A -l {label} -o 'jsonpath={{.items[0].status.podIP}}'")).await.trim().to_owned()
}

async fn check_services() {
    for from in CALLERS {
        until_answers(&curl("shop", from, &format!("{STATUS} api/tea")), "418").await;
        until_answers(&curl("shop", from, "api"), "v1").await;
    }

    for (first, second, reached) in [(1, 0, "v1"), (1, 1, "v1 v2"), (0, 1, "v2")] {
        let route = format!(
            "{{apiVersion: gateway.networking.k8s.io/v1, kind: TCPRoute, metadata: {{name: split}}, spec: {{
              parentRefs: [{{group: '', kind: Service, name: api, port: 9090}}],
              rules: [{{backendRefs: [{{name: v1, port: 80, weight: {first}}}, {{name: v2, port: 80, weight: {second}}}]}}]}}}}"
        );
        apply("shop", &route).await;
        for from in CALLERS {
            let calls = curl("shop", from, "-H 'connection: close' 'api:9090/?[1-20]'");
            until_answers(&format!("{calls} | sort -u | xargs"), reached).await;
        }
    }
}

/// The Gateway runs Envoy.
async fn check_gateway(allowed: &str) {
    let policy = |network: &str| {
        format!(
            "{{apiVersion: weft.internal/v1alpha1, kind: TrafficPolicy, metadata: {{name: office}},
              spec: {{targetRefs: [{{name: edge}}], grpcWeb: true, sourceRanges: {{allow: [{network}]}}}}}}"
        )
    };
    let refusal = try_apply("shop", &policy("10.0.0.5/8")).await.unwrap_err();
    assert!(refusal.contains("has host bits"), "{refusal}");

    let edge = pod_address("gateway.networking.k8s.io/gateway-name=edge").await;
    let call = |from| curl("shop", from, &format!("{STATUS} {edge}/tea"));
    until_answers(&call("envoy"), "418").await;
    apply("shop", &policy(allowed)).await;
    until_answers(&call("envoy"), "403").await;
    until_answers(&call("own"), "418").await;
    sh("kubectl -n shop wait --for condition=Synced trafficpolicy --all").await;
}

async fn check_ingresses(allowed: &str) {
    let address = "$(kubectl -n shop get ingress site -o 'jsonpath={.status.loadBalancer.ingress[0].ip}')";
    let call = |arguments: &str| format!("curl -sS -m 5 --cacert /run/site.crt --connect-to ::{address}: {arguments}");
    until_answers(&call("https://shop.test/"), "v1").await;
    until_answers(&call("-w '%{http_code} %{redirect_url}' 'http://shop.test/a?b'"), "308 https://shop.test/a?b").await;
    until_prints(&call("-i https://shop.test/"), "strict-transport-security: max-age").await;
    until_answers(&call("https://shop.test/v2/new/"), "new").await;
    until_answers(&call("--cacert /run/fallback.crt https://other.test/"), "v2").await;

    let annotate = "kubectl -n shop annotate ingress rewritten nginx.ingress.kubernetes.io";
    sh(&format!("{annotate}/whitelist-source-range={allowed}")).await;
    until_answers(&call(&format!("{STATUS} -H 'x-forwarded-for: {allowed}' https://shop.test/v2/")), "403").await;
    let gateway = pod_address("gateway.networking.k8s.io/gateway-name=weft-ingress").await;
    let of_allowed = curl("shop", "own", &format!("{STATUS} -H 'host: shop.test' {gateway}/v2/"));
    until_answers(&of_allowed, "200").await;

    sh(&format!("{annotate}/affinity=cookie")).await;
    until_prints(&curl("shop", "own", &format!("-i -H 'host: shop.test' {gateway}/v2/")), "INGRESSCOOKIE=").await;
    assert!(sh(&format!("{annotate}/custom-http-errors=404 2>&1")).await.contains("custom-http-errors is ignored"));
    until_answers(&of_allowed, "200").await;
    assert!(sh(&format!("{annotate}/auth-type=basic 2>&1")).await.contains("Warning: its requests get status 500"));
    until_answers(&of_allowed, "500").await;
    until_answers(&call("https://shop.test/"), "v1").await;
    until_prints("kubectl -n shop events --for ingress/rewritten", "auth-type is not supported").await;
    until_prints("weft k8s check || true", "shop/foreign: requests get status 500: the annotation").await;

    sh("kubectl annotate namespace shop weft.internal/default-policy=deny").await;
    until_answers(&call(&format!("{STATUS} https://shop.test/")), "403").await;
    apply("shop", &intentions("api", &[("default/weft-ingress", "allow")])).await;
    until_answers(&call("https://shop.test/"), "v1").await;
}
