//! `weft login`.

use std::path::PathBuf;

use serde_json::json;
use weft_api::wire::acl::TokenRow;
use weft_base::secret_file::Durability;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure, plain_io};
use weft_client::{HttpFlags, input};
use weft_host::documents::acl::LoginRequest;

/// Log in with an auth method, and save the token
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft login --method k8s --bearer-token-file /var/run/secrets/kubernetes.io/serviceaccount/token --token-sink-file weft.token
  weft kv get --token-file weft.token config/a")]
pub(crate) struct Login {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    method: String,
    /// Type of the login, as in Consul; oidc, the login with a browser, is not supported yet
    #[arg(long = "type", value_name = "KIND", hide = true)]
    kind: Option<String>,
    /// File with the bearer token, such as a JWT, that proves the identity
    #[arg(long, value_name = "FILE")]
    bearer_token_file: PathBuf,
    /// File to write the secret of the new token to
    #[arg(long, value_name = "FILE")]
    token_sink_file: PathBuf,
    /// Metadata for the description of the new token; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    #[command(flatten)]
    http: HttpFlags,
}

impl Login {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        if self.kind.as_deref() == Some("oidc") {
            return Err(Failure::new(
                "--type oidc: the login with a browser is not supported yet: use a JWT with --bearer-token-file",
            ));
        }

        let bearer = input::text(&self.bearer_token_file).context(self.bearer_token_file.display())?;
        let bearer = bearer.trim();
        if bearer.is_empty() {
            return Err(Failure::new(format!("No bearer token found in {}", self.bearer_token_file.display())));
        }

        let meta = self.meta.iter().map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let client = self.http.client(env)?;
        let body = json!(LoginRequest {
            auth_method: self.method.clone(),
            bearer_token: bearer.into(),
            meta,
            ..LoginRequest::default()
        });
        let request = client.post("/v1/acl/login").json(body);
        let token =
            request.read::<TokenRow>().await.context(format!("Error logging in with the method {:?}", self.method))?;

        let secret = token.secret_id.ok_or_else(|| Failure::new("Error logging in: no SecretID in the answer"))?;
        weft_base::secret_file::replace(&self.token_sink_file, secret.as_bytes(), Durability::Replaceable)
            .map_err(|error| Failure::new(format!("Error writing token to file sink: {}", plain_io(&error))))?;
        Ok(DONE)
    }
}
