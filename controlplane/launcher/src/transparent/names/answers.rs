//! The agent's last answer to each DNS question, and the format of the file that keeps them across restarts. No IO.

use std::collections::BTreeMap;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::BinEncodable as _;

use super::message::Message;

/// The number of cached answers. Beyond it, the least recently used one is evicted.
const ANSWERS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Answers {
    entries: BTreeMap<Key, Entry>,
    /// Counts the uses of all entries, to order them by their last use.
    uses: u64,
    unsaved: Change,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The name in wire format and in lower case.
    name: Vec<u8>,
    record_type: u16,
    class: u16,
    uses_edns: bool,
}

struct Entry {
    answer: Message,
    last_use: u64,
}

/// How much the answers differ from those that were saved, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::transparent) enum Change {
    #[default]
    None,
    /// A known question was answered again. The agent shuffles its records, so they change all the time.
    Records,
    /// A question was added or removed.
    Names,
}

impl Key {
    fn new(question: &Query, uses_edns: bool) -> Option<Self> {
        Some(Self {
            name: question.name.to_lowercase().to_bytes().ok()?,
            record_type: question.query_type.into(),
            class: question.query_class.into(),
            uses_edns,
        })
    }
}

impl Answers {
    /// Caches a successful answer, or forgets a name that the answer says does not exist. Other answers change nothing.
    pub(super) fn update(&mut self, answer: &Message, uses_edns: bool) {
        let Some(key) = Key::new(&answer.question, uses_edns) else { return };
        let count_before = self.entries.len();

        let code = answer.header.response_code;
        if code == ResponseCode::NoError {
            self.uses += 1;
            self.entries.insert(key, Entry { answer: answer.clone(), last_use: self.uses });
        } else if code == ResponseCode::NXDomain {
            self.entries.retain(|cached, _| cached.name != key.name);
        } else {
            return;
        }

        let change = if self.entries.len() == count_before { Change::Records } else { Change::Names };
        self.unsaved = self.unsaved.max(change);

        if self.entries.len() > ANSWERS_MAX {
            self.evict_least_recently_used();
        }
    }

    fn evict_least_recently_used(&mut self) {
        let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.last_use).map(|(key, _)| key.clone());
        if let Some(key) = oldest {
            self.entries.remove(&key);
        }
    }

    /// The last answer to the same question, with the ID and the spelling of this query.
    pub(super) fn get(&mut self, query: &Message) -> Option<Message> {
        let entry = self.entries.get_mut(&Key::new(&query.question, query.uses_edns())?)?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(entry.answer.reused_for(query))
    }

    /// Whether this is an A question whose name has a cached AAAA answer, or the other way round.
    pub(super) fn has_other_address_family(&self, question: &Query) -> bool {
        let other_type = match (question.query_class, question.query_type) {
            (DNSClass::IN, RecordType::A) => RecordType::AAAA,
            (DNSClass::IN, RecordType::AAAA) => RecordType::A,
            _ => return false,
        };

        let other_question = Query::query(question.name.clone(), other_type);
        let mut keys = [false, true].into_iter().filter_map(|uses_edns| Key::new(&other_question, uses_edns));
        keys.any(|key| self.entries.contains_key(&key))
    }

    /// Returns the content for the file if the answers have changed by at least `threshold`, and counts them as saved.
    /// Each answer follows its length in two bytes, and one byte that says whether its query used EDNS.
    pub(super) fn take_unsaved(&mut self, threshold: Change) -> Option<Vec<u8>> {
        if self.unsaved < threshold {
            return None;
        }
        self.unsaved = Change::None;

        let mut file = Vec::new();
        for (key, entry) in &self.entries {
            if let Some(answer) = entry.answer.to_bytes()
                && let Ok(length) = u16::try_from(answer.len())
            {
                file.extend(length.to_be_bytes());
                file.push(key.uses_edns.into());
                file.extend(answer);
            }
        }
        Some(file)
    }

    /// Loads what [`Self::take_unsaved`] has returned, skipping what is damaged.
    pub(super) fn restore(&mut self, mut file: &[u8]) {
        while let Some((&[high, low, uses_edns], rest)) = file.split_first_chunk()
            && let Some((answer, rest)) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())
        {
            if let Some(answer) = Message::parse(answer) {
                self.update(&answer, uses_edns != 0);
            }
            file = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(id: u8, name: &[u8], kind: u8) -> Message {
        Message::parse(&[&[0, id, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0], name, &[0, kind, 0, 1]].concat()).unwrap()
    }

    fn answer_with_record(query: &Message) -> Vec<u8> {
        let record = vec![0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 10, 0, 0, 41];
        [query.empty_answer(ResponseCode::NoError).to_bytes().unwrap(), record].concat()
    }

    #[test]
    fn a_saved_answer_serves_the_same_question_in_any_spelling() {
        let first = query(1, b"\x02db\x06consul\0", 1);
        let again = query(2, b"\x02dB\x06CONSUL\0", 1);
        let mut answers = Answers::default();
        answers.update(&Message::parse(&answer_with_record(&first)).unwrap(), false);

        let mut restored = Answers::default();
        restored.restore(&answers.take_unsaved(Change::Names).unwrap());
        assert_eq!(answers.take_unsaved(Change::Records), None);
        assert_eq!(restored.get(&again).unwrap().to_bytes().unwrap(), answer_with_record(&again));

        let ipv6 = query(3, b"\x02db\x06consul\0", 28);
        assert!(restored.get(&ipv6).is_none() && restored.has_other_address_family(&ipv6.question));
        restored.update(&ipv6.empty_answer(ResponseCode::NXDomain), false);
        assert!(restored.get(&again).is_none());
    }

    #[test]
    fn the_cache_is_bounded_and_survives_any_bytes() {
        let mut answers = Answers::default();
        let name = |number: usize| [&[5], format!("{number:05}").as_bytes(), &[0]].concat();
        for number in 0..ANSWERS_MAX + 5 {
            answers.update(&query(1, &name(number), 1).empty_answer(ResponseCode::NoError), false);
            assert!(answers.get(&query(1, &name(0), 1)).is_some());
        }
        assert_eq!(answers.entries.len(), ANSWERS_MAX);

        let whole = query(1, b"\x02db\x06consul\0", 1).to_bytes().unwrap();
        for position in 0..whole.len() {
            assert!(Message::parse(&whole[..position]).is_none());
            for byte in [0, 1, 63, 64, 255] {
                let mut damaged = whole.clone();
                damaged[position] = byte;
                if let Some(message) = Message::parse(&damaged) {
                    answers.update(&message, false);
                    assert!(answers.get(&message).is_none_or(|answer| answer.is_answer_to(&message)));
                }
            }
        }
    }
}
