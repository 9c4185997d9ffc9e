//! `weft acl auth-method`.

use clap::Subcommand;
use serde_json::{Map, Value, json};
use weft_api::wire::acl::MethodRow;
use weft_model::hcl;

use super::{arguments, grants, show};
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::output;

/// Manage ACL auth methods, which let users and services log in for a token
#[derive(Debug, Subcommand)]
pub(crate) enum AuthMethod {
    Create(Create),
    Delete(Delete),
    List(List),
    Read(Read),
    Update(Update),
}

/// The fields of an auth method besides its name and type.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Fields {
    /// Display name
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    /// Description of the auth method
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Maximum lifetime of the tokens from this auth method
    #[arg(long, value_name = "DURATION")]
    max_token_ttl: Option<String>,
    /// Scope of the tokens from this auth method: local or global
    #[arg(long, value_name = "WORD")]
    token_locality: Option<String>,
    /// Configuration of the auth method in JSON: the text itself, @FILE, or `-` for standard input
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    /// Kubernetes: URL of the API server
    #[arg(long, value_name = "URL")]
    kubernetes_host: Option<String>,
    /// Kubernetes: CA certificates in PEM: the text itself, @FILE, or `-` for standard input
    #[arg(long, value_name = "PEM")]
    kubernetes_ca_cert: Option<String>,
    /// Kubernetes: token of a service account that may review tokens: the text itself, @FILE, or `-` for standard input
    #[arg(long, value_name = "JWT")]
    kubernetes_service_account_jwt: Option<String>,
}

impl Fields {
    fn set(&self, document: &mut Map<String, Value>) -> Result<(), Failure> {
        for (field, value) in [
            ("DisplayName", &self.display_name),
            ("Description", &self.description),
            ("MaxTokenTTL", &self.max_token_ttl),
            ("TokenLocality", &self.token_locality),
        ] {
            grants::set(document, field, value.as_deref());
        }
        if let Some(config) = &self.config {
            let config = hcl::parse(&arguments::text(config)?).context("Error parsing the config")?;
            document.insert("Config".to_owned(), config.value);
        }
        for (field, value) in [
            ("Host", &self.kubernetes_host),
            ("CACert", &self.kubernetes_ca_cert),
            ("ServiceAccountJWT", &self.kubernetes_service_account_jwt),
        ] {
            if let Some(value) = value {
                let text = arguments::text(value)?;
                let config = document.entry("Config").or_insert_with(|| json!({}));
                config[field] = json!(if field == "CACert" { text.as_str() } else { text.trim() });
            }
        }
        Ok(())
    }
}

/// Create an auth method
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft acl auth-method create --name ci --type jwt --config @jwt.json
  weft acl auth-method create --name k8s --type kubernetes --kubernetes-host https://10.0.0.1:6443 --kubernetes-ca-cert @ca.pem --kubernetes-service-account-jwt @token")]
pub(crate) struct Create {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Type of the auth method: jwt or kubernetes
    #[arg(long = "type", value_name = "TYPE")]
    kind: String,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Delete an auth method, its binding rules and its tokens
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl auth-method delete --name ci")]
pub(crate) struct Delete {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    http: HttpFlags,
}

/// List auth methods
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl auth-method list")]
pub(crate) struct List {
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Print an auth method, without its secrets
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl auth-method read --name ci")]
pub(crate) struct Read {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Update an auth method; fields that are not given keep their values
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl auth-method update --name ci --max-token-ttl 1h")]
pub(crate) struct Update {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Clear the auth method's fields that are not given
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl AuthMethod {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Create(create) => {
                let client = create.http.client(env)?;
                let names = [("Name".to_owned(), json!(create.name)), ("Type".to_owned(), json!(create.kind))];
                let mut document = Map::from_iter(names);
                create.fields.set(&mut document)?;
                let made = client.put("/v1/acl/auth-method").json(document.into()).read_json().await;
                show::print(create.format, &made.context("Failed to create new auth method")?, show::auth_method)
            }
            Self::Delete(delete) => {
                let gone =
                    delete.http.client(env)?.delete(arguments::api_path("auth-method", &delete.name)).send().await;
                gone.context(format!("Error deleting auth method {:?}", delete.name))?;
                output::finish(&format!("Auth-method {:?} deleted successfully", delete.name))
            }
            Self::List(list) => {
                let all = list.http.client(env)?.get("/v1/acl/auth-methods").read_json().await;
                let all = all.context("Failed to retrieve the auth method list")?;
                show::print_named(list.format, &all, |row: &MethodRow| &row.name, show::auth_method)
            }
            Self::Read(read) => {
                let found =
                    read.http.client(env)?.get(arguments::api_path("auth-method", &read.name)).read_json().await;
                let found = found.context(format!("Error reading auth method {:?}", read.name))?;
                show::print(read.format, &found, show::auth_method)
            }
            Self::Update(update) => update.run(env).await,
        }
    }
}

impl Update {
    async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let path = arguments::api_path("auth-method", &self.name);
        let doing = format!("Error updating auth method {:?}", self.name);
        let mut document = client.get(&path).fetch().await.context(&doing)?.as_object().cloned().unwrap_or_default();
        document.retain(|field, _| !self.no_merge || ["Name", "Type"].contains(&field.as_str()));
        self.fields.set(&mut document)?;
        let made = client.put(&path).json(document.into()).read_json().await.context(&doing)?;
        show::print(self.format, &made, show::auth_method)
    }
}
