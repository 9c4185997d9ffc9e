//! The external authorization of one service account.

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;

use super::account::{Account, Port};
use super::authorizer::Authorizer;
use super::check::Check;
use super::condition::Condition;
use super::decisions::Test;
use crate::istio::Severity;
use crate::istio::accounts::Accounts;
use crate::istio::output::{Output, check, remove_empty};
use crate::kubernetes::Key;
use crate::kubernetes::api::Service;

impl Account<'_> {
    /// Reports the ports whose calls Istio does not check, or weft cannot.
    pub(super) fn judge_checks(&self) -> Result<(), String> {
        let checks = self.policies.checks();
        if checks.is_empty() {
            return Ok(());
        }
        if self.key.name == WILDCARD {
            return Err("external authorization needs the name of each account".to_owned());
        }

        for Check { authorizer, .. } in &checks {
            self.check_order(authorizer)?;
            // A service that refuses only some paths would allow a whole connection.
            if authorizer.is_grpc
                && let Some(number) = self.ports.iter().find(|port| port.is_detected()).and_then(|port| port.number)
            {
                let name = &authorizer.name;
                return Err(format!(
                    "{name} would not see the requests to port {number}: give it an appProtocol in a Service"
                ));
            }
            if !authorizer.is_grpc && !self.ports.iter().all(Port::is_http) {
                let severity =
                    if self.ports.iter().any(Port::is_http) { Severity::Narrower } else { Severity::NotConverted };
                self.find(
                    severity,
                    "ports without a declared HTTP protocol refuse all calls, because they cannot be checked",
                );
            }
        }
        if self.ports.iter().any(|port| port.policies.checks().len() < checks.len()) {
            self.find(Severity::Narrower, "all its workloads ask the authorization service, because some must");
        }
        Ok(())
    }

    /// Istio asks the authorizer first, so its rules see the authorizer's headers. In weft they would see the caller's.
    fn check_order(&self, authorizer: &Authorizer) -> Result<(), String> {
        let sets_tokens = self
            .policies
            .providers()
            .iter()
            .flat_map(|provider| &provider.token_headers)
            .any(|name| authorizer.may_set(name));
        let is_set_by_authorizer = |leaf: &Condition<'_>| {
            let Condition::Test(test) = leaf else { return false };
            matches!(test, Test::Header(name, _) if authorizer.may_set(name)) || (sets_tokens && test.needs_token())
        };
        if self.policies.0.iter().flat_map(|policy| policy.leaves()).any(is_set_by_authorizer) {
            return Err(format!(
                "a rule tests a header or a token that {} may set, but weft applies rules first",
                authorizer.name
            ));
        }
        Ok(())
    }

    pub(super) fn add_checks(&self, accounts: &Accounts<'_>, output: &mut Output) -> Result<(), String> {
        let mut extensions = Vec::<Value>::new();
        for Check { authorizer, service_for_sidecars, .. } in self.policies.checks() {
            let target = service_for_sidecars.map(|service| account_of(service, accounts)).transpose()?;
            if target == Some(self.key) {
                return Err(format!("{} would have to authorize its own checks", authorizer.name));
            }

            let mut extension = authorizer.extension(target);
            remove_empty(&mut extension);
            if !extensions.contains(&extension) {
                extensions.push(extension);
            }
        }

        if !extensions.is_empty() {
            check(Kind::ServiceDefaults, self.key, &json!({"protocol": "http", "envoyExtensions": extensions}))?;
            output.shared(Kind::ServiceDefaults, self.key)["envoyExtensions"] = extensions.into();
        }
        Ok(())
    }
}

/// The account that has all pods of a Service, and no other pods that can be called.
fn account_of<'k>(service: &Service, accounts: &'k Accounts<'_>) -> Result<&'k Key, String> {
    let mut patched = accounts.patched();
    patched.retain(|_, workloads| workloads.iter().any(|workload| workload.is_behind(service)));

    match patched.pop_first() {
        Some((key, workloads))
            if patched.is_empty() && workloads.iter().all(|pods| pods.is_behind(service) || pods.ports.is_empty()) =>
        {
            Ok(key)
        }
        _ => Err(format!("the pods of the authorization service {} need one account of their own", service.key())),
    }
}
