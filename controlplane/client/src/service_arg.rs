//! A service that an argument of a command names.

use std::fmt;

use super::Client;

/// `NAME` or `NAMESPACE/NAME`. It cannot be compared with a name in a response before it has its namespace.
#[derive(Clone, Debug)]
pub struct ServiceArg(String);

impl ServiceArg {
    /// The text for a request, to which the agent adds the request's namespace.
    #[must_use]
    pub fn given(&self) -> &str {
        &self.0
    }

    /// The full name, as responses have it.
    #[must_use]
    pub fn full(&self, client: &Client) -> String {
        client.qualify(&self.0)
    }
}

impl From<String> for ServiceArg {
    fn from(given: String) -> Self {
        Self(given)
    }
}

impl fmt::Display for ServiceArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
