//! The limits, name constraints and policies of certificate chains.

use rcgen::{CertificateParams, CustomExtension, DnType, DnValue, GeneralSubtree, Issuer, NameConstraints, SanType};

use super::pki::{Issued, VALID, ca, named, oid, sequence, tagged, verify};

const OUTSIDE: &str = "a name is outside the name constraints of a CA";
const NO_POLICY: &str = "a CA requires a certificate policy, and none is valid for the whole path";

const ANY_POLICY: &[u8] = &[85, 29, 32, 0];
const POLICY_A: &[u8] = &[42, 1];
const POLICY_B: &[u8] = &[42, 2];

/// Verifies a leaf below an intermediate CA.
fn verify_below(intermediate: CertificateParams, leaf: CertificateParams) -> String {
    let root = Issued::root(ca("root"));
    let intermediate = root.issue(intermediate);
    verify(&root.pem(), &intermediate.issue(leaf), &[&intermediate])
}

fn permitting(permitted_subtrees: Vec<GeneralSubtree>) -> CertificateParams {
    let mut params = ca("intermediate");
    params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    params
}

fn extension(number: u64, content: Vec<u8>) -> CustomExtension {
    CustomExtension::from_oid_content(&[2, 5, 29, number], content)
}

#[test]
fn a_peer_may_send_16_certificates() {
    let root = Issued::root(ca("root"));
    let leaf = root.issue(named("leaf"));

    assert_eq!(verify(&root.pem(), &leaf, &[&root; 15]), VALID);
    assert_eq!(verify(&root.pem(), &leaf, &[&root; 16]), "the peer has sent too many certificates");
}

#[test]
fn at_most_64_issuers_are_tried() {
    let root = Issued::root(ca("root"));
    let leaf = root.issue(named("leaf"));
    let namesake = Issued::root(ca("root")).pem();

    for (namesakes, expected) in [(63, VALID), (64, "the certificates have too many possible paths")] {
        assert_eq!(verify(&(namesake.repeat(namesakes) + &root.pem()), &leaf, &[]), expected);
    }
}

#[test]
fn the_name_of_an_issuer_is_compared_without_its_encoding_case_and_spacing() {
    let root = Issued::root(ca("the root"));
    for (name, expected) in [(" The  ROOT", VALID), ("theroot", "UnknownIssuer")] {
        let mut renamed = ca("");
        renamed.distinguished_name.push(DnType::CommonName, DnValue::BmpString(name.try_into().unwrap()));
        let mut leaf = root.issue(named("leaf"));
        leaf.certificate =
            named("leaf").signed_by(leaf.issuer.key(), &Issuer::new(renamed, root.issuer.key())).unwrap();

        assert_eq!(verify(&root.pem(), &leaf, &[]), expected);
    }
}

#[test]
fn a_host_name_in_the_subject_does_not_evade_name_constraints() {
    let constrained = || permitting(vec![GeneralSubtree::DnsName("a.test".to_owned())]);
    assert_eq!(verify_below(constrained(), named("A. Person")), VALID);

    for host in ["b.test", "*.b.test", "b.test."] {
        let mut leaf = named(host);
        assert_eq!(
            verify_below(constrained(), leaf.clone()),
            "a CA has name constraints, and the certificate has its host name only in the subject"
        );

        leaf.subject_alt_names.push(SanType::DnsName("a.test".try_into().unwrap()));
        assert_eq!(verify_below(constrained(), leaf), VALID);
    }
}

#[test]
fn a_constraint_on_a_mailbox_ignores_only_the_case_of_its_host() {
    for (mailbox, expected) in [("ann@A.TEST", VALID), ("Ann@a.test", OUTSIDE), ("ann@b.test", OUTSIDE)] {
        let mut leaf = named("leaf");
        leaf.subject_alt_names.push(SanType::Rfc822Name(mailbox.try_into().unwrap()));
        let intermediate = permitting(vec![GeneralSubtree::Rfc822Name("ann@a.test".to_owned())]);

        assert_eq!(verify_below(intermediate, leaf), expected, "{mailbox}");
    }
}

#[test]
fn a_constraint_of_an_unsupported_type_refuses_the_names_of_that_type() {
    let registered_id = sequence(&[&tagged(0x88, &[42, 1])]);
    let mut intermediate = ca("intermediate");
    intermediate.custom_extensions.push(extension(30, sequence(&[&tagged(0xa0, &registered_id)])));
    assert_eq!(verify_below(intermediate.clone(), named("leaf")), VALID);

    let mut leaf = named("leaf");
    leaf.custom_extensions.push(extension(17, registered_id));
    assert_eq!(verify_below(intermediate, leaf), "a name or a name constraint is damaged or not supported");
}

#[test]
fn the_number_of_comparisons_with_name_constraints_is_limited() {
    // The subject is one more name.
    for (names, expected) in [(511, VALID), (512, "a certificate has too many names for the constraints of its CA")] {
        let mut leaf = named("leaf");
        leaf.subject_alt_names = vec![SanType::IpAddress([127, 0, 0, 1].into()); names];
        let intermediate = permitting(vec![GeneralSubtree::DnsName("a.test".to_owned()); 512]);

        assert_eq!(verify_below(intermediate, leaf), expected);
    }
}

#[test]
fn a_required_policy_has_to_hold_for_the_whole_path() {
    let policy = |id| extension(32, sequence(&[&sequence(&[&oid(id)])]));
    let mapping = |from, to| Some(extension(33, sequence(&[&sequence(&[&oid(from), &oid(to)])])));
    let require_explicit = extension(36, sequence(&[&tagged(0x80, &[0])]));
    let inhibit_any = extension(54, tagged(2, &[0]));

    for (of_ca, further, of_leaf, expected) in [
        (POLICY_A, None, POLICY_A, VALID),
        (POLICY_A, None, POLICY_B, NO_POLICY),
        (ANY_POLICY, None, POLICY_B, VALID),
        (POLICY_A, None, ANY_POLICY, VALID),
        (POLICY_A, Some(inhibit_any), ANY_POLICY, NO_POLICY),
        (POLICY_A, mapping(POLICY_A, POLICY_B), POLICY_B, VALID),
        (POLICY_A, mapping(POLICY_A, POLICY_B), POLICY_A, NO_POLICY),
        (POLICY_A, mapping(POLICY_A, ANY_POLICY), POLICY_B, "a CA maps anyPolicy"),
        (POLICY_A, mapping(ANY_POLICY, POLICY_B), POLICY_B, "a CA maps anyPolicy"),
    ] {
        let mut intermediate = ca("intermediate");
        intermediate.custom_extensions = vec![require_explicit.clone(), policy(of_ca)];
        intermediate.custom_extensions.extend(further);
        let mut leaf = named("leaf");
        leaf.custom_extensions.push(policy(of_leaf));

        assert_eq!(verify_below(intermediate, leaf), expected, "{of_ca:?} {of_leaf:?}");
    }
}
