//! Builds documents from the events of a YAML parser, with the line and column of each value. Scalars have the types of YAML
//! 1.2, so `no` and `on` are text.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle, StrInput};
use weft_model::hcl::{Document, HclError, Place, Places};

const DEPTH_MAX: usize = 64;
/// The limit for the copies that anchors and aliases make, in bytes of JSON.
const COPIED_BYTES_MAX: usize = 2 << 20;
const MERGE_KEY: &str = "<<";

/// The documents of a text, without the empty ones.
pub(crate) fn parse(text: &str) -> Result<Vec<Document>, HclError> {
    let mut reader = Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), copied_bytes: 0 };
    let mut documents = Vec::new();
    while let Some(document) = reader.node(0)? {
        documents.extend((!document.value.is_null()).then_some(document));
    }
    Ok(documents)
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Document>,
    copied_bytes: usize,
}

impl Reader<'_> {
    /// The next value; `None` at the end of its list, of its mapping or of the text.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the events are not exhaustive")]
    fn node(&mut self, depth: usize) -> Result<Option<Document>, HclError> {
        while let Some(next) = self.parser.next() {
            let (event, span) = next.map_err(|error| fault(place(error.marker()), &error.info()))?;
            let at = place(&span.start);
            let anchor = event.anchor_id();
            let is_tagged = event.tag().is_some();

            if let Some(tag) = event.tag().filter(|tag| !tag.is_yaml_core_schema_tag("str")) {
                return Err(fault(at, &format!("the tag {} is not supported: text needs quotes", tag.original())));
            }
            if depth > DEPTH_MAX {
                return Err(fault(at, "nested too deeply"));
            }

            let document = match event {
                Event::StreamStart { .. }
                | Event::DocumentStart { .. }
                | Event::DocumentEnd { .. }
                | Event::Comment { .. } => continue,
                Event::StreamEnd { .. } | Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                Event::Scalar { value: text, style, .. } => {
                    let is_plain = matches!(style, ScalarStyle::Plain { .. });
                    let typed = if is_plain && !is_tagged { typed(&text) } else { None };
                    Document { value: typed.unwrap_or_else(|| text.into()), places: Places::new(at) }
                }
                Event::SequenceStart { .. } => self.list(at, depth + 1)?,
                Event::MappingStart { .. } => self.mapping(at, depth + 1)?,
                Event::Alias { anchor_id: id, .. } => {
                    let copy =
                        self.anchors.get(&id).cloned().ok_or_else(|| fault(at, "an alias is inside its anchor"))?;
                    self.count_copy(&copy.value, at, depth)?;
                    copy
                }
                // The parser has further events for modes that are not in use.
                _ => return Err(fault(at, "this YAML construct is not supported")),
            };

            // Keep a copy for later aliases.
            if let Some(id) = anchor {
                self.count_copy(&document.value, at, depth)?;
                self.anchors.insert(id, document.clone());
            }
            return Ok(Some(document));
        }
        Ok(None)
    }

    fn list(&mut self, at: Place, depth: usize) -> Result<Document, HclError> {
        let mut items = Vec::new();
        let mut places = Places::new(at);
        while let Some(item) = self.node(depth)? {
            items.push(item.value);
            places.items.push(item.places);
        }
        Ok(Document { value: items.into(), places })
    }

    fn mapping(&mut self, at: Place, depth: usize) -> Result<Document, HclError> {
        let mut fields = Map::new();
        let mut places = Places::new(at);
        while let Some(key) = self.node(depth)? {
            let at = key.places.at;
            let name = match key.value {
                Value::String(name) => name,
                other if other.is_u64() || other.is_boolean() => other.to_string(),
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
                    return Err(fault(at, "expected text as a key: put it in quotes"));
                }
            };

            let field = self.node(depth)?.ok_or_else(|| fault(at, "expected a value"))?;
            if fields.insert(name.clone(), field.value).is_some() {
                let hint = if depth == 1 { "; a line --- separates entries" } else { "" };
                return Err(fault(at, &format!("{name:?} is set twice{hint}")));
            }
            places.fields.insert(name, Places { at, ..field.places });
        }

        // The merge key `<<` supplies only the fields that the mapping does not set itself.
        let merged = fields.shift_remove(MERGE_KEY).unwrap_or_else(|| Map::new().into());
        for defaults in merged.as_array().map_or(std::slice::from_ref(&merged), Vec::as_slice) {
            for (name, value) in defaults.as_object().ok_or_else(|| fault(at, "expected a mapping after <<"))? {
                fields.entry(name).or_insert_with(|| value.clone());
            }
        }
        Ok(Document { value: fields.into(), places })
    }

    fn count_copy(&mut self, value: &Value, at: Place, depth: usize) -> Result<(), HclError> {
        self.copied_bytes += value.to_string().len();
        if self.copied_bytes > COPIED_BYTES_MAX || depth + height(value) > DEPTH_MAX {
            let limits = format!("{COPIED_BYTES_MAX} bytes or {DEPTH_MAX} levels");
            return Err(fault(at, &format!("anchors and aliases expand to more than {limits}")));
        }
        Ok(())
    }
}

/// The value of a scalar without quotes, unless it is text. Only the numbers of JSON are numbers, so `007` stays as written.
fn typed(text: &str) -> Option<Value> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
        "true" | "True" | "TRUE" => Some(true.into()),
        "false" | "False" | "FALSE" => Some(false.into()),
        _ => text.parse().ok().map(Value::Number),
    }
}

fn height(value: &Value) -> usize {
    let parts = value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(Map::values));
    parts.map(|part| height(part) + 1).max().unwrap_or(0)
}

fn place(marker: &Marker) -> Place {
    Place { line: marker.line(), column: marker.col() + 1 }
}

fn fault(place: Place, message: &str) -> HclError {
    HclError { place, message: message.to_owned() }
}
