//! Builds B-trees and sorts slices with little generated code.
//!
//! The standard library compiles its whole sort for each closure, about 5 kB. It also sorts in each `collect` into a
//! `BTreeMap` or `BTreeSet`, and in their `from`, with a copy for each type of iterator. The functions here avoid that.
//! The standard ones are faster for thousands of items, so hot code with that many uses those.

mod collect;
mod sort;

pub use collect::{CollectOrdered, FromItems, btree_map, btree_set};
pub use sort::IndirectSort;
