//! Enums for the fields that are stored and sent as strings.

/// Declares an enum for a string field, with one variant for each valid value.
///
/// The enum also has the variants `Unset`, for the empty string, and `Unknown`, which keeps any other text. So every
/// string decodes and encodes to the same bytes again, whichever version has stored it, and validation can report an
/// invalid value together with the document's other faults. Parsing is case-sensitive.
///
/// A derived `Deserialize` would not do: our decoder ignores the case of a derived enum's variants, and converts
/// numbers only for types that ask for a string.
macro_rules! string_enum {
    ($(#[$meta:meta])* $visibility:vis enum $name:ident {
        $($(#[$variant_meta:meta])* $variant:ident = $text:literal,)+
    }) => {
        $(#[$meta])*
        #[derive(Clone, Default, PartialEq, Eq)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[cfg_attr(feature = "schema", schemars(with = "String", extend("enum" = ["", $($text),+])))]
        $visibility enum $name {
            /// The field is missing or empty.
            #[default]
            Unset,
            $($(#[$variant_meta])* $variant,)+
            /// An invalid value, as it was written.
            Unknown(String),
        }

        #[allow(dead_code, reason = "a private enum may not need every method")]
        impl $name {
            /// The valid values, for error messages.
            $visibility const NAMES: &'static [&'static str] = &[$($text),+];

            /// The value as it is stored.
            #[must_use]
            $visibility fn as_str(&self) -> &str {
                match self {
                    Self::Unset => "",
                    $(Self::$variant => $text,)+
                    Self::Unknown(text) => text,
                }
            }

            /// Whether the field is missing or empty.
            #[must_use]
            $visibility const fn is_empty(&self) -> bool {
                matches!(self, Self::Unset)
            }

            /// Whether the field has an invalid value.
            #[must_use]
            $visibility const fn is_unknown(&self) -> bool {
                matches!(self, Self::Unknown(_))
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    "" => Self::Unset,
                    $($text => Self::$variant,)+
                    unknown => Self::Unknown(unknown.to_owned()),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        /// Prints the stored value in quotes, as error messages show it.
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Debug::fmt(self.as_str(), f)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <String as serde::Deserialize>::deserialize(deserializer)?;
                Ok(Self::from(text.as_str()))
            }
        }
    };
}

pub(crate) use string_enum;

#[cfg(test)]
mod tests {
    use crate::catalog::MeshGatewayMode;

    #[test]
    fn every_stored_string_keeps_its_bytes() {
        for (text, is_unknown) in [("", false), ("local", false), ("Local", true), ("elsewhere", true)] {
            let stored = weft_codec::json::to_vec(&text).unwrap();
            let mode: MeshGatewayMode = weft_codec::json::from_slice(&stored).unwrap();

            assert_eq!(mode.is_unknown(), is_unknown);
            assert_eq!(weft_codec::json::to_vec(&mode).unwrap(), stored);
            assert_eq!(format!("{mode} {mode:?}"), format!("{text} {text:?}"));
        }
    }
}
