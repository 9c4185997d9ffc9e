//! The field `Partition` of Consul Enterprise. There is one partition, `default`.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use weft_names::PARTITION;

/// A field that may only name the partition `default`. If another name were ignored, the request would act on the objects of
/// `default`.
#[derive(Clone, Copy, Debug, Default)]
pub struct DefaultPartition;

impl<'de> Deserialize<'de> for DefaultPartition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        check_partition(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        Ok(Self)
    }
}

pub(super) fn check_partition(name: &str) -> Result<(), String> {
    if name.is_empty() || name == PARTITION {
        return Ok(());
    }
    Err(format!("the only partition is {PARTITION:?}, not {name:?}: remove the field"))
}
