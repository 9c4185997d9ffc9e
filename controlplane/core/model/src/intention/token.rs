//! The JSON Web Tokens that requests need.

use serde::{Deserialize, Serialize};

use crate::faults::Faults;

/// Requests need a valid JWT of one of these providers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtRequirement {
    pub providers: Vec<RequiredProvider>,
}

/// A `jwt-provider`, with claims that its JWTs must contain.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RequiredProvider {
    /// The name of a `jwt-provider` entry.
    pub name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub verify_claims: Vec<RequiredClaim>,
}

/// The value that the claim at a path in a JWT must have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RequiredClaim {
    /// The name of the claim, followed by the names of nested claims.
    pub path: Vec<String>,
    /// The value that the claim must have.
    pub value: String,
}

impl JwtRequirement {
    /// Checks the requirement, and adds its errors to `faults`, with paths that begin with `place`.
    pub(crate) fn validate(&self, place: &str, faults: &mut Faults) {
        if self.providers.is_empty() {
            faults.add(format!("{place}.Providers"), "must contain at least one provider");
        }
        for (position, provider) in self.providers.iter().enumerate() {
            let place = format!("{place}.Providers[{position}]");
            if provider.name.is_empty() {
                faults.add(format!("{place}.Name"), "is required");
            }
            for (position, claim) in provider.verify_claims.iter().enumerate() {
                if claim.path.is_empty() || claim.path.iter().any(String::is_empty) {
                    faults.add(format!("{place}.VerifyClaims[{position}].Path"), "must name a claim");
                }
            }
        }
    }
}
