//! A share of requests, such as 30 %.

use weft_proto::envoy::core::RuntimeFractionalPercent;
use weft_proto::envoy::kind::FractionalPercent;
use weft_proto::envoy::kind::fractional_percent::DenominatorType;

use crate::decode::Fault;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fraction {
    numerator: u32,
    denominator: u32,
}

impl Fraction {
    pub(crate) fn read(wire: &FractionalPercent) -> Result<Self, Fault> {
        let denominator = match DenominatorType::try_from(wire.denominator) {
            Ok(DenominatorType::Hundred) => 100,
            Ok(DenominatorType::TenThousand) => 10_000,
            Ok(DenominatorType::Million) => 1_000_000,
            Ok(_) | Err(_) => return Err("a percentage has an unknown denominator".to_owned()),
        };
        Ok(Self { numerator: wire.numerator, denominator })
    }

    /// Reads the default value of a percentage that Envoy's runtime could override. This proxy has no runtime.
    pub(crate) fn read_default(wire: &RuntimeFractionalPercent) -> Result<Self, Fault> {
        Self::read(wire.default_value.as_ref().ok_or("a percentage has no default_value")?)
    }

    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // the conversion saturates
    pub(crate) fn of_percent(percent: f64) -> Self {
        Self { numerator: (percent * 10_000.0).round() as u32, denominator: 1_000_000 }
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.numerator == 0
    }

    pub(crate) const fn is_whole(self) -> bool {
        self.numerator >= self.denominator
    }

    /// Whether a request is in the share. `random` is a random number for this request.
    pub(crate) const fn includes(self, random: u64) -> bool {
        random % (self.denominator as u64) < self.numerator as u64
    }
}
