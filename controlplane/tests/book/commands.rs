//! Generates the reference of all commands and flags from the parser of the command line.

use std::fmt::Write as _;

use clap::builder::StyledStr;
use clap::{Arg, Args as _, Command};
use weft_client::HttpFlags;

use crate::generated::{compare, table_cell};

const INTRODUCTION: &str = "This page lists every command with its arguments and flags, as `weft COMMAND --help` does. \
    [The command line](command-line.md) explains the syntax, the output and the exit codes.\n\n\
    ## Connection flags\n\nThese flags choose the agent and the token, for each command that talks to an agent.\n";

#[test]
fn the_generated_page_of_commands_is_current() {
    let connection = HttpFlags::augment_args(Command::new("options"));

    let mut page = INTRODUCTION.to_owned();
    add_arguments(&mut page, connection.get_arguments().collect());
    add_subcommands(&mut page, "weft", &weft::command_tree(), &connection);
    compare("commands.md", "Commands and flags", &page);
}

fn add_subcommands(page: &mut String, parent_name: &str, parent: &Command, connection: &Command) {
    let mut commands = Vec::from_iter(parent.get_subcommands().filter(|command| !command.is_hide_set()));
    commands.sort_by_key(|command| command.get_name());

    for command in commands {
        let name = format!("{parent_name} {}", command.get_name());
        let level = if parent_name == "weft" { "##" } else { "###" };
        let about = sentences(command.get_long_about().or(command.get_about()));
        write!(page, "\n{level} {name}\n\n{about}\n").unwrap();

        let mut arguments = Vec::from_iter(command.get_arguments());
        if connection.get_arguments().all(|flag| has_argument(command, flag)) {
            arguments.retain(|argument| !has_argument(connection, argument));
        }
        add_arguments(page, arguments);
        add_subcommands(page, &name, command, connection);
    }
}

fn has_argument(command: &Command, wanted: &Arg) -> bool {
    command.get_arguments().any(|argument| argument.get_id() == wanted.get_id())
}

fn add_arguments(page: &mut String, mut arguments: Vec<&Arg>) {
    arguments.retain(|argument| !argument.is_hide_set());
    if arguments.is_empty() {
        return;
    }

    arguments.sort_by_key(|argument| !argument.is_positional());
    page.push_str("\n| argument | meaning |\n|---|---|\n");
    for argument in arguments {
        writeln!(page, "| `{}` | {} |", syntax(argument).replace('|', "\\|"), meaning(argument)).unwrap();
    }
}

/// How an argument is typed: `NAME`, `--switch` or `--flag VALUE`.
fn syntax(argument: &Arg) -> String {
    let mut flags = Vec::from_iter(argument.get_short().map(|letter| format!("-{letter}")));
    flags.extend(argument.get_long().map(|name| format!("--{name}")));

    let mut text = flags.join(", ");
    if argument.get_action().takes_values() {
        for name in argument.get_value_names().unwrap_or_default() {
            let is_optional = argument.get_num_args().is_some_and(|count| count.min_values() == 0)
                || (argument.is_positional() && !argument.is_required_set());
            let separator = if argument.is_require_equals_set() { "=" } else { " " };
            text += &if is_optional { format!("[{separator}{name}]") } else { format!("{separator}{name}") };
        }
    }
    text.replace("[ ", " [").trim().to_owned()
}

fn meaning(argument: &Arg) -> String {
    let mut text = sentences(argument.get_long_help().or(argument.get_help()));
    if !argument.get_action().takes_values() {
        return text;
    }

    let mut values = argument.get_possible_values();
    values.retain(|value| !value.is_hide_set());
    if !values.is_empty() && !argument.is_hide_possible_values_set() {
        let names = Vec::from_iter(values.iter().map(|value| value.get_name()));
        write!(text, " One of `{}`.", names.join("`, `")).unwrap();
    }

    let defaults = Vec::from_iter(argument.get_default_values().iter().map(|value| value.to_string_lossy())).join(",");
    if !defaults.is_empty() && !argument.is_hide_default_value_set() {
        write!(text, " Default: `{defaults}`.").unwrap();
    }
    text
}

/// A help text on one line, with the full stops that clap removes.
fn sentences(help: Option<&StyledStr>) -> String {
    let help = help.map(StyledStr::to_string).unwrap_or_default();
    let paragraphs = help.split_terminator("\n\n").map(|text| format!("{}.", table_cell(text).trim_end_matches('.')));
    Vec::from_iter(paragraphs).join(" ")
}
