//! The HCL parser, which builds values from tokens.

use serde_json::map::Entry;
use serde_json::{Map, Value};

use super::lexer::{Spot, Token, constant};
use super::{Document, HclError, Place, Places};

/// The deepest nesting that is accepted in an HCL file. It limits the recursion of the parser.
const DEPTH_MAX: usize = 64;

/// Parses a whole HCL file.
pub(super) fn document(tokens: Vec<Spot>) -> Result<Document, HclError> {
    let mut parser = Parser { tokens, position: 0, depth: 0 };
    if !matches!(parser.here().token, Token::Mark('{' | '[')) {
        return parser.body(&Token::End).map(Document::from);
    }
    let document = parser.value()?;
    if parser.here().token == Token::End { Ok(document) } else { parser.unexpected("the end of the file") }
}

/// Parses a file with several documents.
pub(super) fn documents(tokens: Vec<Spot>, openers: &[&str]) -> Result<Vec<Document>, HclError> {
    let mut parser = Parser { tokens, position: 0, depth: 0 };
    let mut found = Vec::new();
    while parser.here().token != Token::End {
        if matches!(parser.here().token, Token::Mark('{' | '[')) {
            found.push(parser.value()?);
        } else if !parser.step_if('-') {
            found.push(parser.section(openers)?.into());
        }
    }
    Ok(found)
}

struct Parser {
    tokens: Vec<Spot>,
    position: usize,
    depth: usize,
}

/// The settings of an HCL block, with their lines and columns.
struct Block {
    settings: Map<String, Value>,
    places: Places,
}

impl From<Block> for Document {
    fn from(block: Block) -> Self {
        Self { value: Value::Object(block.settings), places: block.places }
    }
}

impl Parser {
    fn here(&self) -> &Spot {
        // The last HCL token is `End`. Positions after it also return `End`.
        &self.tokens[self.position.min(self.tokens.len() - 1)]
    }

    fn step(&mut self) -> Token {
        let token = self.here().token.clone();
        self.position += 1;
        token
    }

    fn step_if(&mut self, mark: char) -> bool {
        let found = self.here().token == Token::Mark(mark);
        self.position += usize::from(found);
        found
    }

    fn unexpected<T>(&self, wanted: &str) -> Result<T, HclError> {
        let Spot { token, place } = self.here();
        Err(HclError { place: *place, message: format!("expected {wanted}, found {}", token.describe()) })
    }

    /// Parses HCL settings up to and including the token `end`.
    fn body(&mut self, end: &Token) -> Result<Block, HclError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(HclError { place: self.here().place, message: "nested too deeply".to_owned() });
        }
        let mut block = Block { settings: Map::new(), places: Places::new(self.here().place) };
        while self.here().token != *end {
            self.setting(&mut block, end)?;
            self.step_if(',');
        }
        self.position += 1;
        self.depth -= 1;
        Ok(block)
    }

    /// Parses the settings of one document of several.
    fn section(&mut self, openers: &[&str]) -> Result<Block, HclError> {
        let opener = openers.iter().find(|key| self.is_at(key));
        let mut block = Block { settings: Map::new(), places: Places::new(self.here().place) };
        loop {
            self.setting(&mut block, &Token::End)?;
            self.step_if(',');
            if matches!(self.here().token, Token::End | Token::Mark('-')) || opener.is_some_and(|key| self.is_at(key)) {
                return Ok(block);
            }
        }
    }

    fn is_at(&self, key: &str) -> bool {
        matches!(&self.here().token, Token::Word(name) | Token::Text(name) if name.eq_ignore_ascii_case(key))
    }

    /// Parses an HCL setting: `key = value`, `key { … }` or `key "label" { … }`.
    fn setting(&mut self, block: &mut Block, end: &Token) -> Result<(), HclError> {
        let place = self.here().place;
        let Some(key) = self.name() else {
            return self.unexpected(if *end == Token::End { "a name" } else { "a name or \"}\"" });
        };

        if self.step_if('=') || self.step_if(':') {
            let mut value = self.value()?;
            value.places.at = place;
            return add(&mut block.settings, &mut block.places, &key, value, place);
        }

        let mut labels = vec![key];
        while let Some(label) = self.name() {
            labels.push(label);
        }
        // Each label of a block, such as `"web"` in `service "web" {}`, adds a level of nesting.
        if self.depth + labels.len() > DEPTH_MAX {
            return Err(HclError { place, message: "nested too deeply".to_owned() });
        }

        if !self.step_if('{') {
            return self.unexpected(&format!("\"=\" or \"{{\" after {:?}", labels[0]));
        }
        let mut inner = Document::from(self.body(&Token::Mark('}'))?);
        inner.places.at = place;
        add_labelled(&mut block.settings, &mut block.places, &labels, inner, place)
    }

    fn name(&mut self) -> Option<String> {
        let (Token::Word(name) | Token::Text(name)) = self.here().token.clone() else { return None };
        self.position += 1;
        Some(name)
    }

    fn value(&mut self) -> Result<Document, HclError> {
        let places = Places::new(self.here().place);
        let known = match &self.here().token {
            Token::Text(text) => Some(Value::String(text.clone())),
            Token::Number(number) => Some(Value::Number(number.clone())),
            Token::Word(word) => match constant(word) {
                Some(value) => Some(value),
                None => return self.unexpected("a value (strings need quotes)"),
            },
            Token::Mark('[' | '{') => None,
            Token::Mark(_) | Token::End => return self.unexpected("a value"),
        };
        match (self.step(), known) {
            (_, Some(value)) => Ok(Document { value, places }),
            (Token::Mark('['), None) => self.list(places),
            (_, None) => {
                let block = self.body(&Token::Mark('}'))?;
                Ok(Document { value: Value::Object(block.settings), places: Places { at: places.at, ..block.places } })
            }
        }
    }

    fn list(&mut self, mut places: Places) -> Result<Document, HclError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(HclError { place: self.here().place, message: "nested too deeply".to_owned() });
        }
        let mut items = Vec::new();
        while !self.step_if(']') {
            let item = self.value()?;
            items.push(item.value);
            places.items.push(item.places);
            if !self.step_if(',') && self.here().token != Token::Mark(']') {
                return self.unexpected("\",\" or \"]\" in a list");
            }
        }
        self.depth -= 1;
        Ok(Document { value: Value::Array(items), places })
    }
}

/// Adds a setting to an HCL block. Blocks with the same name become a list.
fn add(
    settings: &mut Map<String, Value>,
    places: &mut Places,
    key: &str,
    new: Document,
    place: Place,
) -> Result<(), HclError> {
    let mut occupied = match settings.entry(key) {
        Entry::Vacant(vacant) => {
            vacant.insert(new.value);
            places.fields.insert(key.to_owned(), new.places);
            return Ok(());
        }
        Entry::Occupied(occupied) => occupied,
    };

    let key_places = places.fields.entry(key.to_owned()).or_insert_with(|| Places::new(place));
    match (occupied.get_mut(), new.value) {
        // If the list's first element is a block, the others are too, because each one was checked when it was added.
        (Value::Array(blocks), Value::Object(block)) if blocks.first().is_none_or(Value::is_object) => {
            blocks.push(Value::Object(block));
            key_places.items.push(new.places);
        }
        (first @ Value::Object(_), block @ Value::Object(_)) => {
            *first = Value::Array(vec![first.take(), block]);
            let before = std::mem::replace(key_places, Places::new(key_places.at));
            key_places.items = vec![before, new.places];
        }
        _ => return Err(HclError { place, message: format!("{key:?} is set twice") }),
    }
    Ok(())
}

/// Adds an HCL block under its labels. `service "a" {}` and `service "b" {}` become keys of the same object.
fn add_labelled(
    settings: &mut Map<String, Value>,
    places: &mut Places,
    labels: &[String],
    block: Document,
    place: Place,
) -> Result<(), HclError> {
    match labels {
        [] => Ok(()),
        [last] => add(settings, places, last, block, place),
        [first, rest @ ..] => match settings.entry(first).or_insert_with(|| Value::Object(Map::new())) {
            Value::Object(inner) => {
                let places = places.fields.entry(first.clone()).or_insert_with(|| Places::new(place));
                add_labelled(inner, places, rest, block, place)
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
                Err(HclError { place, message: format!("{first:?} is set twice") })
            }
        },
    }
}
