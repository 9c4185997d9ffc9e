//! The name constraints of CAs (RFC 5280, 4.2.1.10).

use std::mem::discriminant;

use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{FromDer as _, GeneralName};

use super::{Certificate, Name};
use crate::tls::der;

/// The most comparisons of the names of one certificate with the constraints of one CA.
const COMPARISONS_MAX: usize = 1 << 18;
const UNREADABLE: &str = "a name or a name constraint is damaged or not supported";

#[derive(Default)]
struct Constraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
}

/// Checks the names in a path, which begins with the leaf, against the constraints of all CAs above them.
pub(super) fn check(path: &[Certificate<'_>]) -> Result<(), &'static str> {
    for (at, ca) in path.iter().enumerate().skip(1) {
        let Some(extension) =
            ca.x509.extensions().iter().find(|extension| extension.oid == OID_X509_EXT_NAME_CONSTRAINTS)
        else {
            continue;
        };
        let constraints = Constraints::parse(extension.value).ok_or(UNREADABLE)?;
        if has_host_only_in_subject(&path[0]) {
            return Err("a CA has name constraints, and the certificate has its host name only in the subject");
        }
        for below in path[..1].iter().chain(path[1..at].iter().filter(|below| !below.is_self_issued())) {
            constraints.check(&names(below).ok_or(UNREADABLE)?)?;
        }
    }
    Ok(())
}

/// No constraint covers such a name, which some programs take for that of the host.
fn has_host_only_in_subject(leaf: &Certificate<'_>) -> bool {
    let is_host = |name: &[u8]| {
        let name = name.strip_suffix(b".").unwrap_or(name);
        let name = name.strip_prefix(b"*.").unwrap_or(name);
        // The zeros are those of wide encodings.
        name.contains(&b'.') && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b".-_:\0".contains(byte))
    };
    matches!(leaf.x509.subject_alternative_name(), Ok(None))
        && leaf.x509.subject().iter_common_name().any(|name| is_host(name.as_slice()))
}

fn names<'a>(certificate: &'a Certificate<'_>) -> Option<Vec<GeneralName<'a>>> {
    let subject = certificate.x509.subject();
    let alternative = certificate.x509.subject_alternative_name().ok()?;
    let mut names: Vec<GeneralName<'a>> =
        alternative.map(|extension| extension.value.general_names.clone()).unwrap_or_default();
    if !certificate.subject.is_empty() {
        names.push(GeneralName::DirectoryName(subject.clone()));
    }
    for address in subject.iter_email() {
        names.push(GeneralName::RFC822Name(address.as_str().ok()?));
    }
    names.iter().all(is_readable).then_some(names)
}

const fn is_readable(name: &GeneralName<'_>) -> bool {
    !matches!(name, GeneralName::Invalid(..))
}

impl<'a> Constraints<'a> {
    /// x509-parser would drop the subtrees that it cannot read.
    fn parse(extension: &'a [u8]) -> Option<Self> {
        let mut constraints = Self::default();
        for subtrees in der::children(extension)? {
            let list = match subtrees.first()? {
                0xa0 => &mut constraints.permitted,
                0xa1 => &mut constraints.excluded,
                _ => return None,
            };
            for subtree in der::children(subtrees)? {
                // RFC 5280 allows neither a minimum nor a maximum.
                let [base] = der::children(subtree)?[..] else { return None };
                list.push(Some(GeneralName::from_der(base).ok()?.1).filter(is_readable)?);
            }
        }
        Some(constraints)
    }

    fn check(&self, names: &[GeneralName<'_>]) -> Result<(), &'static str> {
        if names.len() * (self.permitted.len() + self.excluded.len()) > COMPARISONS_MAX {
            return Err("a certificate has too many names for the constraints of its CA");
        }
        for name in names {
            let permitted = compare(name, &self.permitted)?;
            let excluded = compare(name, &self.excluded)?;
            if !permitted.is_empty() && !permitted.contains(&true) {
                return Err("a name is outside the name constraints of a CA");
            }
            if excluded.contains(&true) || self.excluded.iter().any(|base| is_wildcard_for(name, base)) {
                return Err("the name constraints of a CA exclude a name");
            }
        }
        Ok(())
    }
}

/// For each of the subtrees with the type of a name, whether the name is within it.
fn compare(name: &GeneralName<'_>, bases: &[GeneralName<'_>]) -> Result<Vec<bool>, &'static str> {
    let of_type = bases.iter().filter(|base| discriminant(*base) == discriminant(name));
    of_type.map(|base| is_within(name, base).ok_or(UNREADABLE)).collect()
}

/// Whether a name is within the subtree `base` of a name constraint. Returns `None` if they cannot be compared.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    match (name, base) {
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            Some(Name::of(name).is_within(&Name::of(base)))
        }
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            let name = name.trim_end_matches('.');
            let base = base.trim_end_matches('.');
            Some(base.is_empty() || is_host_within(name, base) || is_host_within(name, &format!(".{base}")))
        }

        // The base is one mailbox, or the host of mailboxes.
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => {
            let (user, host) = name.split_once('@').filter(|(_, host)| !host.contains('@'))?;
            Some(match base.split_once('@') {
                Some((only, domain)) => only == user && domain.eq_ignore_ascii_case(host),
                None => is_host_within(host, base),
            })
        }

        // Only the host counts. An authority that is more than a host name and a port is not interpreted.
        (GeneralName::URI(uri), GeneralName::URI(base)) => {
            let authority = uri.split_once("://")?.1.split('/').next()?;
            let host = authority.split(':').next().filter(|host| !host.is_empty())?;
            (!authority.contains(['@', '[', '%', '?', '#'])).then(|| is_host_within(host, base))
        }

        // The base is a network address followed by its mask.
        (GeneralName::IPAddress(ip), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = ip.iter().zip(network).zip(mask);
            let is_within = ip.len() == network.len() && bytes.all(|((ip, network), mask)| (ip ^ network) & mask == 0);
            (matches!(ip.len(), 4 | 16) && matches!(base.len(), 8 | 32)).then_some(is_within)
        }
        _ => None,
    }
}

/// A base with a leading dot stands for the hosts below it, and another one for itself.
fn is_host_within(host: &str, base: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let base = base.to_ascii_lowercase();
    if base.starts_with('.') { host.len() > base.len() && host.ends_with(&base) } else { host == base }
}

fn is_wildcard_for(name: &GeneralName<'_>, base: &GeneralName<'_>) -> bool {
    matches!((name, base), (GeneralName::DNSName(name), GeneralName::DNSName(base))
        if crate::tls::external::wildcard(base).is_some_and(|wildcard| wildcard.eq_ignore_ascii_case(name)))
}
