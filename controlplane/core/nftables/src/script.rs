//! Transactions that change the kernel's ruleset.

use crate::{Name, Rule, Table, TableId};

/// A list of commands, which `nft -f` applies atomically. `Display` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Script(pub(crate) Vec<Command>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Comment(String),
    /// Creates an empty table unless it exists. Deleting or flushing a missing table would fail the whole script.
    EnsureTable(TableId),
    AddTable(Table),
    DeleteTable(TableId),
    FlushTable(TableId),
    ListTable(TableId),
    InsertRule {
        table: TableId,
        chain: Name,
        rule: Rule,
    },
}

impl Script {
    pub fn comment(&mut self, text: String) {
        self.0.push(Command::Comment(text));
    }

    /// Creates a table. If it exists, the rules are appended to those that it has.
    pub fn add_table(&mut self, table: Table) {
        self.0.push(Command::AddTable(table));
    }

    /// Deletes a table if it exists.
    pub fn remove_table(&mut self, table: TableId) {
        self.0.extend([Command::EnsureTable(table), Command::DeleteTable(table)]);
    }

    /// Creates a table, discarding any previous content.
    pub fn replace_table(&mut self, table: Table) {
        self.remove_table(table.id);
        self.add_table(table);
    }

    /// Replaces a table without reading those of other programs, as long as no command is added to the script.
    ///
    /// `nft` 1.0.6 crashes when it reads a set that 1.1.2 or later has written. It reads the sets of all tables, unless the
    /// last command lists a single one.
    pub fn replacing_only(table: Table) -> Self {
        let id = table.id;
        let mut script = Self::default();
        script.replace_table(table);
        script.0.push(Command::ListTable(id));
        script
    }

    /// Deletes the rules of a table, and keeps its chains.
    pub fn flush_table(&mut self, table: TableId) {
        self.0.extend([Command::EnsureTable(table), Command::FlushTable(table)]);
    }

    /// Creates a table, or replaces its rules. Its chains and its flags stay.
    pub fn refill_table(&mut self, table: Table) {
        self.add_table(Table { is_owned: table.is_owned, ..Table::new(table.id, Vec::new()) });
        self.0.push(Command::FlushTable(table.id));
        self.add_table(table);
    }

    /// Puts a rule at the start of an existing chain.
    pub fn insert_rule(&mut self, table: TableId, chain: Name, rule: Rule) {
        self.0.push(Command::InsertRule { table, chain, rule });
    }

    /// The same script, but it flushes tables instead of deleting them. Their chains then stay at their hooks, so that a
    /// packet in flight passes either the old or the new rules of each chain.
    pub fn keeping_chains(&self) -> Self {
        let mut script = self.clone();
        for command in &mut script.0 {
            if let Command::DeleteTable(table) = *command {
                *command = Command::FlushTable(table);
            }
        }
        script
    }

    /// Appends the commands of another script.
    pub fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}
