//! Full names of services: `<namespace>/<name>`, and the name alone in the namespace `default`.

/// The namespace of a service that names no other one.
pub const DEFAULT: &str = "default";

/// The wildcard for all services of all namespaces. `*` stands for those of `default`, and `<namespace>/*` for those of
/// one namespace.
pub const ALL: &str = "*/*";

/// The header, with its value, by which a client asks for full names such as `shop/web`, and for all namespaces in lists.
pub const FULL_NAMES: (&str, &str) = ("x-weft-names", "full");

/// Whether a text can name a namespace: it is a DNS label in lower case.
#[must_use]
pub fn is_valid(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) && !text.starts_with('-') && !text.ends_with('-')
}

/// Checks a field that names a namespace, and may be empty.
///
/// # Errors
/// The text is neither empty nor a valid name.
pub fn check(text: &str) -> Result<(), InvalidNamespace> {
    if text.is_empty() || is_valid(text) { Ok(()) } else { Err(InvalidNamespace { found: text.to_owned() }) }
}

/// Whether a field that names a namespace, and may be empty, stands for [`DEFAULT`].
#[must_use]
pub fn is_default(namespace: &str) -> bool {
    matches!(namespace, "" | DEFAULT)
}

/// The namespace and the local name in a full name.
#[must_use]
pub fn split(full: &str) -> (&str, &str) {
    let fits = |(namespace, local): &(&str, &str)| {
        full == ALL || (is_valid(namespace) && *namespace != DEFAULT && !local.is_empty())
    };
    full.split_once('/').filter(fits).unwrap_or((DEFAULT, full))
}

/// The full name of a service, or the full ID of an instance or check, in a namespace. A text that is empty or has this
/// namespace already stays as it is.
#[must_use]
pub fn join(namespace: &str, local: &str) -> String {
    if is_default(namespace) || local.is_empty() || split(local).0 == namespace {
        local.to_owned()
    } else {
        format!("{namespace}/{local}")
    }
}

/// The full name that a reference in `namespace` stands for. The reference may name a namespace itself, also `default`.
#[must_use]
pub fn qualify(namespace: &str, reference: &str) -> String {
    match reference.split_once('/') {
        Some((DEFAULT, local)) if !local.is_empty() && !local.contains('/') => local.to_owned(),
        Some(_) => reference.to_owned(),
        None => join(namespace, reference),
    }
}

/// A full name with its namespace, also in `default`.
#[must_use]
pub fn explicit(full: &str) -> String {
    let (namespace, local) = split(full);
    format!("{namespace}/{local}")
}

/// Whether a full name is `*`, `<namespace>/*` or [`ALL`].
#[must_use]
pub fn is_wildcard(full: &str) -> bool {
    full.ends_with('*') && split(full).1 == "*"
}

/// Whether `wide` stands for every service that `narrow` stands for.
#[must_use]
pub fn covers(wide: &str, narrow: &str) -> bool {
    wide == narrow || wide == ALL || (is_wildcard(wide) && split(wide).0 == split(narrow).0)
}

/// The item whose name covers a service most narrowly.
pub fn closest<'a, T>(items: &'a [T], name: impl Fn(&T) -> &str, service: &str) -> Option<&'a T> {
    if !is_wildcard(service)
        && let Some(exact) = items.iter().find(|item| name(item) == service)
    {
        return Some(exact);
    }

    let covering = items.iter().filter(|item| covers(name(item), service));
    covering.min_by_key(|item| (is_wildcard(name(item)), name(item) == ALL))
}

/// A text that is not the name of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected up to 63 lowercase letters and digits, with '-' between them, found {found:?}")]
pub struct InvalidNamespace {
    pub found: String,
}

impl From<InvalidNamespace> for String {
    fn from(error: InvalidNamespace) -> Self {
        error.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_namespace_is_split_off() {
        assert_eq!(split("shop/web"), ("shop", "web"));
        assert_eq!(split(ALL), ("*", "*"));
        for plain in ["web", "default/web", "Shop/web", "/web", "shop/", "*/web", "a.b/c"] {
            assert_eq!(split(plain), (DEFAULT, plain));
        }
    }

    #[test]
    fn a_reference_is_in_its_own_namespace_unless_it_names_one() {
        let full = ["web", "default/web", "bank/web", "*"].map(|reference| qualify("shop", reference));
        assert_eq!(full, ["shop/web", "web", "bank/web", "shop/*"]);
    }

    #[test]
    fn a_wildcard_covers_one_namespace() {
        let names = ["web", "*", "shop/web", "shop/*", ALL];
        let covered = |wide| names.map(|narrow| u8::from(covers(wide, narrow)));
        assert_eq!(["*", "shop/*", ALL].map(covered), [[1, 1, 0, 0, 0], [0, 0, 1, 1, 0], [1; 5]]);
    }
}
