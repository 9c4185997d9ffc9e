//! DNS answers for nodes and service instances that are registered with a host name: a CNAME record, and the records of
//! its target if that is in weft's domain.

use hickory_proto::rr::{Name, Record, RecordType};

use super::{Question, Reply};
use crate::question::{ParsedName, parse_name};
use crate::record;

impl Question<'_> {
    /// A CNAME record for `host`, and the records of `host` if it is in weft's domain.
    pub(super) fn alias(&self, host: Name, ttl: u32) -> Reply {
        let mut answers = vec![record::cname(self.name, ttl, host.clone())];
        if self.kind != RecordType::CNAME {
            answers.extend(self.in_domain(&host).map(|reply| reply.answers).unwrap_or_default());
        }
        Reply { answers, ..Reply::default() }
    }

    /// The address records for the target `host` of an SRV record. Empty if `host` is outside weft's domain.
    pub(super) fn addresses_of_alias(&self, host: &Name, ttl: u32) -> Vec<Record> {
        let by_address = Question { kind: RecordType::ANY, ..*self };
        let found = by_address.in_domain(host).map(|reply| reply.answers).unwrap_or_default();
        let addresses = found
            .into_iter()
            .filter(|record| matches!(record.record_type(), RecordType::A | RecordType::AAAA | RecordType::CNAME));
        // Limit the TTL of each address record to that of the SRV record.
        addresses
            .map(|mut record| {
                record.ttl = record.ttl.min(ttl);
                record
            })
            .collect()
    }

    fn in_domain(&self, host: &Name) -> Option<Reply> {
        (parse_name(host, self.settings) != ParsedName::OutsideDomain).then(|| self.resolve(host))
    }
}
