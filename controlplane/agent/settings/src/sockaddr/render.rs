//! Evaluates the pieces of a template, with Go's variables and its blocks `range`, `with` and `if`. Pure.

use std::collections::BTreeMap;

use super::functions::{self, Value};
use super::interface::Interface;
use super::parse::{Command, Piece};

const BLOCKS: [&str; 3] = ["range", "with", "if"];

/// Each nested `range` multiplies the work.
const DEPTH_MAX: usize = 4;

/// What a part of a template can refer to.
#[derive(Clone)]
pub(super) struct Scope<'a> {
    machine: &'a [Interface],
    /// The values of `.` and of each `$name`.
    variables: BTreeMap<String, Value>,
    depth: usize,
}

impl<'a> Scope<'a> {
    pub(super) const fn of(machine: &'a [Interface]) -> Self {
        Self { machine, variables: BTreeMap::new(), depth: 0 }
    }

    pub(super) fn render(&self, mut pieces: &[Piece]) -> Result<String, String> {
        let mut text = String::new();
        while let Some((piece, rest)) = pieces.split_first() {
            pieces = rest;
            match piece {
                Piece::Literal(literal) => text.push_str(literal),
                Piece::Pipeline(commands) if BLOCKS.contains(&first_word(piece)) => {
                    let length = block_length(rest)?;
                    for inner in self.enter(commands)? {
                        text.push_str(&inner.render(&rest[..length])?);
                    }
                    pieces = &rest[length + 1..];
                }
                Piece::Pipeline(commands) => {
                    let Value::Text(found) = self.run(commands)? else {
                        let advice = "end the template with attr \"address\" or join \"address\" \" \"";
                        return Err(format!("the result is not text: {advice}"));
                    };
                    text.push_str(&found);
                }
            }
        }
        Ok(text)
    }

    /// The scope of each pass through a block that begins with `KEYWORD [$index,] [$item :=] PIPELINE`.
    fn enter(&self, header: &[Command]) -> Result<Vec<Self>, String> {
        if self.depth == DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} blocks are nested"));
        }
        let Some((Command { name: keyword, arguments }, stages)) = header.split_first() else { return Ok(Vec::new()) };
        let (declared, words) = match arguments.iter().position(|word| word == ":=") {
            Some(position) => (arguments[..position].concat(), &arguments[position + 1..]),
            None => (String::new(), &arguments[..]),
        };
        let (name, words) = words.split_first().ok_or_else(|| format!("{keyword} needs a value"))?;
        let first = Command { name: name.clone(), arguments: words.to_vec() };

        let items: Vec<Value> = match (keyword.as_str(), self.run([&first].into_iter().chain(stages))?) {
            ("range", Value::Addresses(all)) => all.into_iter().map(|item| Value::Addresses(vec![item])).collect(),
            ("range", Value::Text(_)) => return Err("range needs a list of interfaces, not text".to_owned()),
            (_, Value::Addresses(all)) if all.is_empty() => Vec::new(),
            (_, Value::Text(text)) if text.is_empty() || text == "0" => Vec::new(),
            (_, value) => vec![value],
        };

        let mut scopes = Vec::new();
        for (index, item) in items.into_iter().enumerate() {
            let mut inner = Self { depth: self.depth + 1, ..self.clone() };
            if keyword != "if" {
                inner.variables.insert(".".to_owned(), item.clone());
            }
            let names = declared.rsplit(',').filter(|name| name.starts_with('$')).map(str::to_owned);
            inner.variables.extend(names.zip([item, Value::Text(index.to_string())]));
            scopes.push(inner);
        }
        Ok(scopes)
    }

    fn run<'c>(&self, commands: impl IntoIterator<Item = &'c Command>) -> Result<Value, String> {
        let mut value = None;
        for command in commands {
            value = Some(match value {
                None => self.begin(command)?,
                input => functions::call(command, input, self.machine)?,
            });
        }
        value.ok_or_else(|| "a pipeline is empty".to_owned())
    }

    /// Evaluates the first command of a pipeline, which may be a variable or take one as its last argument.
    fn begin(&self, command: &Command) -> Result<Value, String> {
        if command.arguments.is_empty()
            && let Some(value) = self.variables.get(&command.name)
        {
            return Ok(value.clone());
        }
        if let Some((last, others)) = command.arguments.split_last()
            && let Some(input) = self.variables.get(last)
        {
            let command = Command { name: command.name.clone(), arguments: others.to_vec() };
            return functions::call(&command, Some(input.clone()), self.machine);
        }
        functions::call(command, None, self.machine)
    }
}

fn first_word(piece: &Piece) -> &str {
    match piece {
        Piece::Literal(_) => "",
        Piece::Pipeline(commands) => commands.first().map_or("", |command| &command.name),
    }
}

/// The number of pieces before the `end` of the block that has just begun.
fn block_length(pieces: &[Piece]) -> Result<usize, String> {
    let mut nested = 0_usize;
    for (position, piece) in pieces.iter().enumerate() {
        match first_word(piece) {
            "end" if nested == 0 => return Ok(position),
            "end" => nested -= 1,
            "else" => return Err("else is not supported".to_owned()),
            word => nested += usize::from(BLOCKS.contains(&word)),
        }
    }
    Err("a block is not closed by {{ end }}".to_owned())
}
