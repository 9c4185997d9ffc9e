//! The framing of Consul's `state.bin`: a header, and then records of one type byte and one MessagePack value.

use std::collections::BTreeMap;

use super::ConvertError;
use super::packed::Packed;

pub(super) const RECORDS_MAX: usize = 10_000_000;

pub(super) const REGISTRATION: u8 = 0;
pub(super) const KEY: u8 = 2;
pub(super) const SESSION: u8 = 3;
pub(super) const QUERY: u8 = 7;
pub(super) const AUTOPILOT: u8 = 9;
pub(super) const INTENTION: u8 = 12;
pub(super) const CA_ROOT: u8 = 13;
pub(super) const CA_KEY: u8 = 14;
pub(super) const CA_CONFIG: u8 = 15;
pub(super) const TOKEN: u8 = 17;
pub(super) const POLICY: u8 = 19;
pub(super) const CONFIG_ENTRY: u8 = 22;
pub(super) const ROLE: u8 = 23;
pub(super) const BINDING_RULE: u8 = 25;
pub(super) const AUTH_METHOD: u8 = 27;
pub(super) const VIRTUAL_IP: u8 = 32;
pub(super) const PEERING: u8 = 35;
pub(super) const NAMESPACE: u8 = 65;
pub(super) const PARTITION: u8 = 69;

/// The records by their type. They stay encoded until they are used, because a decoded record is many times larger.
pub(super) struct Records<'a>(BTreeMap<u8, Vec<&'a [u8]>>);

impl<'a> Records<'a> {
    /// Checks that all records can be decoded.
    pub(super) fn split(state: &'a [u8]) -> Result<Self, ConvertError> {
        let mut rest = state;
        let header = Packed::read(&mut rest).map_err(ConvertError::DamagedHeader)?;
        if !matches!(header.get("LastIndex"), Packed::Number(_)) {
            return Err(ConvertError::NoLastIndex);
        }

        let mut records = BTreeMap::<u8, Vec<_>>::new();
        let mut count = 0;
        while let Some((kind, value)) = rest.split_first() {
            count += 1;
            if count > RECORDS_MAX {
                return Err(ConvertError::TooManyRecords);
            }
            let offset = state.len() - rest.len();
            rest = value;
            Packed::read(&mut rest).map_err(|reason| ConvertError::DamagedRecord { kind: *kind, offset, reason })?;
            records.entry(*kind).or_default().push(&value[..value.len() - rest.len()]);
        }
        Ok(Self(records))
    }

    /// Removes the records of a type.
    pub(super) fn take(&mut self, kind: u8) -> impl Iterator<Item = Packed> + Clone + use<'a> {
        let records = self.0.remove(&kind).unwrap_or_default();
        records.into_iter().map(|mut bytes| Packed::read(&mut bytes).expect("`split` has decoded these bytes"))
    }

    /// The types that have not been taken, each with the number of its records.
    pub(super) fn remaining(&self) -> Vec<(u8, usize)> {
        self.0.iter().map(|(kind, records)| (*kind, records.len())).collect()
    }
}
