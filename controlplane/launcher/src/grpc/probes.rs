//! Finds out what xDS does not tell: whether a program runs without a stream, and whether a server uses the certificate.
//! gRPC acknowledges its configuration even if it cannot read the files.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use weft_client::failure::Failure;
use weft_net::tls::{self, Trust};

use super::certificates::Certificates;
use super::programs::{Faults, Programs};

const PAUSE: Duration = Duration::from_secs(1);
/// The time in which a starting program opens its stream, and a running one reads new files.
const GRACE: Duration = Duration::from_secs(3);
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Hides the faults of one kind of probe until they have lasted for [`GRACE`].
#[derive(Default)]
struct Debounce {
    failing_since: Option<Instant>,
}

impl Debounce {
    /// Notes the result of a probe, and returns its fault if probes have been failing for long enough.
    fn lasting<T>(&mut self, fault: Option<T>) -> Option<T> {
        if fault.is_none() {
            self.failing_since = None;
            return None;
        }

        let since = self.failing_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= GRACE { fault } else { None }
    }
}

/// Probes the proxyless gRPC programs forever for two faults: a program without an xDS stream, and a server that does
/// not present the current certificate. Publishes those that last for `GRACE`. `dir` is the state directory.
pub(super) async fn run(programs: &Programs, dir: &Path) -> Infallible {
    let mut stream_faults = Debounce::default();
    let mut certificate_faults = Debounce::default();
    let mut verified = VerifiedServers::default();
    let mut logged_address = None;

    loop {
        sleep(PAUSE).await;
        let summary = programs.summary();

        let missing_stream = programs.missing_stream(&summary).await;
        let lacks_stream = stream_faults.lasting(missing_stream).is_some();

        let handshakes = verified.check(programs, summary.servers.keys(), dir).await;
        let fault = certificate_faults.lasting(handshakes.err());
        if let Some(CertificateFault { address, reason }) = &fault
            && logged_address != Some(*address)
        {
            tracing::warn!("the gRPC server at {address} does not use the certificate files: {reason}");
        }
        let without_certificate = fault.map(|fault| fault.address);
        logged_address = without_certificate;

        programs.set_faults(Faults { lacks_stream, without_certificate });
    }
}

/// A gRPC server that has not presented the current certificate.
struct CertificateFault {
    address: SocketAddr,
    reason: Failure,
}

/// The gRPC servers that have presented the certificate `chain`.
#[derive(Default)]
struct VerifiedServers {
    chain: String,
    /// The xDS streams that each server had at that time. A restarted server has different ones.
    streams: BTreeMap<SocketAddr, BTreeSet<u64>>,
}

impl VerifiedServers {
    /// Checks with a TLS handshake that each server presents the current certificate, and stops at the first one that does
    /// not. A verified server is checked again only when its xDS streams or the certificate have changed.
    ///
    /// A server that cannot be reached is skipped, and is no fault.
    async fn check(
        &mut self,
        programs: &Programs,
        addresses: impl Iterator<Item = &SocketAddr>,
        dir: &Path,
    ) -> Result<(), CertificateFault> {
        let chain = Certificates::read(dir).chain;
        if chain != self.chain {
            self.chain = chain;
            self.streams.clear();
        }

        for &address in addresses {
            // `missing_stream` reports the servers without a stream.
            let streams = programs.server_streams([&address]).await;
            if streams.is_empty() || self.streams.get(&address) == Some(&streams) {
                continue;
            }

            let Ok(connection) = programs.connect(address).await else { continue };
            if let Err(reason) = expect_certificate(connection, &self.chain, dir).await {
                return Err(CertificateFault { address, reason });
            }
            self.streams.insert(address, streams);
        }
        Ok(())
    }
}

/// Performs a TLS handshake, and fails unless the server presents the first certificate of `chain`.
async fn expect_certificate(connection: TcpStream, chain: &str, dir: &Path) -> Result<(), Failure> {
    let expected = CertificateDer::from_pem_slice(chain.as_bytes()).map_err(Failure::new)?;

    // Without a client certificate, the server would log a failed handshake.
    let [certificate, key, _roots] = Certificates::paths(dir);
    let config =
        tls::config(Trust::Anyone, Some((&certificate, &key))).map_err(|error| Failure::new(format!("{error:#}")))?;

    // With an IP address as the server name, no SNI is sent. gRPC's C core logs an error for an SNI that its certificate lacks.
    let stream = match timeout(HANDSHAKE_MAX, tls::connect(connection, config, "127.0.0.1", "h2")).await {
        Ok(handshake) => handshake.map_err(Failure::new)?,
        Err(_) => return Err(Failure::new("the TLS handshake has timed out")),
    };

    let (_, session) = stream.get_ref();
    if session.peer_certificates().unwrap_or_default().first() != Some(&expected) {
        return Err(Failure::new("it presents another certificate"));
    }
    Ok(())
}
