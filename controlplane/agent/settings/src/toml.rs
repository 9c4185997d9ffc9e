//! Parses TOML, and records the line and column of each setting.

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use weft_model::hcl::{Document, HclError, Place, Places};

/// Parses a TOML document.
///
/// # Errors
/// The first syntax error, with its line and column.
pub fn parse(text: &str) -> Result<Document, HclError> {
    let lines = Lines::of(text);
    let fault = |error: toml::de::Error| {
        let place = lines.place(error.span().map_or(0, |span| span.start));
        HclError { place, message: error.message().to_owned() }
    };
    let value = toml::from_str(text).map_err(fault)?;
    let table = DeTable::parse(text).map_err(fault)?;
    Ok(Document { value, places: lines.table(lines.place(0), table.get_ref()) })
}

struct Lines<'a> {
    text: &'a str,
    /// The byte offset of each line in the TOML document.
    starts: Vec<usize>,
}

impl<'a> Lines<'a> {
    fn of(text: &'a str) -> Self {
        let ends = text.match_indices('\n').map(|(end, _)| end + 1);
        Self { text, starts: std::iter::once(0).chain(ends).collect() }
    }

    fn place(&self, offset: usize) -> Place {
        let line = self.starts.partition_point(|start| *start <= offset);
        let before = self.text.get(self.starts[line - 1]..offset).unwrap_or_default();
        Place { line, column: before.chars().count() + 1 }
    }

    fn table(&self, at: Place, table: &DeTable<'_>) -> Places {
        let fields = table.iter().map(|(key, value)| {
            let places = Places { at: self.place(key.span().start), ..self.value(value) };
            (key.get_ref().to_string(), places)
        });
        Places { fields: fields.collect(), ..Places::new(at) }
    }

    fn value(&self, value: &Spanned<DeValue<'_>>) -> Places {
        let at = self.place(value.span().start);
        match value.get_ref() {
            DeValue::Table(table) => self.table(at, table),
            DeValue::Array(items) => {
                Places { items: items.iter().map(|item| self.value(item)).collect(), ..Places::new(at) }
            }
            DeValue::String(_)
            | DeValue::Integer(_)
            | DeValue::Float(_)
            | DeValue::Boolean(_)
            | DeValue::Datetime(_) => Places::new(at),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_has_its_line_and_column() {
        let text = "data_dir = \"é\"\n[ports]\n  http = 1\n[[service]]\nname = \"a\"\n[[service]]\nname = \"b\"\ntags = [\"x\", 2]\n";
        let places = parse(text).unwrap().places;
        let found = ["data_dir", "ports.http", "service[1].name", "service[1].tags[1]", "service[0].name"];
        let found = found.map(|path| places.find(path)).map(|Place { line, column }| (line, column));
        assert_eq!(found, [(1, 1), (3, 3), (7, 1), (8, 14), (5, 1)]);
        let fault = parse("a = 1\nb = = 2").unwrap_err();
        assert_eq!(fault.place, Place { line: 2, column: 5 }, "{fault}");
    }
}
