//! `weft snapshot list`, for an image that has no `ls`.

use std::io;
use std::path::Path;

use weft_client::failure::{CommandResult, Context, plain_io};

use crate::output;

pub(super) fn run(folder: &Path) -> CommandResult {
    let rows = rows(folder).map_err(|error| plain_io(&error)).context(format!("Error reading {}", folder.display()))?;
    output::finish(&output::table_with_heading(["File", "Saved", "Bytes"], rows.into_iter()))
}

fn rows(folder: &Path) -> io::Result<Vec<[String; 3]>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "snap") {
            let metadata = path.metadata()?;
            let saved = jiff::Timestamp::try_from(metadata.modified()?).map_err(io::Error::other)?;
            files.push((saved, path, metadata.len()));
        }
    }

    files.sort();
    Ok(files
        .iter()
        .map(|(saved, path, bytes)| [path.display().to_string(), format!("{saved:.0}"), bytes.to_string()])
        .collect())
}
