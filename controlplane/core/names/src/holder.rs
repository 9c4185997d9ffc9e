//! The holder of a leaf certificate: a hash of the ACL token that has asked for it, in the organizational unit of the subject.

/// Begins a line after the roots of a trust bundle that names a trust domain and a revoked holder. Envoy skips such lines.
pub const REVOKED_LINE: &str = "weft-revoked: ";

/// Begins a line after the roots with a trust domain and the short forms of its revoked holders, without separators.
pub const REVOKED_LIST: &str = "weft-revoked-list: ";

/// The entry in `client_features` of a built-in proxy that reads [`REVOKED_LIST`], and needs only the holders that concern it.
pub const REVOKED_LIST_FEATURE: &str = "weft.revoked_list";

/// The extension with which Envoy searches revoked holders.
pub const LUA_MATCHER: &str = "envoy.string_matcher.lua";

/// The entry that a server adds to the `client_features` of an Envoy whose extensions lack [`LUA_MATCHER`].
pub const NO_LUA_FEATURE: &str = "weft.no_lua_matcher";

/// The number of leading digits by which proxies recognize a revoked holder.
pub const SHORT_LENGTH: usize = 16;

/// The number of hexadecimal digits of a holder.
pub const LENGTH: usize = 32;

#[must_use]
pub fn is_valid(text: &str) -> bool {
    text.len() == LENGTH && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
