//! TrafficPolicies: the faults, retries, address lists, JWTs, external authorization, rate limits and gRPC-Web for which the
//! Gateway API has no fields. A policy either targets Gateways, or rules refer to it with an `ExtensionRef` filter.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use weft_model::config_entry::{
    ApiGatewayPolicy, ClientRateLimit, Kind, RouteBackOff, RouteDestination, RouteFault, RouteRegexRewrite,
    SourceRanges, SourceRule,
};
use weft_model::decode::{self, Flavor};
use weft_model::intention::JwtRequirement;
use weft_model::{Faults, GoDuration};

use super::Reference;
use super::ext_authz::ExtAuthz;
use super::gateway::PlannedGateway;
use super::listeners::check_gateway;
use crate::cluster::Cluster;
use crate::config::conditions::{Conditions, Fault};
use crate::config::entries::Entries;
use crate::config::{Update, WriteResults};
use crate::kubernetes::api::ObjectRef;
use crate::kubernetes::resource::{GATEWAY, TRAFFIC_POLICY};
use crate::kubernetes::{Key, Object};
use crate::lenient;
use crate::settings::Settings;

const SEPARATE_HOSTS: &str = "keep one, or list different hosts without wildcards and ports in their rules";

/// The fields of `retry`, which are those of a route's destination. Each replaces what the rule itself says.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Retry {
    num_retries: Option<u32>,
    per_try_timeout: Option<GoDuration>,
    retry_on: Option<Vec<String>>,
    retry_on_status_codes: Option<Vec<u32>>,
    retry_methods: Option<Vec<String>>,
    retry_back_off: Option<Value>,
    #[serde(skip)]
    back_off: Option<RouteBackOff>,
}

/// The settings of a policy. They are decoded strictly, because a list that lost an item could allow too much.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Spec {
    fault: Option<RouteFault>,
    regex_rewrite: Option<RouteRegexRewrite>,
    source_ranges: Option<SourceRanges>,
    #[serde(rename = "JWT")]
    jwt: Option<JwtRequirement>,
    grpc_web: bool,
    rate_limit: Option<ClientRateLimit>,
    #[serde(skip)]
    retry: Option<Retry>,
    #[serde(skip)]
    ext_authz: Option<ExtAuthz>,
}

/// The targets count even if the settings are invalid.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Targets {
    target_refs: Vec<ObjectRef>,
}

struct Policy {
    object: Arc<Object>,
    gateways: Vec<Key>,
    spec: Result<Spec, String>,
    /// The sources of the config entries that have the policy's settings.
    used_by: Vec<String>,
}

/// What the policies of a rule or a Gateway say together.
#[derive(Default)]
pub(super) struct Combined {
    pub(super) fault: Option<RouteFault>,
    pub(super) retry: Option<Retry>,
    pub(super) regex_rewrite: Option<RouteRegexRewrite>,
    pub(super) ext_authz: Vec<ExtAuthz>,
    pub(super) rate_limit: Option<ClientRateLimit>,
    pub(super) sources: SourceRule,
    pub(super) jwt: Option<JwtRequirement>,
    pub(super) has_grpc_web: bool,
}

/// All policies, with the uses that the plan has found.
pub(super) struct TrafficPolicies(BTreeMap<Key, Policy>);

/// Checks a policy for the webhook.
pub(crate) fn validate(object: &Object) -> Result<(), String> {
    read(object).map(drop)
}

fn read(object: &Object) -> Result<Spec, String> {
    let Targets { target_refs } = lenient::decode(&object.spec);
    let mut fields = object.spec.as_object().cloned().unwrap_or_default();
    fields.shift_remove("targetRefs");
    let retry = fields.shift_remove("retry");
    let ext_authz = fields.shift_remove("extAuthz");
    let mut spec: Spec = decode::from_value(fields.into(), Flavor::File).map_err(|error| format!("spec: {error}"))?;
    spec.retry = retry.as_ref().map(read_retry).transpose().map_err(|why| format!("spec.retry: {why}"))?;
    let ext_authz = ext_authz.as_ref().map(weft_codec::json::from_value).transpose();
    spec.ext_authz = ext_authz.map_err(|error| format!("spec.extAuthz: {error}"))?;

    let mut faults = Faults::default();
    for (position, target) in target_refs.iter().enumerate() {
        if !Reference::read(target, "", GATEWAY.group, GATEWAY.kind).is(&GATEWAY) {
            faults
                .add(format!("spec.targetRefs[{position}]"), "must be a Gateway: a route uses an ExtensionRef filter");
        }
    }
    if let Some(ranges) = &spec.source_ranges {
        ranges.validate("spec.sourceRanges", &mut faults);
    }
    let of_rules = [
        ("fault", spec.fault.is_some()),
        ("retry", spec.retry.is_some()),
        ("regexRewrite", spec.regex_rewrite.is_some()),
        ("rateLimit", spec.rate_limit.is_some()),
    ];
    for (field, is_set) in of_rules {
        if is_set && !target_refs.is_empty() {
            faults
                .add(format!("spec.{field}"), "applies to the rules of routes, and cannot be combined with targetRefs");
        }
    }

    if let Some(fault) = &spec.fault {
        fault.validate("spec.fault", &mut faults);
    }
    if let Some(rewrite) = &spec.regex_rewrite {
        rewrite.validate("spec.regexRewrite", &mut faults);
    }
    if let Some(ext_authz) = &spec.ext_authz {
        ext_authz.validate("spec.extAuthz", !target_refs.is_empty(), &mut faults);
    }
    if let Some(limit) = &mut spec.rate_limit {
        limit.validate("spec.rateLimit", &mut faults);
        limit.name =
            format!("{}/{}", object.namespace(), if limit.name.is_empty() { object.name() } else { &limit.name });
    }
    if spec.grpc_web && target_refs.is_empty() {
        faults.add("spec.grpcWeb", "needs a Gateway in targetRefs");
    }
    if let Some(jwt) = &spec.jwt {
        if let Err(why) = check_jwt(jwt) {
            faults.add("spec.jwt", why);
        }
        if target_refs.is_empty() {
            faults.add("spec.jwt", "needs a Gateway in targetRefs");
        }
    }

    // The API server drops a misspelled field.
    let restricts = spec.source_ranges.is_some() || spec.jwt.is_some() || spec.ext_authz.is_some();
    if !restricts && of_rules.iter().all(|(_, is_set)| !is_set) && object.spec.get("grpcWeb").is_none() {
        faults.add("spec", "needs fault, retry, regexRewrite, sourceRanges, jwt, extAuthz, rateLimit or grpcWeb");
    }
    faults.into_result().map(|()| spec).map_err(in_one_line)
}

fn read_retry(given: &Value) -> Result<Retry, String> {
    let mut retry: Retry = weft_codec::json::from_value(given).map_err(|error| error.to_string())?;
    let back_off = retry.retry_back_off.take().map(|given| decode::from_value(given, Flavor::File));
    retry.back_off = back_off.transpose().map_err(|error| format!("retryBackOff: {error}"))?;

    let mut destination = RouteDestination::default();
    retry.clone().replace_in(&mut destination);
    super::rule::check([super::rule::leading_to(destination)])?;
    Ok(retry)
}

impl Retry {
    pub(super) fn replace_in(self, to: &mut RouteDestination) {
        fn replace<T>(field: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *field = value;
            }
        }

        replace(&mut to.num_retries, self.num_retries);
        replace(&mut to.per_try_timeout, self.per_try_timeout);
        replace(&mut to.retry_on, self.retry_on);
        replace(&mut to.retry_on_status_codes, self.retry_on_status_codes);
        replace(&mut to.retry_methods, self.retry_methods);
        to.retry_back_off = self.back_off.or(to.retry_back_off);
    }
}

/// Checks a requirement as the servers will, because a refused entry would leave the Gateway open.
fn check_jwt(jwt: &JwtRequirement) -> Result<(), String> {
    // A listener takes this for no requirement.
    if jwt.providers.is_empty() {
        return Err("needs at least one provider".to_owned());
    }

    check_gateway(|gateway| gateway.listeners[0].overrides = Some(ApiGatewayPolicy { jwt: Some(jwt.clone()) }))
}

fn with_known_providers(spec: Spec, entries: &Entries<'_>) -> Result<Spec, String> {
    for provider in spec.jwt.iter().flat_map(|jwt| &jwt.providers) {
        if !entries.has(Kind::JwtProvider, &provider.name) {
            return Err(format!("spec.jwt: the JWTProvider {} does not exist", provider.name));
        }
    }
    Ok(spec)
}

fn in_one_line(faults: Faults) -> String {
    faults.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Checks address lists as the servers will. The error begins with `place`.
pub(super) fn check_ranges(ranges: &SourceRanges, place: &str) -> Result<(), String> {
    let mut faults = Faults::default();
    ranges.validate(place, &mut faults);
    faults.into_result().map_err(in_one_line)
}

impl TrafficPolicies {
    pub(super) fn new(settings: &Settings, cluster: &Cluster, entries: &Entries<'_>) -> Self {
        let mut all = BTreeMap::new();
        for (key, object) in cluster.custom.get(&TRAFFIC_POLICY).into_iter().flatten() {
            if settings.watches(&key.namespace) {
                let Targets { target_refs } = lenient::decode(&object.spec);
                let gateways = target_refs.iter().map(|target| Key::new(&key.namespace, &target.name)).collect();
                let spec = read(object).and_then(|spec| with_known_providers(spec, entries));
                all.insert(key.clone(), Policy { object: Arc::clone(object), gateways, spec, used_by: Vec::new() });
            }
        }
        Self(all)
    }

    /// The policies that target a Gateway.
    pub(super) fn targeting(&self, gateway: &Key) -> Vec<Key> {
        self.0.iter().filter(|(_, policy)| policy.gateways.contains(gateway)).map(|(key, _)| key.clone()).collect()
    }

    /// Combines policies for the config entries of `source`. A client must pass all their lists, and the first fault and retry apply.
    pub(super) fn combine(&mut self, keys: &[Key], source: &str) -> Result<Combined, String> {
        let mut combined = Combined::default();
        let mut lists = Vec::new();
        for key in keys {
            let policy = self.0.get_mut(key).ok_or_else(|| format!("the TrafficPolicy {key} does not exist"))?;
            policy.used_by.push(source.to_owned());
            let spec = policy.spec.as_ref().map_err(|why| format!("the TrafficPolicy {key} is invalid: {why}"))?;

            if spec.jwt.is_some() && combined.jwt.is_some() {
                return Err(format!("the TrafficPolicy {key} and another one both have jwt: merge them"));
            }
            if spec.rate_limit.is_some() && combined.rate_limit.is_some() {
                return Err(format!("the TrafficPolicy {key} and another one both have rateLimit: keep one"));
            }
            if let Some(settings) = &spec.ext_authz
                && !policy.gateways.is_empty()
                && combined.ext_authz.iter().any(|other| other.conflicts_with(settings))
            {
                return Err(format!("the TrafficPolicy {key} and another one both have extAuthz: {SEPARATE_HOSTS}"));
            }
            combined.rate_limit = combined.rate_limit.or_else(|| spec.rate_limit.clone());
            combined.ext_authz.extend(spec.ext_authz.clone());
            combined.jwt = combined.jwt.or_else(|| spec.jwt.clone());
            combined.fault = combined.fault.or_else(|| spec.fault.clone());
            combined.regex_rewrite = combined.regex_rewrite.or_else(|| spec.regex_rewrite.clone());
            combined.retry = combined.retry.or_else(|| spec.retry.clone());
            combined.has_grpc_web |= spec.grpc_web;
            lists.extend(spec.source_ranges.clone());
        }

        combined.sources = SourceRule::of(&lists);
        if let Some(ranges) = combined.sources.ranges() {
            check_ranges(&ranges, "all TrafficPolicies together: sourceRanges")?;
        }
        Ok(combined)
    }

    pub(super) fn updates(&self, gateways: &[PlannedGateway], results: &WriteResults<'_>) -> Vec<Update> {
        let update = |policy: &Policy| {
            let object = Arc::clone(&policy.object);
            let stored = object.stored_status();
            let fault = self.conflict(policy).or_else(|| policy.fault(gateways, results));
            let synced = Conditions::new(&*object, &stored.conditions, results.now).unless("Synced", fault.as_ref());
            let status = json!({"conditions": [synced]});
            Update { resource: TRAFFIC_POLICY, object, status, finalizers: None, faults: Vec::from_iter(fault) }
        };
        self.0.values().map(update).collect()
    }

    /// The policies that target a Gateway which weft does not serve, each with the reason.
    pub(super) fn without_target(&self, gateways: &[PlannedGateway]) -> Vec<(Key, String)> {
        let is_missing = |key: &&Key| gateways.iter().all(|gateway| gateway.key() != **key);
        let mut found = Vec::new();
        for (key, policy) in &self.0 {
            found.extend(
                policy
                    .gateways
                    .iter()
                    .find(is_missing)
                    .map(|missing| (key.clone(), format!("{missing} is not a Gateway of weft"))),
            );
        }
        found
    }

    /// The fault of a policy that another one of its Gateway contradicts.
    fn conflict(&self, policy: &Policy) -> Option<Fault> {
        let own = policy.object.key();
        self.0.iter().filter(|(key, _)| **key != own).find_map(|(key, other)| {
            let gateway = policy.gateways.iter().find(|gateway| other.gateways.contains(gateway))?;
            let what = policy.conflict(other)?;
            let why = format!("{gateway} refuses all clients, because the TrafficPolicy {key} also has {what}");
            Some(Fault::new("Conflicted", why))
        })
    }
}

impl Policy {
    /// The field that two policies of one Gateway cannot both have, with the remedy.
    fn conflict(&self, other: &Self) -> Option<String> {
        let own = self.spec.as_ref().ok()?;
        let other = other.spec.as_ref().ok()?;
        if own.jwt.is_some() && other.jwt.is_some() {
            return Some("jwt: merge them".to_owned());
        }
        own.ext_authz.as_ref()?.conflicts_with(other.ext_authz.as_ref()?).then(|| format!("extAuthz: {SEPARATE_HOSTS}"))
    }

    /// Why the policy is not in effect.
    fn fault(&self, gateways: &[PlannedGateway], results: &WriteResults<'_>) -> Option<Fault> {
        if let Err(why) = &self.spec {
            return Some(Fault::new("Invalid", why));
        }

        let is_served = |key: &Key| gateways.iter().any(|gateway| gateway.key() == *key && gateway.refusal.is_none());
        if let Some(key) = self.gateways.iter().find(|key| !is_served(key)) {
            return Some(Fault::new("TargetNotFound", format!("{key} is not an accepted Gateway of weft")));
        }
        if self.used_by.is_empty() {
            return Some(Fault::new(
                "Unused",
                "the policy has no targetRefs, and no rule of an accepted route refers to it",
            ));
        }
        self.used_by.iter().find_map(|source| results.refused.get(source)).map(|why| Fault::new("Refused", why))
    }
}
