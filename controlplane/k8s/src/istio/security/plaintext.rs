//! The mode of mutual TLS for one service account, and its ports that stay open to plaintext.

use serde_json::json;
use weft_model::config_entry::Kind;

use super::account::Account;
use crate::istio::Severity;
use crate::istio::output::Output;

impl Account<'_> {
    /// Plaintext bypasses intentions, so a port accepts it only if Istio allows every plaintext call there.
    pub(super) fn add_mutual_tls(&self, output: &mut Output) {
        let mut closed = Vec::new();
        for port in &self.ports {
            let allows = port.allows_plaintext();
            if allows != Some(true) {
                closed.push(port.number);
            }
            if allows.is_none() {
                self.find(
                    Severity::Narrower,
                    "callers without a proxy are refused, because weft cannot apply the rules to them",
                );
            }
        }
        // An open port is not enough: a rule about ports may close those that the pods do not declare.
        let are_others_open = self.undeclared.iter().all(|port| port.allows_plaintext() == Some(true));
        let has_exception =
            self.policies.0.iter().any(|policy| policy.mutual_tls.is_some() && !policy.selector.is_empty());
        if closed.is_empty() && are_others_open && !has_exception {
            return;
        }
        output.shared(Kind::ServiceDefaults, self.key)["mutualTLSMode"] = "strict".into();

        let mut sources = Vec::new();
        for port in self.ports.iter().filter(|port| port.number.is_some() && port.allows_plaintext() == Some(true)) {
            if closed.contains(&port.number) || closed.contains(&None) {
                self.find(Severity::Narrower, "all its workloads refuse plaintext, because some must");
                continue;
            }
            for network in ["0.0.0.0/0", "::/0"] {
                let source = json!({"network": network, "port": port.number});
                if !sources.contains(&source) {
                    sources.push(source);
                }
            }
        }
        if !sources.is_empty() {
            output.shared(Kind::NetworkIntentions, self.key)["sources"] = sources.into();
        }
    }
}
