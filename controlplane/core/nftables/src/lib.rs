//! A typed model of nftables rulesets, and the printer that turns it into input for `nft -f`. No IO.
//!
//! A [`Script`] defines [`Table`]s, which hold [`Chain`]s of [`Rule`]s. A rule is built in the order in which
//! `nft` reads it: `packets().tcp_dport(53).then(Statement::Accept)` prints as `tcp dport 53 accept`.
//!
//! The model has no variant for raw text. Names are constants of the program, and text from users gets in only through
//! validating constructors. To use another feature of nftables, add a variant and its arm in `print.rs`.

mod matches;
mod print;
mod rule;
mod script;
mod table;
#[cfg(test)]
mod tests;
mod values;

pub use matches::{Comparison, Conntrack, Packets, Protocol, Side, any_of, none_of, not, packets};
pub use rule::{Operand, Rule, Statement};
pub use script::Script;
pub use table::{Chain, Family, Hook, Priority, RecentAddresses, Table, TableId};
pub use values::{Addresses, Cgroup, IpVersion, Label, Mark, Name, Tag};
