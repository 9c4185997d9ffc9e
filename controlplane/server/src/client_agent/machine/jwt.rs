//! Gets the JWT with which a machine proves its identity, from a file or a command.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio::time::timeout;
use weft_model::decode;
use weft_model::secret::Secret;
use weft_settings::machine::JwtSource;

/// A server closes the connection of a machine that has not joined within ten seconds.
const TIME_MAX: Duration = Duration::from_secs(5);

const BYTES_MAX: usize = 64 << 10;

/// The current JWT. An error never repeats it.
pub(super) async fn fetch(source: &JwtSource) -> anyhow::Result<Secret> {
    let fetched = timeout(TIME_MAX, read_source(source)).await;
    let jwt = fetched.unwrap_or_else(|_| Err(anyhow::anyhow!("no JWT within {TIME_MAX:?}")));
    jwt.with_context(|| match source {
        JwtSource::File(file) => format!("join_jwt_file {}", file.display()),
        JwtSource::Command { program, .. } => format!("join_jwt_command {program}"),
    })
}

async fn read_source(source: &JwtSource) -> anyhow::Result<Secret> {
    let bytes = match source {
        JwtSource::File(file) => read_limited(tokio::fs::File::open(file).await?).await?,
        JwtSource::Command { program, arguments } => {
            let mut command = Command::new(program);
            let mut child =
                command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
            let bytes = read_limited(child.stdout.take().context("the command has no output")?).await?;

            let status = child.wait().await?;
            ensure!(status.success(), "the command has failed with {status}");
            bytes
        }
    };

    let text = decode::text(&bytes)?;
    ensure!(text.split('.').count() == 3, "expected only a JWT, which has three parts separated by dots");
    Ok(text.trim().into())
}

async fn read_limited(input: impl AsyncRead + Unpin) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes).await?;
    ensure!(bytes.len() <= BYTES_MAX, "expected at most {BYTES_MAX} bytes");
    Ok(bytes)
}
