//! The scope of CRLs: which certificates one covers, and which ones cannot be used.

use rcgen::{
    CertificateRevocationListParams, CrlDistributionPoint, KeyIdMethod, RevokedCertParams, SigningKey as _,
    date_time_ymd,
};

use super::pki::{Issued, VALID, ca, named, oid, sequence, tagged, verify};
use crate::tls::{der, pem};

const REVOKED: &str = "Revoked";
const UNKNOWN: &str = "UnknownRevocationStatus";
const REVOKED_SERIAL: u64 = 7;

const CRITICAL: &[u8] = &[1, 1, 0xff];

// The encoded fields of an issuing distribution point (RFC 5280, 5.2.5).
const ONLY_USERS: &[u8] = &[0x81, 1, 0xff];
const ONLY_CAS: &[u8] = &[0x82, 1, 0xff];
const ONLY_KEY_COMPROMISE: &[u8] = &[0x83, 2, 6, 0x40];
const INDIRECT: &[u8] = &[0x84, 1, 0xff];
const ONLY_ATTRIBUTES: &[u8] = &[0x85, 1, 0xff];

/// An issuing distribution point with one field.
fn scope(field: &[u8]) -> Vec<u8> {
    sequence(&[&oid(&[85, 29, 28]), CRITICAL, &tagged(4, &sequence(&[field]))])
}

/// A current CRL in PEM that lists [`REVOKED_SERIAL`].
fn crl(ca: &Issued, extension: &[u8]) -> String {
    let past = date_time_ymd(2000, 1, 1);
    let revoked = RevokedCertParams {
        serial_number: REVOKED_SERIAL.into(),
        revocation_time: past,
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: past,
        next_update: date_time_ymd(4000, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let plain = params.signed_by(&ca.issuer).unwrap();

    // rcgen cannot write most of these extensions, so its own are replaced, and the list is signed again.
    let extensions = tagged(0xa0, &sequence(&[extension]));
    let parts = der::children(plain.der()).unwrap();
    let mut fields = der::children(parts[0]).unwrap();
    *fields.last_mut().unwrap() = &extensions;

    let body = sequence(&fields);
    let signature = [vec![0], ca.issuer.key().sign(&body).unwrap()].concat();
    pem::encode("X509 CRL", &sequence(&[&body, parts[1], &tagged(3, &signature)]))
}

/// The results for an unlisted and for a listed leaf, with a CRL for each extension.
fn statuses(extensions: &[Vec<u8>], points: &[&str]) -> [String; 2] {
    let root = Issued::root(ca("root"));
    let mut trusted = root.pem();
    trusted.extend(extensions.iter().map(|extension| crl(&root, extension)));

    [1, REVOKED_SERIAL].map(|serial| {
        let mut leaf = named("leaf");
        leaf.serial_number = Some(serial.into());
        leaf.use_authority_key_identifier_extension = true;
        leaf.crl_distribution_points =
            points.iter().map(|uri| CrlDistributionPoint { uris: vec![(*uri).to_owned()] }).collect();
        verify(&trusted, &root.issue(leaf), &[])
    })
}

#[test]
fn a_crl_for_cas_or_for_users_does_not_cover_the_others() {
    assert_eq!(statuses(&[ONLY_CAS, ONLY_USERS].map(scope), &[]), [VALID, REVOKED]);
    assert_eq!(statuses(&[scope(ONLY_CAS)], &[]), [UNKNOWN; 2]);
    assert_eq!(statuses(&[scope(ONLY_USERS)], &[]), [UNKNOWN, REVOKED]);
}

#[test]
fn a_crl_of_a_distribution_point_covers_only_the_certificates_that_name_it() {
    let point = tagged(0xa0, &tagged(0xa0, &tagged(0x86, b"urn:crl:1")));
    let crls = [scope(ONLY_CAS), scope(&point)];

    assert_eq!(statuses(&crls, &["urn:crl:2", "urn:crl:1"]), [VALID, REVOKED]);
    assert_eq!(statuses(&crls, &["urn:crl:2"]), [UNKNOWN; 2]);
    assert_eq!(statuses(&crls, &[]), [UNKNOWN; 2]);
}

#[test]
fn a_partial_or_indirect_crl_or_one_with_an_unknown_critical_extension_covers_nothing() {
    let unknown = |flag: &[u8]| sequence(&[&oid(&[42, 1]), flag, &tagged(4, &sequence(&[]))]);
    assert_eq!(statuses(&[unknown(&[])], &[]), [VALID, REVOKED]);

    for extension in [unknown(CRITICAL), scope(ONLY_KEY_COMPROMISE), scope(INDIRECT), scope(ONLY_ATTRIBUTES)] {
        assert_eq!(statuses(&[extension], &[]), [UNKNOWN; 2]);
    }
}
