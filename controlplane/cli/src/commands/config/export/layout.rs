//! The names of exported files. Different entries have different names, also where a file system ignores letter case.

use std::path::PathBuf;

use crate::folder::kind_and_name;

/// Longer names end with a checksum instead.
const NAME_BYTES_MAX: usize = 120;
/// Names that Windows reserves, also with a digit or an extension.
const DEVICES: [&str; 6] = ["con", "prn", "aux", "nul", "com", "lpt"];

/// The file of the entry `KIND/NAME`, with a folder for its kind, and one for its namespace.
pub(crate) fn path(object: &str, extension: &str) -> PathBuf {
    let (kind, name) = kind_and_name(object);
    let stem = match name
        .split_once('/')
        .filter(|(first, rest)| !first.is_empty() && !first.contains('.') && !rest.is_empty())
    {
        Some((namespace, local)) => format!("{kind}/{}/{}", escaped(namespace), escaped(local)),
        None if name.is_empty() => kind.to_owned(),
        None => format!("{kind}/{}", escaped(name)),
    };
    format!("{stem}.{extension}").into()
}

fn escaped(name: &str) -> String {
    let first = name.split('.').next().unwrap_or_default();
    let is_special = first.is_empty() || DEVICES.contains(&first.trim_end_matches(|c: char| c.is_ascii_digit()));
    let escape = |(at, byte): (usize, u8)| match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' if at > 0 || !is_special => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let mut text: String = name.bytes().enumerate().map(escape).collect();
    if text.len() <= NAME_BYTES_MAX {
        return text;
    }
    let mut checksum = flate2::Crc::new();
    checksum.update(name.as_bytes());
    text.truncate(NAME_BYTES_MAX);
    format!("{text}-{:08x}", checksum.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_gives_a_visible_file_inside_the_folder() {
        for (object, wanted) in [
            ("default-policy", "default-policy.hcl"),
            ("k/web.v2", "k/web.v2.hcl"),
            ("k/Web", "k/%57eb.hcl"),
            ("k/shop/*", "k/shop/%2A.hcl"),
            ("k/../../x", "k/%2E.%2F..%2Fx.hcl"),
            ("k//x", "k/%2Fx.hcl"),
            ("k/a/..", "k/a/%2E..hcl"),
            ("k/com1", "k/%63om1.hcl"),
        ] {
            assert_eq!(path(object, "hcl"), PathBuf::from(wanted));
        }
        let [one, other] = ["a", "b"].map(|end| escaped(&("é".repeat(200) + end)));
        assert!(one != other && one.len() < 140);
    }
}
