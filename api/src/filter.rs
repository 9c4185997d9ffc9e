//! The `filter` parameter. [`weft_model::filter`] implements the filter language.

use serde_json::Value;

pub(crate) use weft_model::filter::{
    CATALOG_ROW, CHECK, Filter, HEALTH_ROW, INTENTION, MEMBER, NODE, NODE_DUMP, SERVICE, Schema, entry,
};

use crate::namespace::answers::Conversion;

/// The filter of a request, which sees each row with the names that the response has.
pub(crate) struct RowFilter(pub(crate) Filter, pub(crate) Option<Conversion>);

/// Removes the list elements that do not match the `filter` parameter. `row` converts an element to its JSON form; it
/// is called only if there is a filter.
pub(crate) fn retain<T>(
    filter: Option<&RowFilter>,
    elements: &mut Vec<T>,
    row: impl Fn(&T) -> Result<Value, weft_codec::Error>,
) {
    if let Some(RowFilter(filter, conversion)) = filter {
        elements.retain(|element| {
            row(element).is_ok_and(|mut row| {
                if let Some(conversion) = conversion {
                    conversion.rows(&mut row);
                }
                filter.keep(&row)
            })
        });
    }
}
