//! `weft schema`.

use weft_client::failure::CommandResult;

use crate::output;

const EXAMPLES: &str = "\
Examples:
  weft schema openapi > openapi.json        # for a generator of clients
  weft schema policy > weft.schema.json     # for an editor";

/// Print the schema of the REST API or of policy files
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Schema {
    /// What to print
    #[arg(value_enum)]
    subject: Subject,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Subject {
    /// The OpenAPI document of the REST API
    Openapi,
    /// The JSON Schema of policy files in YAML or JSON
    Policy,
}

impl Schema {
    pub(crate) fn run(&self) -> CommandResult {
        let document = match self.subject {
            Subject::Openapi => weft_api::openapi_document(env!("CARGO_PKG_VERSION")),
            Subject::Policy => weft_api::policy_schema(),
        };
        output::finish(&format!("{document:#}"))
    }
}
