//! The headers that a route adds to requests and responses, or removes from them.

use std::sync::Arc;

use http::HeaderName;
use weft_proto::envoy::core::HeaderValueOption;
use weft_proto::envoy::core::header_value_option::HeaderAppendAction;

use crate::access_log::HeaderFormat;
use crate::decode::Fault;
use crate::decode::refuse::refuse;

/// Headers that determine where a message goes and where it ends. The proxy writes them itself.
const OWN: [&str; 9] = [
    "connection",
    "content-length",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The header changes of one part of a route configuration, such as a route or its virtual host.
#[derive(Clone, Debug)]
pub(crate) struct HeaderChanges {
    /// The names of the removed headers in lower case. Headers are removed before others are added.
    pub(crate) removed: Vec<String>,
    pub(crate) added: Vec<AddedHeader>,
}

#[derive(Clone, Debug)]
pub(crate) struct AddedHeader {
    /// The name in lower case.
    pub(crate) name: String,
    pub(crate) value: HeaderFormat,
    pub(crate) action: AppendAction,
    /// The header is added even if its value is empty.
    pub(crate) keeps_empty: bool,
}

/// How an added header treats the values that the message already has.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AppendAction {
    AppendIfExistsOrAdd,
    AddIfAbsent,
    OverwriteIfExistsOrAdd,
    OverwriteIfExists,
}

/// The header changes that apply to a message, in the order in which they are made.
pub(crate) type Levels = Vec<Arc<HeaderChanges>>;

impl HeaderChanges {
    /// Returns `None` if there is nothing to change.
    pub(super) fn read(added: &[HeaderValueOption], removed: &[String]) -> Result<Option<Arc<Self>>, Fault> {
        let changes = Self {
            removed: removed.iter().filter_map(|header| name(header).transpose()).collect::<Result<_, _>>()?,
            added: added.iter().filter_map(|header| AddedHeader::read(header).transpose()).collect::<Result<_, _>>()?,
        };
        let is_empty = changes.removed.is_empty() && changes.added.is_empty();
        Ok((!is_empty).then(|| Arc::new(changes)))
    }
}

impl AddedHeader {
    /// Returns `None` if routes cannot change the header.
    fn read(wire: &HeaderValueOption) -> Result<Option<Self>, Fault> {
        refuse!(wire, append);
        let header = wire.header.as_ref().ok_or("an added header has no name")?;
        refuse!(header, raw_value);
        let Some(name) = name(&header.key)? else { return Ok(None) };
        if header.value.contains(['\r', '\n', '\0']) {
            return Err(format!("the value of the header {name} has a line end"));
        }

        let action = match HeaderAppendAction::try_from(wire.append_action) {
            Ok(HeaderAppendAction::AppendIfExistsOrAdd) => AppendAction::AppendIfExistsOrAdd,
            Ok(HeaderAppendAction::AddIfAbsent) => AppendAction::AddIfAbsent,
            Ok(HeaderAppendAction::OverwriteIfExistsOrAdd) => AppendAction::OverwriteIfExistsOrAdd,
            Ok(HeaderAppendAction::OverwriteIfExists) => AppendAction::OverwriteIfExists,
            Ok(_) | Err(_) => return Err(format!("the header {name} has an unknown append_action")),
        };
        Ok(Some(Self { value: HeaderFormat::parse(&header.value), action, keeps_empty: wire.keep_empty_value, name }))
    }
}

/// Returns the name of a header in lower case; `None`: the proxy writes the header itself, and the change has no effect.
fn name(text: &str) -> Result<Option<String>, Fault> {
    let name = HeaderName::from_bytes(text.as_bytes()).map_err(|_| format!("{text:?} is not the name of a header"))?;
    let is_own = OWN.contains(&name.as_str());
    if is_own {
        tracing::warn!("ignoring the change of a route: the header {name} cannot be changed");
    }
    Ok((!is_own).then(|| name.as_str().to_owned()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_proto::envoy::core::HeaderValue;
    use weft_proto::message;

    use super::*;

    #[test]
    fn headers_that_would_make_a_message_invalid_are_rejected() {
        let add = |key: &str, value: &str| {
            let header = message!(HeaderValue { key: key.to_owned(), value: value.to_owned() });
            HeaderChanges::read(&[message!(HeaderValueOption { header: Some(header) })], &[])
        };
        assert!(add("X-Caller", "%REQ(x)% 50%%").is_ok_and(|changes| changes.is_some()));
        for (key, value) in [("x y", ""), ("", ""), (":path", "/"), ("x", "a\r\nb: c")] {
            assert!(add(key, value).is_err(), "{key:?}: {value:?}");
        }
        assert!(HeaderChanges::read(&[], &[]).is_ok_and(|changes| changes.is_none()));
    }

    #[test]
    fn an_unknown_append_action_is_rejected() {
        let header = message!(HeaderValue { key: "x-caller".to_owned() });
        let added = message!(HeaderValueOption { header: Some(header), append_action: 4 });

        let fault = HeaderChanges::read(&[added], &[]).unwrap_err();
        assert_eq!(fault, "the header x-caller has an unknown append_action");
    }

    #[test]
    fn changes_of_the_proxys_own_headers_are_left_out() {
        let add =
            |key: &str| message!(HeaderValueOption { header: Some(message!(HeaderValue { key: key.to_owned() })) });
        let removed = ["Keep-Alive", "x-one", "host"].map(str::to_owned);
        let changes = HeaderChanges::read(&[add("Connection"), add("x-two")], &removed).unwrap().unwrap();
        assert_eq!(changes.removed, ["x-one"]);
        assert_eq!(changes.added.iter().map(|added| added.name.as_str()).collect::<Vec<_>>(), ["x-two"]);
        assert!(HeaderChanges::read(&[add("te")], &[]).unwrap().is_none());
    }
}
