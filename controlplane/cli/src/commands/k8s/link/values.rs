//! The values of the chart that a link needs. No IO.

use weft_k8s::link::Facts;
use weft_model::discovery_chain::digest;
use weft_model::secret::Secret;

/// The number of mesh gateways in a cluster that had none.
const GATEWAY_REPLICAS: u64 = 2;

pub(super) struct Values {
    node_port: Option<u16>,
    /// The key in the Secret, and the token.
    pub(super) join_token: Option<(String, Secret)>,
}

impl Values {
    pub(super) const fn new(node_port: Option<u16>) -> Self {
        Self { node_port, join_token: None }
    }

    /// Each token has another key, so that Kubernetes restarts the servers with it.
    pub(super) fn set_join_token(&mut self, token: Secret) {
        self.join_token = Some((format!("token-{}", digest(token.reveal())), token));
    }

    pub(super) fn yaml(&self, facts: &Facts) -> String {
        let mut yaml = "global:\n  federation:\n    enabled: true\n".to_owned();
        if let Some((key, _)) = &self.join_token {
            yaml += &format!("    joinToken: {{secretName: {}, secretKey: {key}}}\n", facts.secret);
        }

        // These values may replace those of an earlier run, so they repeat the number of gateways.
        let replicas = facts.gateway_replicas.filter(|replicas| *replicas > 0).unwrap_or(GATEWAY_REPLICAS);
        yaml += &format!("meshGateway:\n  enabled: true\n  replicas: {replicas}\n");
        if let Some(port) = self.node_port {
            yaml += &format!("  service: {{type: NodePort, nodePort: {port}}}\n");
        }

        // A secondary that has joined by hand has this default only until it is linked.
        if !facts.allows_by_default {
            yaml += "connectInject:\n  allowByDefault: false\n";
        }
        yaml
    }

    pub(super) fn manifests(&self, facts: &Facts) -> String {
        let metadata = format!("metadata: {{name: {}, namespace: {:?}}}", facts.secret, facts.namespace);
        let values: String = self.yaml(facts).lines().map(|line| format!("    {line}\n")).collect();
        let mut text = format!(
            "# Add these values to the release of weft in the datacenter {}, or name this ConfigMap in Flux's valuesFrom.\n\
             apiVersion: v1\nkind: ConfigMap\n{metadata}\ndata:\n  values.yaml: |\n{values}",
            facts.datacenter
        );

        if let Some((key, token)) = &self.join_token {
            text += &format!(
                "---\n# This token admits one datacenter within 24 hours. Encrypt the Secret before you commit it.\n\
                 apiVersion: v1\nkind: Secret\n{metadata}\nstringData:\n  {key}: {:?}\n",
                token.reveal()
            );
        }
        text
    }
}
