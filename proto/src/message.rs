//! Struct literals for Envoy's messages.

/// Builds a message from the fields that it sets. The others have their defaults, or the values of `..base`.
///
/// Envoy's messages are `#[non_exhaustive]`, so Rust allows no struct literal for them. Unlike in a literal, `base` is
/// evaluated first.
#[macro_export]
macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?,)* ..$base:expr }) => {{
        let mut message: $($path)::+ = $base;
        $(message.$field = $crate::message!(@value $field $($value)?);)*
        message
    }};
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),+ $(,)? }) => {{
        let mut message = <$($path)::+>::default();
        $(message.$field = $crate::message!(@value $field $($value)?);)+
        message
    }};
    (@value $field:ident) => {
        $field
    };
    (@value $field:ident $value:expr) => {
        $value
    };
}

#[cfg(test)]
mod tests {
    use crate::google::protobuf::Duration;

    #[test]
    fn other_fields_have_their_defaults_or_the_values_of_the_base() {
        let seconds = 3;
        let whole = message!(Duration { seconds });
        assert_eq!((whole.seconds, whole.nanos), (3, 0));

        let longer = message!(Duration { nanos: 5, ..whole });
        assert_eq!((longer.seconds, longer.nanos), (3, 5));
    }
}
