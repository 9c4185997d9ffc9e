//! Writes MessagePack. `rmp` chooses the shortest form of each number and length.

use std::io;

use rmp::encode::{self, ByteBuf};

use crate::encoder::{Container, Scalar, Sink};

const PIECE_BYTES: usize = 64 << 10;

pub(super) struct Writer<'a> {
    bytes: ByteBuf,
    /// The number of open lists and maps.
    depth: usize,
    uncounted: Vec<Uncounted>,
    /// Where full pieces go.
    out: Option<&'a mut dyn io::Write>,
    written: io::Result<()>,
}

/// An open list or map whose length was not known at its beginning. Its header is inserted when it is closed.
struct Uncounted {
    depth: usize,
    start: usize,
    length: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(prefix: Vec<u8>, out: Option<&'a mut dyn io::Write>) -> Self {
        Self { bytes: prefix.into(), depth: 0, uncounted: Vec::new(), out, written: Ok(()) }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes.into_vec()
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.write_piece();
        self.written
    }

    fn write_piece(&mut self) {
        let Some(out) = &mut self.out else { return };
        if self.written.is_ok() {
            self.written = out.write_all(self.bytes.as_slice());
        }
        self.bytes.as_mut_vec().clear();
    }
}

fn header(bytes: &mut ByteBuf, container: Container, length: usize) {
    let length = u32::try_from(length).expect("no list or map has four billion items");
    let Ok(_) = match container {
        Container::List => encode::write_array_len(bytes, length),
        Container::Map => encode::write_map_len(bytes, length),
    };
}

impl Sink for Writer<'_> {
    fn scalar(&mut self, value: Scalar<'_>) {
        let bytes = &mut self.bytes;
        // Writing into memory cannot fail.
        match value {
            Scalar::Null => _ = encode::write_nil(bytes),
            Scalar::UnitStruct => header(bytes, Container::List, 0),
            Scalar::Bool(value) => _ = encode::write_bool(bytes, value),
            Scalar::Unsigned(number) => _ = encode::write_uint(bytes, number),
            Scalar::Signed(number) => _ = encode::write_sint(bytes, number),
            Scalar::F32(number) => _ = encode::write_f32(bytes, number),
            Scalar::F64(number) => _ = encode::write_f64(bytes, number),
            Scalar::Bytes(content) => _ = encode::write_bin(bytes, content),
        }
    }

    fn string(&mut self, text: &str) {
        let Ok(()) = encode::write_str(&mut self.bytes, text);
    }

    fn open(&mut self, container: Container, length: Option<usize>) {
        self.depth += 1;
        match length {
            Some(length) => header(&mut self.bytes, container, length),
            None => self.uncounted.push(Uncounted { depth: self.depth, start: self.bytes.as_slice().len(), length: 0 }),
        }
    }

    fn item(&mut self) {
        match self.uncounted.last_mut() {
            Some(innermost) => innermost.length += usize::from(innermost.depth == self.depth),
            None if self.bytes.as_slice().len() >= PIECE_BYTES => self.write_piece(),
            None => {}
        }
    }

    fn key(&mut self) {
        self.item();
    }

    fn field(&mut self, name: &'static str) {
        self.string(name);
    }

    fn close(&mut self, container: Container) {
        if let Some(closed) = self.uncounted.pop_if(|innermost| innermost.depth == self.depth) {
            let items = self.bytes.as_mut_vec().split_off(closed.start);
            header(&mut self.bytes, container, closed.length);
            self.bytes.as_mut_vec().extend_from_slice(&items);
        }
        self.depth -= 1;
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
