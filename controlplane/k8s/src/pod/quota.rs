//! Gives weft's containers the limits without which a ResourceQuota would refuse their pod.

use serde_json::{Value, json};

use super::{LOGIN_CONTAINER, PROBER_CONTAINER, PROXY_CONTAINER, REDIRECT_CONTAINER, annotations, manifest, quantity};
use crate::kubernetes::Object;
use crate::names::GATEWAY_LABEL;

/// A resource on whose limits a quota can insist.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limit {
    resource: &'static str,
    /// The limit of a proxy that has none.
    default: &'static str,
    annotation: &'static str,
}

const LIMITS: [Limit; 2] = [
    Limit { resource: "cpu", default: "1", annotation: annotations::CPU_LIMIT },
    Limit { resource: "memory", default: "512Mi", annotation: annotations::MEMORY_LIMIT },
];

/// The limits that all of the application's containers have, and one of weft's containers lacks.
pub(crate) fn missing_limits(pod: &Object) -> Vec<Limit> {
    let containers =
        || manifest::list(&pod.spec, "initContainers").iter().chain(manifest::list(&pod.spec, "containers"));
    let is_gateway = pod.label(GATEWAY_LABEL).is_some();

    let is_missing = |limit: &Limit| {
        let mut unlimited = containers().filter(|container| limit.of(container).is_null()).peekable();
        unlimited.peek().is_some() && unlimited.all(|container| is_gateway || is_added(container))
    };
    LIMITS.into_iter().filter(is_missing).collect()
}

fn is_added(container: &Value) -> bool {
    [LOGIN_CONTAINER, REDIRECT_CONTAINER, PROXY_CONTAINER, PROBER_CONTAINER]
        .iter()
        .any(|name| container["name"] == *name)
}

/// Whether a quota counts a pod. A scope that weft does not evaluate counts each pod.
pub(crate) fn applies(quota: &Object, pod: &Object) -> bool {
    let has_deadline = !pod.spec["activeDeadlineSeconds"].is_null();
    let class = &pod.spec["priorityClassName"];
    let has_class = class.as_str().is_some_and(|name| !name.is_empty());

    let holds = |scope: &Value, operator: &str, values: &[Value]| match (scope.as_str().unwrap_or_default(), operator) {
        ("Terminating", _) => has_deadline,
        ("NotTerminating", _) => !has_deadline,
        ("PriorityClass", "Exists") => has_class,
        ("PriorityClass", "DoesNotExist") => !has_class,
        ("PriorityClass", "In") => values.contains(class),
        ("PriorityClass", "NotIn") => !values.contains(class),
        _ => true,
    };
    let mut selectors = manifest::list(&quota.spec["scopeSelector"], "matchExpressions").iter();
    manifest::list(&quota.spec, "scopes").iter().all(|scope| holds(scope, "Exists", &[]))
        && selectors.all(|selector| {
            let operator = selector["operator"].as_str().unwrap_or_default();
            holds(&selector["scopeName"], operator, manifest::list(selector, "values"))
        })
}

impl Limit {
    /// Whether a quota needs this limit, and no LimitRange supplies it.
    pub(crate) fn is_demanded(self, quotas: &[Object], ranges: &[Object]) -> bool {
        let key = format!("limits.{}", self.resource);
        let mut defaults = ranges.iter().flat_map(|range| manifest::list(&range.spec, "limits"));

        quotas.iter().any(|quota| !quota.spec["hard"][&key].is_null())
            && defaults.all(|limits| limits["default"][self.resource].is_null())
    }

    /// Gives the proxy's limit, or else the default, to each container without one. Returns a warning about the default.
    pub(crate) fn add(self, spec: &mut Value) -> Option<String> {
        let Self { resource, default, annotation } = self;
        let sidecar =
            manifest::list(spec, "initContainers").iter().find(|container| container["name"] == PROXY_CONTAINER);
        let has_sidecar = sidecar.is_some();
        let proxy = sidecar.or_else(|| manifest::list(spec, "containers").first())?;
        let mut limit = self.of(proxy).clone();

        let mut warning = None;
        if limit.is_null() {
            limit = json!(default);
            let advice = if has_sidecar { format!(": the annotation {annotation} changes it") } else { String::new() };
            warning = Some(format!("the proxy gets the {resource} limit {default}, because a quota needs one{advice}"));
        }

        for container in manifest::all_containers(spec).filter(|container| self.of(container).is_null()) {
            // The API server refuses a limit below the request.
            let request = &container["resources"]["requests"][resource];
            let amount = |value: &Value| value.as_str().and_then(quantity::parse).or(value.as_f64());
            let is_too_low = amount(request).zip(amount(&limit)).is_some_and(|(request, limit)| request > limit);
            let limit = if is_too_low { request.clone() } else { limit.clone() };

            let limits = ["resources", "limits"].into_iter().try_fold(container, |parent, field| {
                Some(parent.as_object_mut()?.entry(field).or_insert_with(|| json!({})))
            });
            if let Some(Value::Object(limits)) = limits {
                limits.insert(resource.to_owned(), limit);
            }
        }
        warning
    }

    fn of(self, container: &Value) -> &Value {
        &container["resources"]["limits"][self.resource]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    fn pod(application: &str, proxy: &str) -> Object {
        object(&format!(
            "spec:
  initContainers: [{{name: weft-login, resources: {{limits: {{memory: 150Mi}}}}}}, {{name: weft-proxy, resources: {proxy}}}]
  containers: [{{name: app, resources: {application}}}]"
        ))
    }

    #[test]
    fn only_a_pod_that_a_quota_would_refuse_for_its_proxy_gets_limits() {
        let [cpu, memory] = LIMITS;
        assert_eq!(missing_limits(&pod("{}", "{}")), []);
        assert_eq!(missing_limits(&pod("{limits: {cpu: 2, memory: 1Gi}}", "{}")), [cpu, memory]);

        let quotas = [object("spec: {hard: {limits.cpu: '8', requests.memory: 8Gi}}")];
        assert!(cpu.is_demanded(&quotas, &[]) && !memory.is_demanded(&quotas, &[]));
        assert!(!cpu.is_demanded(&quotas, &[object("spec: {limits: [{default: {cpu: 200m}}]}")]));

        for (proxy, limit, warns) in [("{}", "1", true), ("{limits: {cpu: 300m}}", "300m", false)] {
            let mut pod = pod("{limits: {cpu: '2'}}", proxy);
            assert_eq!(cpu.add(&mut pod.spec).is_some(), warns);
            assert_eq!(pod.spec["initContainers"][0]["resources"]["limits"], json!({"memory": "150Mi", "cpu": limit}));
            assert_eq!(cpu.of(&pod.spec["initContainers"][1]), limit);
            assert_eq!(cpu.of(&pod.spec["containers"][0]), "2");
        }

        let mut large = pod("{limits: {cpu: 2}}", "{requests: {cpu: 1500m}}");
        cpu.add(&mut large.spec);
        assert_eq!(cpu.of(&large.spec["initContainers"][1]), "1500m");
    }

    #[test]
    fn a_quota_with_scopes_counts_only_its_pods() {
        let selector = "scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}";
        for (scopes, pod, expected) in [
            ("scopes: [Terminating]", "{}", false),
            ("scopes: [Terminating]", "{activeDeadlineSeconds: 9}", true),
            ("scopes: [NotTerminating, NotBestEffort]", "{}", true),
            (selector, "{}", false),
            (selector, "{priorityClassName: high}", true),
        ] {
            let quota = object(&format!("spec: {{{scopes}}}"));
            assert_eq!(applies(&quota, &object(&format!("spec: {pod}"))), expected, "{scopes} {pod}");
        }
    }
}
