//! TCP checks: the address must accept a connection, and a TLS handshake if the check requires it.

use weft_net::dial;

use super::check_result::CheckResult;
use super::tls::{Tls, TlsOptions};

pub(super) async fn run(address: &str, tls_options: Option<&TlsOptions>, tls: &Tls) -> CheckResult {
    match connect(address, tls_options, tls).await {
        Ok(()) => CheckResult::passing(format!("TCP connect {address}: Success")),
        Err(error) => CheckResult::critical(error),
    }
}

async fn connect(address: &str, tls_options: Option<&TlsOptions>, tls: &Tls) -> Result<(), String> {
    let stream = dial::tcp(address).await?;
    if let Some(tls_options) = tls_options {
        tls.connect(stream, address, tls_options, "").await?;
    }
    Ok(())
}
