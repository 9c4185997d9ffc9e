//! Opens an address in the user's browser.

use std::io::Write as _;
use std::process::Stdio;

use tempfile::NamedTempFile;
use weft_client::env::Env;

/// Starts a browser with a private file that leads to `url`, because all users can read the arguments of a process.
/// Returns the file, which the caller must keep; `None` if no browser was started.
pub(crate) fn open(env: &Env, url: &str) -> Option<NamedTempFile> {
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env.plain(name).is_some());
    let program = env.plain("BROWSER").or(has_display.then_some("xdg-open"))?;

    let url = url.replace('&', "&amp;").replace('"', "&quot;");
    let mut page = tempfile::Builder::new().prefix("weft-ui-").suffix(".html").tempfile().ok()?;
    write!(page, "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={url}\"><a href=\"{url}\">weft</a>")
        .ok()?;

    let mut browser = tokio::process::Command::new(program);
    browser.arg(page.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()?;
    Some(page)
}
