//! DNS messages as the cache needs them: with a decoded header and question, and with records that stay bytes.

use hickory_proto::op::{Header, HeaderCounts, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder, BinEncodable as _};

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
