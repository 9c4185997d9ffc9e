//! Request bodies.

use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;

/// The body of a request to an agent.
#[derive(Clone, Debug)]
pub(super) enum Body {
    Empty,
    Json(Bytes),
    Bytes(Bytes),
    File(Arc<File>),
}

/// The type in which hyper sends a request's body.
pub(super) type HyperBody = BoxBody<Bytes, io::Error>;

impl Body {
    pub(super) fn is_json(&self) -> bool {
        matches!(self, Self::Json(_))
    }

    pub(super) fn to_hyper(&self) -> HyperBody {
        match self {
            Self::Empty => in_memory(Bytes::new()),
            Self::Json(bytes) | Self::Bytes(bytes) => in_memory(bytes.clone()),
            Self::File(file) => stream_file(Arc::clone(file)),
        }
    }
}

fn in_memory(bytes: Bytes) -> HyperBody {
    Full::new(bytes).map_err(|never| match never {}).boxed()
}

/// Streams a file as a request body, from its current position. Blocking reads are fine here: the command has nothing
/// else to do.
fn stream_file(file: Arc<File>) -> HyperBody {
    const PIECE: usize = 256 * 1024;
    let frames = futures::stream::iter(std::iter::from_fn(move || {
        let mut piece = vec![0; PIECE];
        match (&*file).read(&mut piece) {
            Ok(0) => None,
            Ok(read) => {
                piece.truncate(read);
                Some(Ok(Frame::data(Bytes::from(piece))))
            }
            Err(error) => Some(Err(error)),
        }
    }));
    BodyExt::boxed(StreamBody::new(frames))
}
