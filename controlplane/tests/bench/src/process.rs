//! Commands that end. Processes that keep running are those of `weft_testkit`.

use std::process::Command;

use anyhow::ensure;

/// Runs a command that must succeed, and returns its standard output.
pub(crate) async fn output(command: Command) -> anyhow::Result<Vec<u8>> {
    let output = tokio::process::Command::from(command).kill_on_drop(true).output().await?;
    let [errors, printed] = [&output.stderr, &output.stdout].map(|text| String::from_utf8_lossy(text));
    ensure!(output.status.success(), "{}: {errors}{printed}", output.status);
    Ok(output.stdout)
}
