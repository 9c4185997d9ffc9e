//! Parses the code blocks of a page of the book.
//!
//! A block is fenced. Steps that readers do not need to see are in an HTML comment that starts with the language:
//!
//! ```text
//! <!-- sh on=web-1
//! curl http://127.0.0.1:5000/
//! -->
//! ```
//!
//! Attributes follow the language; [`Block::parse`] lists them.

/// A code block.
#[derive(Debug, PartialEq)]
pub(crate) struct Block {
    /// The page's line number of the code block's first line of text, counted from 1.
    pub(crate) line: usize,
    pub(crate) kind: Kind,
    /// The machines on which the code block runs. If empty, it runs on the default machine.
    pub(crate) on: Vec<String>,
    pub(crate) text: String,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Kind {
    /// Shell commands that the test runs, and that must succeed.
    Commands,
    /// Shell commands that keep running in a separate terminal. They are ready when a process listens on this port.
    Terminal(u16),
    /// Shell commands that are repeated until the test of the page ends, and must never fail.
    Steady,
    /// The content of a file, which the test writes under this name.
    File(String),
    /// Not executed: commands that cannot run in a test, and other text without a file name.
    Shown,
}

impl Block {
    /// Parses the language and attributes of a code block: `sh`, `sh terminal=PORT`, `sh steady`, `sh shown`,
    /// `LANGUAGE` and `LANGUAGE FILE`, each optionally with `on=MACHINE,MACHINE`.
    fn parse(line: usize, info: &str, text: String) -> Result<Self, String> {
        let mut words = info.split_whitespace();
        let language = words.next().ok_or("the block has no language")?;
        let mut kind = None;
        let mut on = Vec::new();
        for word in words {
            let marked = match word.split_once('=') {
                Some(("on", machines)) => {
                    on = machines.split(',').map(str::to_owned).collect();
                    continue;
                }
                Some(("terminal", port)) => {
                    Kind::Terminal(port.parse().map_err(|_| format!("terminal={port}: expected a port number"))?)
                }
                Some(_) => return Err(format!("{word}: expected terminal=PORT or on=MACHINES")),
                None if word == "shown" => Kind::Shown,
                None if word == "steady" => Kind::Steady,
                None => Kind::File(word.to_owned()),
            };
            if kind.replace(marked).is_some() {
                return Err(format!("{info}: expected only one of these attributes"));
            }
        }
        let kind = match kind {
            None if language == "sh" => Kind::Commands,
            None => Kind::Shown,
            Some(kind) => kind,
        };
        if !matches!(kind, Kind::Shown | Kind::File(_)) {
            for command in text.lines() {
                if let Some(fault) = crate::unchecked::fault(command) {
                    return Err(format!("{command}: {fault}"));
                }
            }
        }
        Ok(Self { line, kind, on, text })
    }
}

/// Returns all code blocks of a page of the book, in order.
pub(crate) fn blocks(page: &str) -> Result<Vec<Block>, String> {
    let mut blocks = Vec::new();
    let mut lines = page.lines().enumerate();
    let mut before = "";
    while let Some((number, line)) = lines.next() {
        let hidden = line.strip_prefix("<!-- sh").map(|marks| (format!("sh{marks}"), "-->"));
        let opened = line.strip_prefix("```").map(|info| (info.to_owned(), "```")).or(hidden);
        if let Some((info, end)) = opened {
            let text = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != end);
            let text = text.map(|line| format!("{line}\n")).collect();
            let at = |fault: String| format!("line {}: {fault}", number + 1);
            blocks.push(Block::parse(number + 2, &info, text).map_err(at)?);
        } else if before.is_empty() && line.starts_with("    ") {
            return Err(format!("line {}: expected a code block that starts with ``` and its language", number + 1));
        }
        before = line;
    }
    Ok(blocks)
}

#[test]
fn blocks_are_parsed_with_their_attributes() {
    let page = "Text.\n\n```sh on=a,b terminal=8500\nweft agent\n```\n\n```hcl web.hcl\nservice {}\n```\n\n<!-- sh\ntrue\n-->\n";
    let block = |line, kind, on: &[&str], text: &str| Block {
        line,
        kind,
        on: on.iter().map(|&name| name.to_owned()).collect(),
        text: text.to_owned(),
    };
    let expected = vec![
        block(4, Kind::Terminal(8500), &["a", "b"], "weft agent\n"),
        block(8, Kind::File("web.hcl".to_owned()), &[], "service {}\n"),
        block(12, Kind::Commands, &[], "true\n"),
    ];
    assert_eq!(blocks(page), Ok(expected));
    for (page, fault) in [
        ("```\nweft\n```\n", "line 1: the block has no language"),
        ("\n    weft\n", "line 2: expected a code block that starts with ``` and its language"),
        (
            "```sh terminal=8500 steady\ntrue\n```\n",
            "line 1: sh terminal=8500 steady: expected only one of these attributes",
        ),
    ] {
        assert_eq!(blocks(page), Err(fault.to_owned()));
    }
}
