//! Builds DNS records.

use std::net::IpAddr;

use hickory_proto::rr::rdata::{CNAME, NS, PTR, SOA, SRV, TXT};
pub(crate) use hickory_proto::rr::{Name, Record};
use hickory_proto::rr::{RData, RecordType};

use crate::settings::Settings;

/// An A or AAAA record; `None` if the question asks for the other type.
pub(crate) fn address(name: &Name, ttl: u32, address: IpAddr, wanted: RecordType) -> Option<Record> {
    let (data, of) = match address {
        IpAddr::V4(address) => (RData::A(address.into()), RecordType::A),
        IpAddr::V6(address) => (RData::AAAA(address.into()), RecordType::AAAA),
    };
    wants(wanted, of).then(|| Record::from_rdata(name.clone(), ttl, data))
}

/// Whether a DNS question of type `asked` asks for records of type `of`.
pub(crate) fn wants(asked: RecordType, of: RecordType) -> bool {
    asked == of || asked == RecordType::ANY
}

pub(crate) fn cname(name: &Name, ttl: u32, target: Name) -> Record {
    Record::from_rdata(name.clone(), ttl, RData::CNAME(CNAME(target)))
}

pub(crate) fn srv(name: &Name, ttl: u32, weight: u16, port: u16, target: Name) -> Record {
    Record::from_rdata(name.clone(), ttl, RData::SRV(SRV::new(1, weight, port, target)))
}

pub(crate) fn ns(domain: &Name, ttl: u32, target: Name) -> Record {
    Record::from_rdata(domain.clone(), ttl, RData::NS(NS(target)))
}

pub(crate) fn ptr(name: &Name, target: Name) -> Record {
    Record::from_rdata(name.clone(), 0, RData::PTR(PTR(target)))
}

/// A TXT record with node metadata: `key=value`, or only the value for keys that start with `rfc1035-`. `None` if
/// the text exceeds the 64 KiB of a record.
pub(crate) fn txt(name: &Name, ttl: u32, key: &str, value: &str) -> Option<Record> {
    let text =
        if key.to_ascii_lowercase().starts_with("rfc1035-") { value.to_owned() } else { format!("{key}={value}") };
    // A character string in a TXT record holds at most 255 bytes (RFC 1035, 3.3).
    let pieces = TXT::try_new(text.as_bytes().chunks(255)).ok()?;
    Some(Record::from_rdata(name.clone(), ttl, RData::TXT(pieces)))
}

/// The SOA record of weft's domain. As in Consul, `serial` is the Unix time in seconds.
pub(crate) fn soa(settings: &Settings, serial: u32) -> Record {
    let below = |label: &str| settings.domain.prepend_label(label).unwrap_or_else(|_| settings.domain.clone());
    let soa = settings.soa;
    // The times in an SOA record are unsigned on the wire (RFC 1035, 3.3.13), but signed in the `hickory-proto`
    // library.
    let [refresh, retry, expire] = [soa.refresh, soa.retry, soa.expire].map(u32::cast_signed);
    let data = SOA::new(below("ns"), below("hostmaster"), serial, refresh, retry, expire, soa.min_ttl);
    Record::from_rdata(settings.domain.clone(), soa.min_ttl, RData::SOA(data))
}

/// Parses a host name as a fully qualified DNS name; `None` if it is invalid.
pub(crate) fn fully_qualified(host: &str) -> Option<Name> {
    let mut name = Name::from_str_relaxed(host).ok()?;
    name.set_fqdn(true);
    Some(name)
}
