//! Certificate policies (RFC 5280, 6.1). A gateway asks for no particular policy, so they matter only below a CA that
//! requires an explicit one. The last level of the RFC's tree of policies then tells whether any is valid.

use std::collections::BTreeSet;

use x509_parser::prelude::ParsedExtension;

use super::Certificate;

/// The encoded OID of `anyPolicy`.
const ANY: &[u8] = &[85, 29, 32, 0];

/// The extensions of a certificate about policies. A limit is the number of further certificates before it applies.
#[derive(Default)]
struct Policies<'a> {
    own: BTreeSet<&'a [u8]>,
    mappings: BTreeSet<(&'a [u8], &'a [u8])>,
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

/// Checks the policies of a path, which begins with the leaf. Those of the trusted certificate do not count.
pub(super) fn check(path: &[Certificate<'_>]) -> Result<(), &'static str> {
    // As in RFC 5280, 6.1: how many more certificates may follow until an explicit policy is required, until policy
    // mapping is forbidden, and until anyPolicy is ignored.
    let mut until_explicit = u32::MAX;
    let mut until_no_mapping = u32::MAX;
    let mut until_no_any = u32::MAX;
    let mut expected = BTreeSet::from([ANY]);

    for (at, certificate) in path.iter().enumerate().rev().skip(1) {
        let policies = Policies::of(certificate);
        let is_leaf = at == 0;
        // A self-issued intermediate certificate does not count towards the three limits.
        let counts = is_leaf || !certificate.is_self_issued();

        let is_expected = |policy: &&[u8]| *policy != ANY && (expected.contains(policy) || expected.contains(ANY));
        let mut valid: BTreeSet<&[u8]> = policies.own.iter().copied().filter(is_expected).collect();
        if policies.own.contains(ANY) && (until_no_any > 0 || !counts) {
            valid.append(&mut expected);
        }
        expected = if is_leaf { valid } else { policies.mapped(&valid, until_no_mapping > 0)? };

        let lower = |left: u32, limit: Option<u32>| left.saturating_sub(counts.into()).min(limit.unwrap_or(u32::MAX));
        until_explicit = lower(until_explicit, policies.require_explicit);
        until_no_mapping = lower(until_no_mapping, policies.inhibit_mapping);
        until_no_any = lower(until_no_any, policies.inhibit_any);
    }

    if until_explicit == 0 && expected.is_empty() {
        return Err("a CA requires a certificate policy, and none is valid for the whole path");
    }
    Ok(())
}

impl<'a> Policies<'a> {
    fn of(certificate: &'a Certificate<'_>) -> Self {
        let mut policies = Self::default();
        for extension in certificate.extensions() {
            if let ParsedExtension::CertificatePolicies(list) = extension {
                policies.own.extend(list.iter().map(|entry| entry.policy_id.as_bytes()));
            } else if let ParsedExtension::PolicyMappings(list) = extension {
                let pairs =
                    list.mappings.iter().map(|entry| (&entry.issuer_domain_policy, &entry.subject_domain_policy));
                policies.mappings.extend(pairs.map(|(from, to)| (from.as_bytes(), to.as_bytes())));
            } else if let ParsedExtension::PolicyConstraints(limits) = extension {
                policies.require_explicit = limits.require_explicit_policy;
                policies.inhibit_mapping = limits.inhibit_policy_mapping;
            } else if let ParsedExtension::InhibitAnyPolicy(limit) = extension {
                policies.inhibit_any = Some(limit.skip_certs);
            }
        }
        policies
    }

    /// The policies that the next certificate may have.
    fn mapped(&self, valid: &BTreeSet<&'a [u8]>, may_map: bool) -> Result<BTreeSet<&'a [u8]>, &'static str> {
        let mut next = valid.clone();
        for (from, to) in &self.mappings {
            if *from == ANY || *to == ANY {
                return Err("a CA maps anyPolicy");
            }
            next.remove(from);
        }
        let mappings =
            self.mappings.iter().filter(|(from, _)| may_map && (valid.contains(from) || valid.contains(ANY)));
        next.extend(mappings.map(|(_, to)| *to));
        Ok(next)
    }
}
