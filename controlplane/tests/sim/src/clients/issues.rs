//! Simulated clients that request a certificate's serial number, with a command that must not be applied twice.

use weft_model::{Command, Reply};

use super::Client;
use crate::history::{Issue, OperationResult};

impl Client {
    pub(super) async fn issue(&mut self) {
        let (span, outcome) = self.propose(Command::CaIssue { service: "web".into(), holder: None, until: None }).await;
        let outcome = match outcome {
            OperationResult::Done((index, Ok(Reply::Serial(serial)))) => OperationResult::Done((index, serial)),
            OperationResult::Done(_) | OperationResult::Failed => OperationResult::Failed,
            OperationResult::Unknown => OperationResult::Unknown,
        };
        self.history.note(|events| events.issues.push(Issue { span, outcome }));
    }
}
