//! `weft acl`: tokens, policies, roles, auth methods and binding rules.

mod arguments;
mod auth_method;
mod binding_rule;
mod bootstrap;
mod grants;
mod legacy;
mod object;
mod policy;
mod role;
mod set_agent_token;
mod show;
mod team;
mod templated_policy;
mod token;
mod translate_rules;

use clap::Subcommand;
use weft_client::env::Env;
use weft_client::failure::CommandResult;

/// Manage ACL tokens, policies, roles and auth methods
#[derive(Debug, Subcommand)]
pub(crate) enum Acl {
    #[command(subcommand)]
    AuthMethod(auth_method::AuthMethod),
    #[command(subcommand)]
    BindingRule(binding_rule::BindingRule),
    Bootstrap(bootstrap::Bootstrap),
    #[command(subcommand)]
    Policy(policy::Policy),
    #[command(subcommand)]
    Role(role::Role),
    SetAgentToken(set_agent_token::SetAgentToken),
    Team(team::Team),
    #[command(subcommand)]
    TemplatedPolicy(templated_policy::TemplatedPolicy),
    #[command(subcommand)]
    Token(Box<token::Token>),
    TranslateRules(translate_rules::TranslateRules),
}

impl Acl {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::AuthMethod(method) => method.run(env).await,
            Self::BindingRule(rule) => rule.run(env).await,
            Self::Bootstrap(bootstrap) => bootstrap.run(env).await,
            Self::Policy(policy) => policy.run(env).await,
            Self::Role(role) => role.run(env).await,
            Self::SetAgentToken(set) => set.run(env).await,
            Self::Team(team) => team.run(env).await,
            Self::TemplatedPolicy(template) => template.run(env).await,
            Self::Token(token) => token.run(env).await,
            Self::TranslateRules(translate) => translate.run(env).await,
        }
    }
}
