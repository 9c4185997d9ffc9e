//! The releases of weft, each of which has its own defaults.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::feature::{VERSION_0_2, VERSION_0_3, VERSION_0_4, VERSION_0_5};

/// The release that created a cluster or a Kubernetes installation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Release {
    #[default]
    #[serde(rename = "0.1")]
    V0_1,
    #[serde(rename = "0.2")]
    V0_2,
    #[serde(rename = "0.3")]
    V0_3,
    #[serde(rename = "0.4")]
    V0_4,
    /// A newer controller may report a later release, whose defaults are closest to these.
    #[serde(rename = "0.5", other)]
    V0_5,
}

impl Release {
    pub const ALL: [Self; 5] = [Self::V0_1, Self::V0_2, Self::V0_3, Self::V0_4, Self::V0_5];
    pub const CURRENT: Self = Self::V0_5;

    /// The feature level that a cluster records when this release creates it. Version 0.1 recorded none.
    #[must_use]
    pub const fn level(self) -> u32 {
        match self {
            Self::V0_1 => 0,
            Self::V0_2 => VERSION_0_2,
            Self::V0_3 => VERSION_0_3,
            Self::V0_4 => VERSION_0_4,
            Self::V0_5 => VERSION_0_5,
        }
    }

    /// The release that creates clusters at this feature level.
    #[must_use]
    pub fn of_level(level: u32) -> Self {
        Self::ALL.into_iter().rfind(|release| release.level() <= level).unwrap_or_default()
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V0_1 => "0.1",
            Self::V0_2 => "0.2",
            Self::V0_3 => "0.3",
            Self::V0_4 => "0.4",
            Self::V0_5 => "0.5",
        })
    }
}
