//! Why a signing request is refused.

/// The maximum length of a CSR in PEM, far above that of any valid CSR.
pub(super) const MAX_LENGTH: usize = 16 * 1024;

/// Why a signing request was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CsrFault {
    /// The CSR is longer than `MAX_LENGTH`.
    #[error("larger than {MAX_LENGTH} bytes")]
    TooLarge,
    /// The CSR's text is not exactly one PEM block with a PKCS#10 request.
    #[error("not a PKCS#10 certificate request: {0}")]
    Malformed(String),
    /// The CSR is not signed by the key that it contains, or is signed with an algorithm that no peer would
    /// accept.
    #[error("the signature is not valid")]
    Signature,
    /// The CSR's key has an unsupported type or size.
    #[error("the key must be ECDSA P-256, P-384 or P-521, or RSA with 2048, 3072 or 4096 bits")]
    KeyKind,
    /// The CSR has no URI SAN, or more than one.
    #[error("expected exactly one URI SAN, found {0}")]
    UriCount(usize),
    /// The URI SAN is not the granted identity.
    #[error("expected the granted identity {granted:?} as URI SAN, found {found:?}")]
    ForeignUri {
        /// The URI in the CSR.
        found: String,
        /// The only URI that the caller may request.
        granted: String,
    },
    /// The CSR asks for a DNS or IP SAN that was not granted.
    #[error("the caller may not request the SAN {0:?}")]
    ForeignName(String),
    /// The CSR asks for a SAN other than a URI, DNS name or IP address, such as a mail address or a directory
    /// name.
    #[error("only URI, DNS and IP SANs are allowed")]
    NameKind,
    /// The CSR asks for a CA certificate.
    #[error("a CSR cannot request a CA certificate")]
    Authority,
    /// The CSR asks for an extended key usage besides client and server authentication.
    #[error("a CSR can request only client and server authentication as extended key usage")]
    ExtendedKeyUsage,
    /// The CSR asks for any other extension.
    #[error("a CSR cannot request the extension {0}")]
    Extension(String),
    /// The CSR has a duplicate extension, or more than one list of extensions.
    #[error("duplicate extensions")]
    Repeated,
}
