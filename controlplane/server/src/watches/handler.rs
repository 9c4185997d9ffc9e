//! Watch handlers: a command receives the change on its standard input, an HTTP endpoint as the request body.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde_json::Value;
use tokio::time::timeout;
use weft_checks::script;
use weft_net::http_client::{self, Dialer, Failure, Options, go_request_name};
use weft_net::tls::{self, Trust};
use weft_settings::watches::Handler;

/// The maximum output of a watch's command in the log, in bytes.
const OUTPUT_MAX: usize = 4096;

/// How many bytes of an endpoint's response an error message contains.
const ANSWER_MAX: usize = 512;

/// Whether to skip the handler: as in Consul, HTTP endpoints get no request for a missing key.
pub(super) fn skips(handler: &Handler, found: &Value) -> bool {
    matches!(handler, Handler::Http { .. }) && found.is_null()
}

pub(super) async fn run(handler: &Handler, index: u64, found: &Value) -> Result<(), String> {
    let text = format!("{found}\n");
    match handler {
        Handler::Args(command) => execute(command, index, &text).await,
        Handler::Shell(line) => execute(&["/bin/sh", "-c", line].map(str::to_owned), index, &text).await,
        Handler::Http { url, method, header, timeout: limit, skip_verify } => {
            let mut header = header.clone();
            header.insert("Content-Type".to_owned(), vec!["application/json".to_owned()]);
            header.entry("User-Agent".to_owned()).or_insert_with(|| vec!["weft watch".to_owned()]);
            header.insert("X-Consul-Index".to_owned(), vec![index.to_string()]);
            match timeout(*limit, send(method, url, &header, text, *skip_verify)).await {
                Ok(Ok((status, _))) if status.is_success() => Ok(()),
                Ok(Ok((status, body))) => Err(format!("HTTP {method} {url}: {status} Output: {body}")),
                Ok(Err(error)) => Err(format!("{}: {error}", go_request_name(method, url))),
                Err(_) => Err(format!("no response from {url} within {limit:?}")),
            }
        }
    }
}

/// Returns the status of the response and the start of its body. Redirects are not followed.
async fn send(
    method: &str,
    url: &str,
    header: &BTreeMap<String, Vec<String>>,
    body: String,
    skip_verify: bool,
) -> Result<(StatusCode, String), Failure> {
    let request = http_client::request(method, &url.parse()?, header, body)?;
    let trust = if skip_verify { Trust::Anyone } else { Trust::System };
    let tls = Box::pin(async move { tls::client(trust).await.map_err(|error| format!("tls: {error:#}")) });
    let response = http_client::send(request, Options { dialer: Dialer::Restricted, server_name: "", tls }).await?;
    Ok((response.status(), response.into_body().start(ANSWER_MAX).await))
}

async fn execute(command: &[String], index: u64, text: &str) -> Result<(), String> {
    let environment = [("CONSUL_INDEX", index.to_string())];
    let ran = script::execute(command, &environment, text, OUTPUT_MAX).await;
    let (status, said) = ran.map_err(|error| error.to_string())?;
    let said = said.trim_end();
    tracing::debug!("output of the watch handler: {said:?}");
    if status.success() { Ok(()) } else { Err(format!("{status}: {said}")) }
}
