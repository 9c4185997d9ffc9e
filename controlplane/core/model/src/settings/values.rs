//! The types of the settings' values, and the spellings that each one accepts.

use std::ops::RangeInclusive;

use serde_json::Value;

use crate::catalog::{as_flag, as_whole_number, is_same_setting};

const AUTO: &str = "auto";

/// The type of a setting.
pub trait SettingValue: Copy + PartialEq + Sync {
    /// The valid values, as the end of the sentence "expected …".
    fn expected() -> String;
    fn parse(written: &Value) -> Option<Self>;
    fn to_json(self) -> Value;
}

impl SettingValue for bool {
    fn expected() -> String {
        "true or false".to_owned()
    }

    fn parse(written: &Value) -> Option<Self> {
        as_flag(written)
    }

    fn to_json(self) -> Value {
        self.into()
    }
}

/// Makes an enum the type of a setting, with one word for each variant.
macro_rules! words {
    ($name:ident { $($variant:ident = $word:expr),+ }) => {
        impl SettingValue for $name {
            fn expected() -> String {
                one_of(&[$($word),+])
            }

            fn parse(written: &Value) -> Option<Self> {
                $(if is_word(written, $word) {
                    return Some(Self::$variant);
                })+
                None
            }

            fn to_json(self) -> Value {
                match self {
                    $(Self::$variant => $word.into(),)+
                }
            }
        }
    };
}

/// The address from which a sidecar connects to its application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerAddress {
    /// `Original` for the built-in proxy in transparent mode, and otherwise `Proxy`.
    Auto,
    Original,
    Proxy,
    Localhost,
}

words!(CallerAddress { Auto = AUTO, Original = "original", Proxy = "proxy", Localhost = "localhost" });

/// The destinations that a transparent proxy receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destinations {
    OnDemand,
    /// A running Envoy keeps all destinations, and so its connections.
    OnDemandAfterRestart,
    All,
}

words!(Destinations { OnDemand = "on_demand", OnDemandAfterRestart = "on_demand_after_restart", All = "all" });

/// The networks in which a transparent proxy asks for destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Networks {
    Narrow,
    Wide,
}

words!(Networks { Narrow = "narrow", Wide = "wide" });

/// The program that runs as a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyProgram {
    Weft,
    Envoy,
}

words!(ProxyProgram { Weft = "weft", Envoy = "envoy" });

/// Whether calls to the address of an instance go to its sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectCalls {
    /// They do if that sidecar is transparent.
    Auto,
    On,
    Off,
}

impl SettingValue for DirectCalls {
    fn expected() -> String {
        format!("true, false or {AUTO:?}")
    }

    fn parse(written: &Value) -> Option<Self> {
        if is_word(written, AUTO) {
            return Some(Self::Auto);
        }
        Some(if as_flag(written)? { Self::On } else { Self::Off })
    }

    fn to_json(self) -> Value {
        match self {
            Self::Auto => AUTO.into(),
            Self::On => true.into(),
            Self::Off => false.into(),
        }
    }
}

/// How often a proxy reports its calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportInterval {
    /// The servers choose by the size of the mesh.
    Auto,
    Millis(u64),
}

impl ReportInterval {
    pub const VALID_MS: RangeInclusive<u64> = 1000..=60_000;
    /// Envoy's default.
    pub const USUAL_MS: u64 = 5000;
}

impl SettingValue for ReportInterval {
    fn expected() -> String {
        format!("a whole number from {} to {}, or {AUTO:?}", Self::VALID_MS.start(), Self::VALID_MS.end())
    }

    fn parse(written: &Value) -> Option<Self> {
        if is_word(written, AUTO) {
            return Some(Self::Auto);
        }
        as_whole_number(written).filter(|ms| Self::VALID_MS.contains(ms)).map(Self::Millis)
    }

    fn to_json(self) -> Value {
        match self {
            Self::Auto => AUTO.into(),
            Self::Millis(ms) => ms.into(),
        }
    }
}

/// A time in whole days.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Days(pub u32);

impl Days {
    const MAX: u32 = 3650;
}

impl SettingValue for Days {
    fn expected() -> String {
        format!("a whole number from 0 to {}", Self::MAX)
    }

    fn parse(written: &Value) -> Option<Self> {
        let days = u32::try_from(as_whole_number(written)?).ok()?;
        (days <= Self::MAX).then_some(Self(days))
    }

    fn to_json(self) -> Value {
        self.0.into()
    }
}

/// A rate limit; 0 means that there is none.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PerSecond(pub f64);

impl SettingValue for PerSecond {
    fn expected() -> String {
        "a number of 0 or more".to_owned()
    }

    fn parse(written: &Value) -> Option<Self> {
        let rate: f64 = written.as_f64().or_else(|| written.as_str()?.trim().parse().ok())?;
        (rate.is_finite() && rate >= 0.0).then_some(Self(rate))
    }

    fn to_json(self) -> Value {
        let rate = Value::from(self.0);
        as_whole_number(&rate).map_or(rate, Value::from)
    }
}

/// Whether a value is this word, without regard to case and separators: `OnDemand` and `on-demand` are `on_demand`.
fn is_word(written: &Value, word: &str) -> bool {
    written.as_str().is_some_and(|text| is_same_setting(&text.trim().replace(['-', ' '], ""), word))
}

/// `"a", "b" or "c"`.
fn one_of(words: &[&str]) -> String {
    let mut quoted: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
    let last = quoted.pop().unwrap_or_default();
    format!("{} or {last}", quoted.join(", "))
}
