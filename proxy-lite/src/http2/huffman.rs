//! The Huffman code of HPACK (RFC 7541, appendix B). It is canonical, so the lengths of its codes define it. Only
//! decoding is needed, because this proxy sends strings without Huffman coding.

use super::ParseError;

/// The length of the Huffman code of each byte, in bits; the last one is for the end of a string (EOS).
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28,
    28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12,
    10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6,
    5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22,
    22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20,
    22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28,
    27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28,
    27, 27, 27, 27, 27, 26, 30,
];

const END: u16 = 256;
const LENGTH_MAX: usize = 30;

/// The tables for decoding HPACK's Huffman code, computed from the lengths of the codes.
struct Code {
    /// All symbols (each byte, and the end of a string), in the order of their Huffman codes.
    symbols: [u16; 257],
    /// For each length of a Huffman code: the first code of this length, the number of such codes, and the index in
    /// `symbols` of the first one.
    first: [u32; LENGTH_MAX + 1],
    count: [u32; LENGTH_MAX + 1],
    start: [u32; LENGTH_MAX + 1],
    /// For each value of the next eight bits of the input: the symbol and the length of its Huffman code. A length of 0
    /// means that the code is longer than eight bits.
    short: [(u8, u8); 256],
}

static CODE: Code = code();

/// Builds the decoding tables at compile time, where `for` loops are not available.
const fn code() -> Code {
    let mut code = Code {
        symbols: [0; 257],
        first: [0; LENGTH_MAX + 1],
        count: [0; LENGTH_MAX + 1],
        start: [0; LENGTH_MAX + 1],
        short: [(0, 0); 256],
    };

    // A canonical code numbers the symbols consecutively, ordered by code length and then by value. For each further
    // bit of length, the next code is doubled.
    let mut next_code = 0_u32;
    let mut index = 0;
    let mut length = 1;
    while length <= LENGTH_MAX {
        next_code <<= 1;
        code.first[length] = next_code;
        code.start[length] = index;

        let mut symbol = 0_u16;
        while symbol <= END {
            if LENGTHS[symbol as usize] as usize == length {
                code.symbols[index as usize] = symbol;
                // A short code fills the entries of all bytes that begin with it.
                if length <= 8 {
                    let mut suffix = 0;
                    while suffix < 1 << (8 - length) {
                        code.short[(next_code as usize) << (8 - length) | suffix] = (symbol as u8, length as u8);
                        suffix += 1;
                    }
                }

                next_code += 1;
                index += 1;
                code.count[length] += 1;
            }
            symbol += 1;
        }
        length += 1;
    }
    code
}

/// Decodes a string in HPACK's Huffman code, and appends it to `out`.
///
/// # Errors
/// The string is invalid.
pub(super) fn decode(string: &[u8], out: &mut Vec<u8>) -> Result<(), ParseError> {
    const WRONG: ParseError = "the Huffman coding of a string is invalid";
    // The next bits to decode are the highest ones of `bits`.
    let mut bits = 0_u64;
    let mut bit_count = 0_u32;
    let mut rest = string.iter();
    loop {
        // Refill `bits` while another byte fits.
        while bit_count <= 56 {
            let Some(byte) = rest.next() else { break };
            bits |= u64::from(*byte) << (56 - bit_count);
            bit_count += 8;
        }

        // The last byte of a Huffman-coded string is padded with ones.
        if bit_count < 8 && (bit_count == 0 || bits >> (64 - bit_count) == (1 << bit_count) - 1) {
            return Ok(());
        }

        // One lookup decodes the codes of up to eight bits.
        let (symbol, length) = CODE.short[(bits >> 56) as usize];
        let (symbol, length) = match length {
            0 => long(bits).ok_or(WRONG)?,
            length => (symbol, u32::from(length)),
        };
        if length > bit_count {
            return Err(WRONG);
        }

        out.push(symbol);
        bits <<= length;
        bit_count -= length;
    }
}

/// The symbol of a Huffman code with more than eight bits. The end of a string (EOS) is not allowed.
fn long(bits: u64) -> Option<(u8, u32)> {
    (9..=LENGTH_MAX).find_map(|length| {
        let index = ((bits >> (64 - length)) as u32).checked_sub(CODE.first[length])?;
        let symbol = (index < CODE.count[length]).then(|| CODE.symbols[(CODE.start[length] + index) as usize])?;
        u8::try_from(symbol).ok().map(|symbol| (symbol, length as u32))
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(super) mod tests {
    use super::*;

    /// Encodes a string with HPACK's Huffman code, for tests only.
    pub(in crate::http2) fn encode(text: &[u8]) -> Vec<u8> {
        let mut bits = Vec::new();
        for byte in text {
            let length = usize::from(LENGTHS[usize::from(*byte)]);
            let index = CODE.symbols.iter().position(|symbol| *symbol == u16::from(*byte)).unwrap() as u32;
            let code = CODE.first[length] + index - CODE.start[length];
            bits.extend((0..length).rev().map(|bit| code >> bit & 1));
        }
        bits.resize(bits.len().next_multiple_of(8), 1);
        bits.chunks(8).map(|byte| byte.iter().fold(0, |sum, bit| sum << 1 | *bit as u8)).collect()
    }

    #[test]
    fn every_byte_survives_encoding_and_decoding() {
        let all: Vec<u8> = (0..=255).rev().chain(0..=255).collect();
        for text in [&b""[..], b"a", b"www.example.com", &all] {
            let mut out = Vec::new();
            decode(&encode(text), &mut out).unwrap();
            assert_eq!(out, text);
        }
        // RFC 7541, C.4.1
        assert_eq!(encode(b"www.example.com"), b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff");
    }

    #[test]
    fn invalid_strings_are_rejected() {
        for wrong in [&b"\xff"[..], b"\x18", b"\xff\xff\xff\xff", b"\xff\xff\xff\xfc", b"\x1f\xff"] {
            assert!(decode(wrong, &mut Vec::new()).is_err(), "{wrong:x?}");
        }
    }
}
