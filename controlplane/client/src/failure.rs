//! Errors and exit codes of commands.

use std::fmt;

/// Exit code of success.
pub const DONE: u8 = 0;
/// Exit code of a failure, and of a negative answer such as "Denied".
pub const FAILED: u8 = 1;
/// Exit code when `intention check` gets no answer, `members` finds no match, or the child command of `lock` fails.
pub const NO_ANSWER: u8 = 2;
/// Exit code for an unknown command, as in Consul.
pub const NO_COMMAND: u8 = 127;

/// The exit code of a command, or its error.
pub type CommandResult = Result<u8, Failure>;

/// The error message of a failed command, with the exit code.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub message: String,
    pub code: u8,
}

impl Failure {
    /// Creates a failure with exit code 1.
    pub fn new(message: impl fmt::Display) -> Self {
        Self { message: message.to_string(), code: FAILED }
    }

    /// Returns the same error message with another exit code.
    pub fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }
}

/// Adds the name of the failed operation to an error message.
pub trait Context<T> {
    /// `<doing>: <why>`.
    fn context(self, doing: impl fmt::Display) -> Result<T, Failure>;
}

impl<T, E: fmt::Display> Context<T> for Result<T, E> {
    fn context(self, doing: impl fmt::Display) -> Result<T, Failure> {
        self.map_err(|why| Failure::new(format!("{doing}: {why}")))
    }
}

/// The text of an IO error without the `(os error 2)` that Rust appends.
pub fn plain_io(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().map(str::to_lowercase).unwrap_or(text)
}
