//! The result of one run of a health check.

use weft_model::health::CheckStatus;

/// The status and the output of one run of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    pub status: CheckStatus,
    pub output: String,
}

impl CheckResult {
    pub fn new(status: CheckStatus, output: String) -> Self {
        Self { status, output }
    }

    pub(super) fn passing(output: String) -> Self {
        Self::new(CheckStatus::Passing, output)
    }

    pub(super) fn critical(output: String) -> Self {
        Self::new(CheckStatus::Critical, output)
    }

    /// Cuts the output of a health check to at most `max` bytes, at a character boundary.
    pub(super) fn cut(mut self, max: usize) -> Self {
        self.output.truncate(self.output.floor_char_boundary(max));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_are_cut_at_character_boundaries() {
        assert_eq!(CheckResult::passing("é".repeat(5000)).cut(4096).output.len(), 4096);
        assert_eq!(CheckResult::passing(format!("x{}", "é".repeat(5000))).cut(4096).output.len(), 4095);
    }
}
