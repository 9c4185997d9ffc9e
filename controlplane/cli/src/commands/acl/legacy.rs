//! Consul's flags that migrate legacy ACL tokens, from before Consul 1.4. They are refused: weft has no such tokens.

use weft_client::failure::Failure;

const NONE: &str = "there are no legacy tokens from before Consul 1.4";

/// Legacy flags of `token update`.
#[derive(Debug, clap::Args)]
pub(super) struct TokenUpdateFlags {
    #[arg(long, hide = true)]
    upgrade_legacy: bool,
}

/// Legacy flags of `policy create`.
#[derive(Debug, clap::Args)]
pub(crate) struct PolicyCreateFlags {
    #[arg(long, hide = true)]
    from_token: Option<String>,
    #[arg(long, hide = true)]
    token_secret: bool,
}

/// Legacy flags of `translate-rules`.
#[derive(Debug, clap::Args)]
pub(super) struct TranslateFlags {
    #[arg(long, hide = true)]
    token_accessor: bool,
    #[arg(long, hide = true)]
    token_secret: bool,
}

impl TokenUpdateFlags {
    pub(super) fn refuse(&self) -> Result<(), Failure> {
        refuse(self.upgrade_legacy, "--upgrade-legacy", "leave the flag out")
    }
}

impl PolicyCreateFlags {
    pub(super) fn refuse(&self) -> Result<(), Failure> {
        let flag = if self.from_token.is_some() { "--from-token" } else { "--token-secret" };
        refuse(self.from_token.is_some() || self.token_secret, flag, "give the rules with --rules")
    }
}

impl TranslateFlags {
    pub(super) fn refuse(&self) -> Result<(), Failure> {
        let flag = if self.token_accessor { "--token-accessor" } else { "--token-secret" };
        refuse(self.token_accessor || self.token_secret, flag, "give the rules as text or @FILE")
    }
}

fn refuse(given: bool, flag: &str, remedy: &str) -> Result<(), Failure> {
    if given { Err(Failure::new(format!("{flag}: {NONE}; {remedy}"))) } else { Ok(()) }
}
