//! The checks for fields that Envoy obeys and this proxy does not support.

use std::fmt::Debug;

use super::Fault;

/// Returns an error from the calling function if one of these fields of a protobuf message is set. The error names the
/// field.
macro_rules! refuse {
    ($message:expr, $($field:ident),+ $(,)?) => {
        $(
            // Envoy also obeys deprecated fields.
            #[allow(deprecated)]
            let is_set = $crate::decode::refuse::is_set(&$message.$field);
            if is_set {
                return Err(concat!(stringify!($field), " is not supported").to_owned());
            }
        )+
    };
}
pub(crate) use refuse;

/// Returns an error from the calling function if a protobuf message has any other field than these. The proxy obeys the
/// fields after `reads`. Those after `ignores` restrict no call.
///
/// So a field that the control plane begins to send is rejected until it has a place in one of the lists. The tests of
/// `weft-xds` give all their resources to [`check_resource`](crate::check_resource).
macro_rules! only {
    ($message:expr, reads [$($read:ident),*] $(, ignores [$($ignored:ident),*])?) => {
        #[allow(deprecated, clippy::clone_on_copy)]
        let rest = {
            let mut rest = $message.clone();
            $(rest.$read = Default::default();)*
            $($(rest.$ignored = Default::default();)*)?
            rest
        };
        $crate::decode::refuse::expect_empty(&rest)?;
    };
}
pub(crate) use only;

pub(crate) fn is_set<T: Default + PartialEq>(field: &T) -> bool {
    *field != T::default()
}

/// Checks that no field of a message is set. The error names the first one, but not its value.
pub(crate) fn expect_empty<M: Debug + Default + PartialEq>(message: &M) -> Result<(), Fault> {
    if !is_set(message) {
        return Ok(());
    }
    // Debug output has one line for each field that is not set.
    let found = format!("{message:#?}");
    let empty = format!("{:#?}", M::default());
    let line = found.lines().zip(empty.lines()).find(|(found, empty)| found != empty).map_or("", |(line, _)| line);
    Err(format!("{} is not supported", line.trim().split(':').next().unwrap_or_default()))
}
