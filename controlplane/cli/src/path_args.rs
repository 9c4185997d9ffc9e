//! Refuses a URL in each argument that names a file or a folder, before any command runs.

use clap::{Arg, ArgMatches, Command, ValueHint};
use weft_client::failure::Failure;
use weft_model::file_path;

/// Checks the arguments of a command and of its chosen subcommands.
pub(crate) fn refuse_urls(command: &Command, matches: &ArgMatches) -> Result<(), Failure> {
    for argument in command.get_arguments().filter(|argument| is_path(argument)) {
        let Ok(Some(values)) = matches.try_get_raw(argument.get_id().as_str()) else { continue };
        for value in values {
            if let Err(error) = file_path::check(&value.to_string_lossy()) {
                let tip = if argument.get_long() == Some("local-path") { ": --command uploads snapshots" } else { "" };
                return Err(Failure::new(format!("{argument}: {error}{tip}")));
            }
        }
    }

    if let Some((name, matches)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        return refuse_urls(subcommand, matches);
    }
    Ok(())
}

/// Whether an argument has the type of a path, or its help calls it one.
fn is_path(argument: &Arg) -> bool {
    // `PATH` also stands for the path of a request, in flags such as `--path-prefix`.
    let is_about_requests = argument.get_id().as_str().contains("path");
    let names_file = |name: &str| name == "FILE" || name == "DIR" || (name == "PATH" && !is_about_requests);

    argument.get_value_hint() == ValueHint::AnyPath
        || argument.get_value_names().unwrap_or_default().iter().any(|name| names_file(name.as_str()))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    fn refusal(line: &str) -> Option<String> {
        let mut command = Cli::command();
        let matches = command.try_get_matches_from_mut(line.split(' ')).unwrap();
        refuse_urls(&command, &matches).err().map(|failure| failure.message)
    }

    #[test]
    fn a_url_is_refused_for_each_kind_of_path() {
        for (line, argument) in [
            ("weft snapshot agent --local-path s3://a/b", "--local-path"),
            ("weft snapshot save s3://a/b", "FILE"),
            ("weft agent --data-dir s3://a/b", "--data-dir"),
            ("weft config export s3://a/b", "DIR"),
            ("weft apply -f here -f s3://a/b", "--file"),
            ("weft debug --output s3://a/b", "--output"),
            ("weft connect proxy --state-dir s3://a/b", "--state-dir"),
            ("weft members --token-file s3://a/b", "--token-file"),
        ] {
            let message = refusal(line).unwrap_or_default();
            assert!(message.contains(argument) && message.contains("found a URL"), "{line}: {message}");
        }
        assert_eq!(refusal("weft kv put --http-addr http://127.0.0.1:1 key s3://a/b"), None);
    }
}
