//! Recognizes the formats other than PEM in which CAs hand out certificates.

/// The object identifier of PKCS #7's signed data.
const SIGNED_DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
/// The same in Base64, in the first line of a block. Microsoft's CA gives such a block the label `CERTIFICATE`.
const SIGNED_DATA_TEXT: &[u8] = b"JKoZIhvcNAQcC";
/// The version with which a PKCS #12 file begins.
const VERSION_3: &[u8] = b"\x02\x01\x03";

/// If a file of certificates or a part of it has another format, an error with the command that converts it to PEM.
#[must_use]
pub fn other_than_pem(bytes: &[u8]) -> Option<String> {
    let text = super::pem(bytes);
    let mut starts = (0..text.len()).filter(|at| *at == 0 || text[at - 1] == b'\n');
    let (format, command) = starts.find_map(|at| format_of(&text[at..]))?;
    Some(format!("expected certificates in PEM, found {format}: convert the file with \"openssl {command} -in FILE\""))
}

fn format_of(part: &[u8]) -> Option<(&'static str, &'static str)> {
    if let [0x30, length @ 0x80..=0x83, rest @ ..] = part {
        return Some(match rest.get(usize::from(length - 0x80)..)? {
            content if content.starts_with(SIGNED_DATA) => ("PKCS #7 in DER", "pkcs7 -print_certs -inform DER"),
            content if content.starts_with(VERSION_3) => ("PKCS #12", "pkcs12 -nokeys"),
            _ => ("DER", "x509 -inform DER"),
        });
    }
    let is_signed_data = part.starts_with(b"MII") && part.get(7..)?.starts_with(SIGNED_DATA_TEXT);
    (is_signed_data || part.starts_with(b"-----BEGIN PKCS7")).then_some(("PKCS #7", "pkcs7 -print_certs"))
}
