//! Parses a setting with Go templates into literals and pipelines.

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Piece {
    Literal(String),
    /// The functions of a go-sockaddr template between `{{` and `}}`, separated by `|`.
    Pipeline(Vec<Command>),
}

/// A function call.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
}

pub(super) fn pieces(text: &str) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::new();
    let mut rest = text;
    while let Some((literal, template)) = rest.split_once("{{") {
        // As in Go, `{{- ` and ` -}}` trim the adjacent white space.
        let trimmed = template.strip_prefix('-').filter(|after| after.starts_with(char::is_whitespace));
        pieces.push(Piece::Literal(if trimmed.is_some() { literal.trim_end() } else { literal }.to_owned()));
        let (commands, after) = pipeline(trimmed.unwrap_or(template))?;
        pieces.push(Piece::Pipeline(commands));
        rest = after;
    }
    pieces.push(Piece::Literal(rest.to_owned()));
    Ok(pieces)
}

/// Parses a go-sockaddr template up to the closing braces, and returns the text after them.
fn pipeline(text: &str) -> Result<(Vec<Command>, &str), String> {
    let mut commands = vec![Vec::new()];
    let mut rest = text.trim_start();

    let after = loop {
        if let Some(after) = rest.strip_prefix("}}") {
            break after;
        }
        if let Some(after) = rest.strip_prefix("-}}") {
            break after.trim_start();
        }

        let Some(first) = rest.chars().next() else { return Err("a template is not closed by }}".to_owned()) };
        rest = match first {
            '|' => {
                commands.push(Vec::new());
                &rest[1..]
            }
            '"' | '`' | '\'' => {
                let (word, after) = quoted(&rest[1..], first)?;
                if let Some(words) = commands.last_mut() {
                    words.push(word.clone());
                }
                after
            }
            _ => {
                let ends_word =
                    |(at, c): &(usize, char)| c.is_whitespace() || *c == '|' || rest[*at..].starts_with("}}");
                let (word, after) = rest.split_at(rest.char_indices().find(ends_word).map_or(rest.len(), |(at, _)| at));
                if let Some(words) = commands.last_mut() {
                    words.push(word.to_owned());
                }
                after
            }
        }
        .trim_start();
    };

    let command = |words: Vec<String>| {
        let mut words = words.into_iter();
        let name = words.next().ok_or("a pipeline has an empty part: expected a function name")?;
        Ok::<_, String>(Command { name, arguments: words.collect() })
    };
    Ok((commands.into_iter().map(command).collect::<Result<_, _>>()?, after))
}

/// Parses a string in a go-sockaddr template up to the closing quote. In double quotes a backslash escapes a quote or a
/// backslash; elsewhere it is literal.
fn quoted(text: &str, quote: char) -> Result<(String, &str), String> {
    let mut word = String::new();
    let mut characters = text.char_indices();
    while let Some((at, c)) = characters.next() {
        if c == quote {
            return Ok((word, &text[at + c.len_utf8()..]));
        }
        match c {
            '\\' if quote == '"' => match characters.next() {
                // Other escapes belong to a regular expression and are kept.
                Some((_, next @ ('"' | '\\'))) => word.push(next),
                Some((_, next)) => word.extend(['\\', next]),
                None => {}
            },
            _ => word.push(c),
        }
    }
    Err("a string in the template has no closing quote".to_owned())
}
