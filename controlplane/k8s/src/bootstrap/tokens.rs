//! The ACL tokens of the controller and of the agents in the cluster.

use http::StatusCode;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use weft_model::secret::Secret;

use crate::http::{Error, unless};
use crate::kubernetes::text;
use crate::servers::Servers;
use crate::settings::Settings;

pub(super) const CONTROLLER: &str = "controller";

const DISCOVER: &str = "node_prefix \"\" { policy = \"read\" }\n";

/// The rules of the token of the controller, of the client agents, or of DNS.
fn rules(role: &str, cluster: &str) -> String {
    match role {
        // `acl` is for the tokens of pods.
        CONTROLLER => format!(
            "{DISCOVER}node_prefix \"{cluster}-\" {{ policy = \"write\" }}\n\
             service_prefix \"\" {{ policy = \"write\" intentions = \"write\" }}\n\
             key_prefix \"weft-k8s/{cluster}/\" {{ policy = \"write\" }}\nmesh = \"write\"\nacl = \"write\"\n"
        ),
        "client" => "node_prefix \"\" { policy = \"write\" }\nservice_prefix \"\" { policy = \"read\" }\n".to_owned(),
        _ => format!(
            "{DISCOVER}service_prefix \"\" {{ policy = \"read\" }}\nquery_prefix \"\" {{ policy = \"read\" }}\n"
        ),
    }
}

/// Writes the policy of a role, and creates its token with this secret unless it exists.
pub(super) async fn create(management: &Servers, settings: &Settings, role: &str, secret: Secret) -> Result<(), Error> {
    let name = format!("{}_{role}", settings.owner());
    let description = format!("{role} of the Kubernetes cluster {}", settings.cluster);
    let policy = json!({"Name": name, "Description": description, "Rules": rules(role, &settings.cluster)});
    let policies: Vec<Value> = management.get("/v1/acl/policies").await?;
    let id = policies.iter().find(|stored| stored["Name"] == name).map(|stored| format!("/{}", text(&stored["ID"])));
    management.put::<IgnoredAny>(&format!("/v1/acl/policy{}", id.unwrap_or_default()), &policy).await?;
    let own = management.with_token(Some(secret.clone()));
    if unless(StatusCode::FORBIDDEN, own.get::<IgnoredAny>("/v1/acl/token/self").await)?.is_none() {
        // The token is not local, because a secondary datacenter forwards the writes of config entries to the primary.
        let token = json!({"SecretID": secret, "Description": description, "Policies": [{"Name": name}]});
        management.put::<IgnoredAny>("/v1/acl/token", &token).await?;
    }
    Ok(())
}
