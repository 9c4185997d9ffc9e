//! Reads a `Sidecar`. Its list of hosts restricts calls only together with `REGISTRY_ONLY`.

use crate::istio::field::Field;
use crate::istio::input::Input;

pub(super) fn convert(input: &Input<'_>) {
    for spec in input.specs("Sidecar") {
        spec.get("workloadSelector").get("labels").labels();
        check_listeners(&spec);

        if is_registry_only(input, &spec) {
            spec.report("to block unknown hosts as REGISTRY_ONLY does, set outside: deny in ServiceDefaults");
        } else if spec.source.root().is_converted() {
            spec.source.mark_needless("it only narrows the configuration that Istio's proxies receive");
        }
    }
}

pub(super) fn is_registry_only(input: &Input<'_>, spec: &Field<'_>) -> bool {
    let policy = spec.get("outboundTrafficPolicy");
    match policy.get("mode").text() {
        Some(mode) => mode != "ALLOW_ANY",
        // REGISTRY_ONLY is the zero value of the mode.
        None => policy.is_set() || input.mesh.is_registry_only,
    }
}

/// Reports the listeners that change where calls go.
fn check_listeners(spec: &Field<'_>) {
    for listener in spec.get("egress").items() {
        listener.get("hosts").texts();
        check_listener(&listener);
    }

    for listener in spec.get("ingress").items() {
        let port = check_listener(&listener);
        let endpoint = listener.get("defaultEndpoint");
        let target = endpoint.text().map(|address| address.rsplit(':').next().unwrap_or_default().parse().ok());
        if target.is_some_and(|target| target != port) {
            endpoint.report("a sidecar forwards a call to the port that was called");
        }
    }
}

/// Returns the listener's port.
fn check_listener(listener: &Field<'_>) -> Option<u16> {
    if listener.get("captureMode").text() == Some("NONE") {
        listener.get("captureMode").report("for a listener on localhost, use the annotation connect-service-upstreams");
    }

    let port = listener.get("port");
    port.get("name").text();
    port.get("protocol").text();
    port.get("number").port()
}
