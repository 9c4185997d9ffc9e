//! The files of the web UI, compiled into the binary.

macro_rules! files {
    ($($path:literal,)*) => {
        &[$(($path, include_bytes!(concat!("../../ui/", $path))),)*]
    };
}

/// Each file below `api/ui/`, with its path and its content.
pub(super) const FILES: &[(&str, &[u8])] = files! {
    "index.html",
};
