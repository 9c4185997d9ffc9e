//! HPACK header blocks (RFC 7541), without IO.

use super::ParseError;
use super::huffman;
use super::table::{SIZE, STATIC, Table, VALUES_TO};
use crate::buffer;

const WRONG: ParseError = "a header block is invalid";

/// The first bits of each kind of entry in a header block (RFC 7541, 6).
const INDEXED: u8 = 0x80;
const LITERAL_WITH_INDEXING: u8 = 0x40;
const TABLE_SIZE_UPDATE: u8 = 0x20;
const LITERAL_NEVER_INDEXED: u8 = 0x10;
const LITERAL_WITHOUT_INDEXING: u8 = 0;

/// The maximum length of an encoded header block. A longer one ends the connection, and not only its stream, because a
/// block that is not decoded leaves the tables of both sides different.
pub(super) const BLOCK_MAX: usize = 1 << 20;

/// The number of headers that the HPACK encoder remembers after it has sent them once.
const SEEN: usize = 128;

/// The number of positions in a header block at which the encoder expects the same header as in the previous block.
const EXPECTED: usize = 32;

pub(super) struct Decoder {
    table: Table,
    /// Buffers for a decoded name and value.
    name: Vec<u8>,
    value: Vec<u8>,
}

/// Encodes headers with HPACK. A header is added to the dynamic table when it is sent for the second time, and takes
/// one byte from then on. This way, headers that never repeat, such as request ids, do not evict others.
pub(super) struct Encoder {
    table: Table,
    seen: [u32; SEEN],
    /// The index that was last sent at each position of a block, or 0. The table may have changed since then.
    expected: [u8; EXPECTED],
    /// The number of headers in the current block so far.
    position: usize,
    /// The size of HPACK's dynamic table has changed, and the peer was not told yet.
    resized: bool,
}

impl Decoder {
    pub(super) const fn new() -> Self {
        Self { table: Table::new(), name: Vec::new(), value: Vec::new() }
    }

    /// Calls `each` with each header of an HPACK header block. After an error, this dynamic table differs from the
    /// peer's, and the connection has to end.
    ///
    /// # Errors
    /// The header block is invalid.
    pub(super) fn decode(&mut self, mut block: &[u8], mut each: impl FnMut(&[u8], &[u8])) -> Result<(), ParseError> {
        let mut may_resize = true;
        while let Some(first) = block.first().copied() {
            if first & INDEXED != 0 {
                // The whole header is in the static or the dynamic table.
                let (name, value) = self.table.get(integer(&mut block, 7)?).ok_or(WRONG)?;
                each(name, value);
            } else if first & 0xe0 == TABLE_SIZE_UPDATE {
                let size = integer(&mut block, 5)?;
                // An update must precede all headers, and this side allows no more than the default size.
                if !may_resize || size > SIZE {
                    return Err(WRONG);
                }
                self.table.resize(size);
                continue;
            } else {
                // A literal value, whose name is an index, or a literal too if the index is 0.
                let is_kept = first & LITERAL_WITH_INDEXING != 0;
                let index = integer(&mut block, if is_kept { 6 } else { 4 })?;
                buffer::clear(&mut self.name);
                buffer::clear(&mut self.value);
                match index {
                    0 => string(&mut block, &mut self.name)?,
                    index => self.name.extend_from_slice(self.table.get(index).ok_or(WRONG)?.0),
                }
                string(&mut block, &mut self.value)?;

                if is_kept {
                    self.table.insert(0, &self.name, &self.value);
                }
                each(&self.name, &self.value);
            }
            may_resize = false;
        }
        Ok(())
    }
}

/// Decodes an integer of an HPACK header block (RFC 7541, 5.1).
fn integer(block: &mut &[u8], prefix: u32) -> Result<usize, ParseError> {
    let mut next = || {
        let (first, rest) = block.split_first().ok_or(WRONG)?;
        *block = rest;
        Ok::<_, ParseError>(usize::from(*first))
    };
    let most = (1 << prefix) - 1;
    let mut value = next()? & most;
    if value < most {
        return Ok(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(WRONG)
}

/// Decodes a string of an HPACK header block (RFC 7541, 5.2).
fn string(block: &mut &[u8], out: &mut Vec<u8>) -> Result<(), ParseError> {
    let is_coded = block.first().is_some_and(|first| first & 0x80 != 0);
    let length = integer(block, 7)?;
    let (string, rest) = block.split_at_checked(length).ok_or(WRONG)?;
    *block = rest;
    if is_coded {
        return huffman::decode(string, out);
    }
    out.extend_from_slice(string);
    Ok(())
}

impl Encoder {
    pub(super) const fn new() -> Self {
        Self { table: Table::new(), seen: [0; SEEN], expected: [0; EXPECTED], position: 0, resized: false }
    }

    /// Applies the maximum size of HPACK's dynamic table that the peer allows.
    pub(super) fn resize(&mut self, size: usize) {
        self.resized |= size.min(SIZE) != self.table.size_max;
        self.table.resize(size.min(SIZE));
    }

    /// Begins an HPACK header block. If the size of the dynamic table has changed, the block tells the peer the new
    /// size.
    pub(super) fn begin(&mut self, out: &mut Vec<u8>) {
        self.position = 0;
        if std::mem::take(&mut self.resized) {
            write_integer(out, TABLE_SIZE_UPDATE, 5, self.table.size_max);
        }
    }

    /// Appends the header that the previous block had at this position, if `recognize` returns something for its name
    /// and value. The heads of a connection are much alike, and one comparison is cheaper than parsing and hashing a line.
    pub(super) fn encode_expected<T>(
        &mut self,
        out: &mut Vec<u8>,
        recognize: impl FnOnce(&[u8], &[u8]) -> Option<T>,
    ) -> Option<T> {
        let index = usize::from(*self.expected.get(self.position)?);
        let (name, value) = self.table.get(index)?;
        let recognized = recognize(name, value)?;

        self.position += 1;
        write_integer(out, INDEXED, 7, index);
        Some(recognized)
    }

    /// Appends a header to an HPACK header block: as an index if a table has it, and as a literal otherwise. The name
    /// must be in lower case.
    pub(super) fn encode(&mut self, name: &[u8], value: &[u8], out: &mut Vec<u8>) {
        // Most of these values have a few bytes, for which a loop is quicker than `memcmp`.
        let is_next = |known_name: &[u8], known_value: &[u8]| {
            (known_value.len() == value.len() && known_value.iter().eq(value) && known_name == name).then_some(())
        };
        if self.encode_expected(out, is_next).is_some() {
            return;
        }

        // Request IDs do not repeat, so no table is searched for them.
        let index = if name == b"x-request-id" {
            out.push(LITERAL_WITHOUT_INDEXING);
            write_string(out, name);
            write_string(out, value);
            0
        } else {
            self.encode_unexpected(name, value, out)
        };
        if let Some(expected) = self.expected.get_mut(self.position) {
            *expected = u8::try_from(index).unwrap_or(0);
        }
        self.position += 1;
    }

    /// Searches the tables for a header, and appends it. Returns its index, or 0 for a literal.
    #[inline(never)]
    fn encode_unexpected(&mut self, name: &[u8], value: &[u8], out: &mut Vec<u8>) -> usize {
        let name_index = static_index(name);
        if let Some(first) = name_index
            && let Some(index) = static_index_with_value(first, name, value)
        {
            write_integer(out, INDEXED, 7, index);
            return index;
        }

        // Secrets are not added to HPACK's dynamic table, because the size of a header block would help to guess them.
        let is_secret = matches!(name, b"authorization" | b"proxy-authorization" | b"cookie" | b"set-cookie");
        let hash = hash(name, value);
        if !is_secret && let Some(index) = self.table.find(hash, name, value) {
            write_integer(out, INDEXED, 7, index);
            return index;
        }

        // A header enters the dynamic table when it is seen for the second time.
        let seen = &mut self.seen[hash as usize % SEEN];
        let is_kept = !is_secret && *seen == hash;
        *seen = hash;
        let (mark, prefix) = if is_kept {
            (LITERAL_WITH_INDEXING, 6)
        } else if is_secret {
            (LITERAL_NEVER_INDEXED, 4)
        } else {
            (LITERAL_WITHOUT_INDEXING, 4)
        };

        write_integer(out, mark, prefix, name_index.unwrap_or(0));
        if name_index.is_none() {
            write_string(out, name);
        }
        write_string(out, value);
        if is_kept {
            self.table.insert(hash, name, value);
        }
        0
    }
}

fn write_string(out: &mut Vec<u8>, string: &[u8]) {
    write_integer(out, 0, 7, string.len());
    out.extend_from_slice(string);
}

fn write_integer(out: &mut Vec<u8>, mark: u8, prefix: u32, value: usize) {
    let most = (1 << prefix) - 1;
    if value < most {
        return out.push(mark | value as u8);
    }
    out.push(mark | most as u8);
    let mut rest = value - most;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// The hash of a header. It is never 0, which marks an unused place in `seen`. Different headers with the same hash
/// only cost a comparison.
fn hash(name: &[u8], value: &[u8]) -> u32 {
    let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    let hash = [name, value].into_iter().fold(0, |hash, text| {
        let (words, rest) = text.as_chunks::<8>();
        let hash = words.iter().fold(hash, |hash, word| mix(hash, u64::from_le_bytes(*word)));
        mix(hash, rest.iter().fold(text.len() as u64, |word, byte| word << 8 | u64::from(*byte)))
    });
    (hash >> 32) as u32 | 1 << 31
}

/// The index of a whole header in HPACK's static table. `first` is the first index with its name.
#[inline]
fn static_index_with_value(first: usize, name: &[u8], value: &[u8]) -> Option<usize> {
    if first > VALUES_TO {
        return None;
    }
    let mut same_name = STATIC[first - 1..].iter().take_while(|(known, _)| known.as_bytes() == name);
    let offset = same_name.position(|(_, known)| known.as_bytes() == value)?;
    Some(first + offset)
}

/// The first index of a header's name in HPACK's static table. Rare names are left out, and are sent as literals.
fn static_index(name: &[u8]) -> Option<usize> {
    Some(match name {
        b":authority" => 1,
        b":method" => 2,
        b":path" => 4,
        b":scheme" => 6,
        b":status" => 8,

        b"accept-encoding" => 16,
        b"accept-language" => 17,
        b"accept" => 19,
        b"authorization" => 23,
        b"cache-control" => 24,
        b"content-encoding" => 26,
        b"content-length" => 28,
        b"content-type" => 31,
        b"cookie" => 32,
        b"date" => 33,
        b"etag" => 34,
        b"last-modified" => 44,
        b"location" => 46,
        b"proxy-authorization" => 49,
        b"server" => 54,
        b"set-cookie" => 55,
        b"user-agent" => 58,
        b"vary" => 59,
        b"via" => 60,
        _ => return None,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::huffman::tests::encode as coded;
    use super::*;

    fn decoded(decoder: &mut Decoder, block: &[u8]) -> Result<String, ParseError> {
        let mut text = String::new();
        decoder.decode(block, |name, value| {
            text += &format!("{}: {}\n", String::from_utf8_lossy(name), String::from_utf8_lossy(value));
        })?;
        Ok(text)
    }

    #[test]
    fn static_indexes_match_the_static_table() {
        for (position, (name, _)) in STATIC.iter().enumerate() {
            if let Some(index) = static_index(name.as_bytes()) {
                assert_eq!(STATIC[index - 1].0, *name);
                assert!(index <= position + 1);
            }
        }
    }

    #[test]
    fn examples_of_the_rfc_are_read() {
        // The example of RFC 7541, C.4: three requests on one connection.
        let mut decoder = Decoder::new();
        let host = coded(b"www.example.com");
        let first = [b"\x82\x86\x84\x41\x8c".as_slice(), &host].concat();
        let wanted = ":method: GET\n:scheme: http\n:path: /\n:authority: www.example.com\n";
        assert_eq!(decoded(&mut decoder, &first).unwrap(), wanted);
        let second = [b"\x82\x86\x84\xbe\x58\x86".as_slice(), &coded(b"no-cache")].concat();
        assert_eq!(decoded(&mut decoder, &second).unwrap(), format!("{wanted}cache-control: no-cache\n"));
        let third = b"\x82\x87\x85\xbf\x40\x0acustom-key\x0ccustom-value";
        assert!(decoded(&mut decoder, third).unwrap().ends_with("www.example.com\ncustom-key: custom-value\n"));
    }

    #[test]
    fn invalid_header_blocks_are_rejected() {
        for wrong in [
            &b"\x80"[..],
            b"\xbe",
            b"\xff\xff\xff\xff\xff\x01",
            b"\x40\x01",
            b"\x40\x05ab",
            b"\x82\x20",
            b"\x3f\xe2\x1f",
            b"\x00\x01a\xff",
        ] {
            assert!(decoded(&mut Decoder::new(), wrong).is_err(), "{wrong:x?}");
        }
    }

    #[test]
    fn encoded_headers_are_decoded_after_any_other_headers() {
        let mut rng = weft_testkit::seeded();
        let mut draw = |most: usize| rand::RngExt::random_range(&mut rng, 0..most);
        let mut encoder = Encoder::new();
        let mut decoder = Decoder::new();
        for _ in 0..2000 {
            if draw(50) == 0 {
                encoder.resize(draw(6000));
            }
            let mut block = Vec::new();
            let mut wanted = String::new();
            encoder.begin(&mut block);
            for _ in 0..draw(12) {
                let name = STATIC[draw(STATIC.len())].0;
                let name = if draw(3) == 0 { format!("x-{}", draw(20)) } else { name.to_owned() };
                let length_max = if draw(20) == 0 { 5000 } else { 5 };
                let value = "v".repeat(draw(length_max));
                encoder.encode(name.as_bytes(), value.as_bytes(), &mut block);
                wanted += &format!("{name}: {value}\n");
            }
            assert_eq!(decoded(&mut decoder, &block).unwrap(), wanted);
        }
    }

    #[test]
    fn repeated_headers_take_one_byte() {
        let mut encoder = Encoder::new();
        let mut sizes = Vec::new();
        for _ in 0..3 {
            let mut block = Vec::new();
            encoder.encode(b"user-agent", b"curl", &mut block);
            encoder.encode(b"authorization", b"secret", &mut block);
            sizes.push(block.len());
        }
        assert_eq!(sizes, [7 + 9, 6 + 9, 1 + 9]);
    }
}
