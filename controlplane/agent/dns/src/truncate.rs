//! Shortens DNS answers to the size limit of UDP or TCP.

use std::collections::BTreeSet;

use hickory_proto::op::Message;
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};

use crate::settings::Settings;

/// The maximum size of a DNS message over UDP without EDNS (RFC 1035, 2.3.4).
const PLAIN_MAX: usize = 512;

/// The maximum size of a DNS message over UDP with EDNS. Larger datagrams are more likely to lose fragments.
pub(crate) const PAYLOAD_MAX: u16 = 4096;

/// The maximum size of a DNS message over TCP, whose length field has two bytes.
const TCP_MAX: usize = u16::MAX as usize;

/// The transport protocol of a DNS request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// The size limit of a DNS answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeLimit {
    /// The maximum size of the DNS answer in bytes.
    pub(crate) length: usize,
    /// The maximum number of service instances in a DNS answer without EDNS; `None` for other answers. The order is
    /// random, so other clients get other instances.
    instances: Option<usize>,
}

impl SizeLimit {
    /// The size limit of DNS answers over a transport. `payload` is the maximum UDP size from the EDNS record of the
    /// request.
    pub(crate) fn new(transport: Transport, payload: Option<u16>, settings: &Settings) -> Self {
        let length = match transport {
            Transport::Tcp => TCP_MAX,
            Transport::Udp => usize::from(payload.unwrap_or(0).min(PAYLOAD_MAX)).max(PLAIN_MAX),
        };
        Self { length, instances: (length == PLAIN_MAX).then_some(settings.udp_answer_limit.max(1)) }
    }
}

/// Removes records until the DNS answer fits into the size limit, and encodes it. `None` if it cannot be encoded, or is
/// too large even without answers. With `lists_instances`, each answer record is a service instance, and any limit on
/// their number applies first. The TC flag is set only if answer records were removed and `enable_truncate` is on.
pub(crate) fn truncate(
    mut message: Message,
    size_limit: SizeLimit,
    lists_instances: bool,
    settings: &Settings,
) -> Option<Vec<u8>> {
    let original_answers = message.answers.len();
    let max_bytes = size_limit.length;
    if lists_instances
        && let Some(max_instances) = size_limit.instances
        && max_instances < original_answers
    {
        keep_first(&mut message, max_instances);
    }

    loop {
        message.metadata.truncation = settings.enable_truncate && message.answers.len() < original_answers;
        let bytes = encode(&message, settings.disable_compression)?;
        if bytes.len() <= max_bytes {
            return Some(bytes);
        }

        // Additional records are removed together with their answers, but the last answer outlasts them.
        match (message.answers.len(), message.additionals.len()) {
            (0, 0) => return None,
            (1, 0) => message.answers.clear(),
            (0 | 1, additionals) => message.additionals.truncate(additionals / 2),
            (answers, _) => {
                let estimated_to_fit = answers * max_bytes / bytes.len();
                keep_first(&mut message, estimated_to_fit.clamp(1, answers - 1));
            }
        }
    }
}

/// Keeps the first answer records of a DNS message and the additional records that belong to them.
fn keep_first(message: &mut Message, answers: usize) {
    message.answers.truncate(answers);
    let targets: BTreeSet<&Name> = message.answers.iter().map(target).collect();
    let mut kept = std::mem::take(&mut message.additionals);
    kept.retain(|record| targets.contains(&record.name));
    message.additionals = kept;
}

/// The name of the additional records that belong to an answer record.
fn target(record: &Record) -> &Name {
    if let RData::SRV(srv) = &record.data {
        &srv.target
    } else if let RData::NS(ns) = &record.data {
        &ns.0
    } else {
        &record.name
    }
}

fn encode(message: &Message, plain: bool) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(PLAIN_MAX);
    let mut encoder = BinEncoder::new(&mut bytes);
    if plain {
        encoder.set_name_encoding(NameEncoding::Uncompressed);
    }
    message.emit(&mut encoder).ok()?;
    Some(bytes)
}
