//! Converts the TLS versions and cipher suites of a Gateway's server into the `tls.options` of a listener.

use crate::istio::field::Field;
use crate::kubernetes::Labels;

const MIN_VERSION: &str = "weft.internal/tls-min-version";
const MAX_VERSION: &str = "weft.internal/tls-max-version";
const CIPHER_SUITES: &str = "weft.internal/cipher-suites";
const TLS_1_2: &str = "TLSv1_2";
const TLS_1_3: &str = "TLSv1_3";

/// The suites of TLS 1.2 that weft supports, by their names in IANA's registry and in OpenSSL.
const SUITES: [(&str, &str); 6] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "ECDHE-ECDSA-AES256-GCM-SHA384"),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-ECDSA-CHACHA20-POLY1305"),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "ECDHE-RSA-AES128-GCM-SHA256"),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "ECDHE-RSA-AES256-GCM-SHA384"),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-RSA-CHACHA20-POLY1305"),
];

pub(super) fn read(tls: &Field<'_>) -> Labels {
    let min = tls.get("minProtocolVersion");
    let mut is_only_1_3 = false;
    match min.text() {
        None | Some("TLS_AUTO" | "TLSV1_2") => {}
        Some("TLSV1_3") => is_only_1_3 = true,
        Some("TLSV1_0" | "TLSV1_1") => min.narrow("a Gateway refuses TLS versions before 1.2"),
        Some(_) => min.report("expected TLSV1_2 or TLSV1_3"),
    }

    let listed = tls.get("cipherSuites");
    let mut names = listed.texts();
    // Neither mesh can restrict the suites of TLS 1.3.
    names.retain(|name| !name.starts_with("TLS_AES_") && !name.starts_with("TLS_CHACHA20_"));
    let suites: Vec<_> = names.iter().filter_map(|name| iana_name(name)).collect();
    if suites.len() < names.len() && !is_only_1_3 {
        listed.narrow("a Gateway offers only the suites with ECDHE, and AES-GCM or ChaCha20");
        is_only_1_3 = suites.is_empty();
    }

    let mut options = Labels::new();
    let max = tls.get("maxProtocolVersion");
    match max.text() {
        None | Some("TLS_AUTO" | "TLSV1_3") => {}
        Some("TLSV1_2") if !is_only_1_3 => options.extend([(MAX_VERSION.to_owned(), TLS_1_2.to_owned())]),
        Some(_) => max.report("no TLS version and cipher suite that a Gateway supports is left"),
    }
    if !suites.is_empty() && !is_only_1_3 {
        options.insert(CIPHER_SUITES.to_owned(), suites.join(","));
    }
    if is_only_1_3 || !options.is_empty() {
        options.insert(MIN_VERSION.to_owned(), if is_only_1_3 { TLS_1_3 } else { TLS_1_2 }.to_owned());
    }
    options
}

fn iana_name(name: &str) -> Option<&'static str> {
    SUITES.iter().find(|(iana, openssl)| name == *iana || name == *openssl).map(|(iana, _)| *iana)
}
