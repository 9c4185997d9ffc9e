//! DNS messages as the cache needs them: with a decoded header and question, and with records that stay bytes.

use hickory_proto::op::{self, Header, HeaderCounts, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder, BinEncodable as _};

/// The TTL of a stale record in seconds. It must be above 0 (RFC 8767, 4), and clients should soon see a failover.
const STALE_TTL: u32 = 1;

/// A query or an answer with exactly one question.
///
/// The records are passed on as they came. Encoded again, they might exceed the size that the client accepts.
#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) header: Header,
    pub(super) question: Query,
    records: Vec<u8>,
}

impl Message {
    /// Returns `None` unless the bytes begin with a header and a single question.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut decoder = BinDecoder::new(bytes);
        let header = Header::read(&mut decoder).ok()?;
        if header.counts.queries != 1 {
            return None;
        }

        // The records refer to names by their offset, so the question must keep its length when it is encoded again.
        // A compressed name would not.
        let question_start = decoder.index();
        let question = Query::read(&mut decoder).ok()?;
        if question.to_bytes().ok()? != decoder.slice_from(question_start).ok()? {
            return None;
        }

        Some(Self { header, question, records: bytes.get(decoder.index()..)?.to_vec() })
    }

    pub(super) fn to_bytes(&self) -> Option<Vec<u8>> {
        let mut bytes = self.header.to_bytes().ok()?;
        bytes.extend(self.question.to_bytes().ok()?);
        bytes.extend(&self.records);
        Some(bytes)
    }

    pub(super) fn is_query(&self) -> bool {
        self.header.message_type == MessageType::Query
    }

    /// Whether this query has EDNS options. Then its answer has them too, and may be larger.
    pub(super) fn uses_edns(&self) -> bool {
        self.header.counts.additionals != 0
    }

    /// Whether this message has the ID and the question of `query`, ignoring the case of the name.
    pub(super) fn is_answer_to(&self, query: &Self) -> bool {
        self.header.id == query.header.id && self.question == query.question
    }

    /// A copy of this answer with the ID and the spelling of another query for the same question.
    pub(super) fn reused_for(&self, query: &Self) -> Self {
        let mut header = self.header;
        header.metadata.id = query.header.id;
        Self { header, question: query.question.clone(), records: self.records.clone() }
    }

    /// This answer with the TTL of stale records. `None` if its records are damaged.
    pub(super) fn stale(&self) -> Option<Self> {
        let bytes = self.to_bytes()?;
        let first_record = bytes.len() - self.records.len();
        let mut decoder = BinDecoder::new(&bytes);
        decoder.read_slice(first_record).ok()?;

        let mut stale = self.clone();
        while !decoder.is_empty() {
            // The name is followed by the type, the class, the TTL and the length of the data.
            Name::read(&mut decoder).ok()?;
            let ttl_at = decoder.index() - first_record + 4;
            let fields = decoder.read_slice(10).ok()?.unverified();
            decoder.read_slice(usize::from(u16::from_be_bytes([fields[8], fields[9]]))).ok()?;

            // EDNS keeps its flags in the place of the TTL.
            if RecordType::from(u16::from_be_bytes([fields[0], fields[1]])) != RecordType::OPT {
                stale.records[ttl_at..ttl_at + 4].copy_from_slice(&STALE_TTL.to_be_bytes());
            }
        }
        Some(stale)
    }

    /// As much of an answer over TCP as the client of this query accepts over UDP, with TC if answers are missing.
    pub(super) fn fit(&self, whole: &[u8], size_max: usize) -> Option<Self> {
        let accepted = op::Message::from_vec(&self.to_bytes()?).ok()?.max_payload();
        let size_max = size_max.min(accepted.into());

        let mut answer = op::Message::from_vec(whole).ok()?;
        loop {
            let bytes = answer.to_vec().ok()?;
            if bytes.len() <= size_max {
                return Self::parse(&bytes);
            }

            // The client can ask for the addresses of SRV targets, so they go first.
            if answer.additionals.is_empty() {
                let count = answer.answers.len();
                answer.answers.truncate((count * size_max / bytes.len()).min(count.checked_sub(1)?));
                answer.metadata.truncation = true;
            }
            answer.additionals.clear();
        }
    }

    /// An answer to this query without any records.
    pub(super) fn empty_answer(&self, code: ResponseCode) -> Self {
        let mut metadata = Metadata::new(self.header.id, MessageType::Response, OpCode::Query);
        metadata.recursion_desired = self.header.recursion_desired;
        metadata.recursion_available = true;
        metadata.response_code = code;

        let counts = HeaderCounts { queries: 1, ..HeaderCounts::default() };
        Self { header: Header { metadata, counts }, question: self.question.clone(), records: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUESTION: &[u8] = b"\x02db\x06consul\0\0\x01\0\x01";
    /// EDNS with a size of 1,232 bytes.
    const OPT: &[u8] = &[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0];

    fn message(addresses: u8, ttl: u8, edns: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0, 1, 0, 0, 0, 1, 0, addresses, 0, 0, 0, u8::from(!edns.is_empty())];
        bytes.extend(QUESTION);
        for host in 0..addresses {
            bytes.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, ttl, 0, 4, 10, 0, 0, host]);
        }
        bytes.extend(edns);
        bytes
    }

    #[test]
    fn stale_records_have_a_short_ttl_above_zero() {
        for ttl in [0, 200] {
            let stale = Message::parse(&message(3, ttl, OPT)).unwrap().stale().unwrap();
            assert_eq!(stale.to_bytes().unwrap(), message(3, 1, OPT));
        }
    }

    #[test]
    fn a_client_gets_all_records_that_fit_into_its_datagram() {
        let fitted = |addresses: u8, edns: &[u8]| {
            let query = Message::parse(&message(0, 0, edns)).unwrap();
            let header = query.fit(&message(addresses, 0, edns), 4096).unwrap().header;
            (header.counts.answers, header.truncation)
        };
        assert_eq!([fitted(8, &[]), fitted(60, &[]), fitted(60, OPT)], [(8, false), (30, true), (60, false)]);
    }
}
