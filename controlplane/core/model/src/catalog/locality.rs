//! The place of nodes and service instances. It is stored in their metadata, which all versions of weft keep.

use serde::{Deserialize, Serialize};

use super::{Meta, is_default};

/// The metadata keys of the region and the zone.
pub const LOCALITY_META: [&str; 2] = ["weft-region", "weft-zone"];

/// The place of a node or service instance. Empty: unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Locality {
    /// The region, such as `us-east-1`.
    #[serde(skip_serializing_if = "is_default")]
    pub region: String,
    /// The zone within the region.
    #[serde(skip_serializing_if = "is_default")]
    pub zone: String,
}

impl Locality {
    /// The locality in the metadata of a node or service; `None`: it is unknown.
    #[must_use]
    pub fn read(meta: &Meta) -> Option<Self> {
        let [region, zone] = LOCALITY_META.map(|key| meta.get(key).cloned().unwrap_or_default());
        Some(Self { region, zone }).filter(|locality| *locality != Self::default())
    }

    /// Adds the locality to the metadata of a node or service.
    pub fn write(self, meta: &mut Meta) {
        let both = LOCALITY_META.into_iter().zip([self.region, self.zone]);
        meta.extend(both.filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.to_owned(), value)));
    }

    /// How far `other` is from here: 0 in the same zone, 1 in the same region, else 2.
    #[must_use]
    pub fn distance(&self, other: Option<&Self>) -> u32 {
        let other = other.filter(|other| other.region == self.region);
        other.map_or(2, |other| u32::from(other.zone != self.zone))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locality_survives_in_metadata() {
        let locality = Locality { region: "eu".to_owned(), zone: "eu-1".to_owned() };
        let mut meta = Meta::new();
        assert_eq!(Locality::read(&meta), None);
        locality.clone().write(&mut meta);
        assert_eq!(Locality::read(&meta), Some(locality));
    }

    #[test]
    fn zones_of_different_regions_differ() {
        let place = |region: &str, zone: &str| Locality { region: region.to_owned(), zone: zone.to_owned() };
        let here = place("eu", "a");
        let others = [Some(place("eu", "a")), Some(place("eu", "b")), Some(place("us", "a")), None];
        assert_eq!(others.map(|other| here.distance(other.as_ref())), [0, 1, 2, 2]);
    }
}
