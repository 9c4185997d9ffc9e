//! Finds out what xDS does not tell: whether a program runs without a stream, and whether a server uses the certificate.
//! gRPC acknowledges its configuration also if it cannot read the files.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use weft_net::tls::{self, Trust};

use super::certificates::Certificates;
use super::programs::{Faults, Programs};

const PAUSE: Duration = Duration::from_secs(1);
/// The time in which a starting program opens its stream, and a running one reads new files.
const GRACE: Duration = Duration::from_secs(3);
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Since when all probes of one kind have failed.
#[derive(Default)]
struct Failing(Option<Instant>);

impl Failing {
    /// Notes the result of a probe, and returns its fault if that has lasted.
    fn lasting<T>(&mut self, fault: Option<T>) -> Option<T> {
        self.0 = fault.as_ref().map(|_| self.0.unwrap_or_else(Instant::now));
        fault.filter(|_| self.0.is_some_and(|since| since.elapsed() >= GRACE))
    }
}

/// Probes the programs forever. `dir` is the state directory.
pub(super) async fn run(programs: &Programs, dir: &Path) -> Infallible {
    let mut streams = Failing::default();
    let mut handshakes = Failing::default();
    let mut verified = Verified::default();
    let mut logged = None;
    loop {
        sleep(PAUSE).await;
        let summary = programs.summary();
        let lacks_stream = streams.lasting(programs.missing(&summary).await).is_some();
        let fault = handshakes.lasting(verified.check(programs, summary.servers.keys(), dir).await.err());
        let without_certificate = fault.as_ref().map(|(address, _)| *address);
        if let Some((address, reason)) = fault.filter(|_| without_certificate != logged) {
            tracing::warn!("the gRPC server at {address} does not use the certificate files: {reason}");
        }
        logged = without_certificate;
        programs.set_faults(Faults { lacks_stream, without_certificate });
    }
}

/// The servers that have presented `chain`, with their xDS streams, which change with the process.
#[derive(Default)]
struct Verified {
    chain: String,
    servers: BTreeSet<(SocketAddr, BTreeSet<u64>)>,
}

impl Verified {
    /// Shakes hands once with each server that has a stream, and again when the certificate has changed.
    async fn check(
        &mut self,
        programs: &Programs,
        addresses: impl Iterator<Item = &SocketAddr>,
        dir: &Path,
    ) -> Result<(), (SocketAddr, String)> {
        let chain = Certificates::read(dir).chain;
        if chain != self.chain {
            *self = Self { chain, servers: BTreeSet::new() };
        }
        for address in addresses {
            let server = (*address, programs.servers([address]).await);
            if server.1.is_empty() || self.servers.contains(&server) {
                continue;
            }
            let Ok(connection) = programs.connect(*address).await else { continue };
            expect_certificate(connection, &self.chain, dir).await.map_err(|reason| (*address, reason))?;
            self.servers.retain(|(other, _)| other != address);
            self.servers.insert(server);
        }
        Ok(())
    }
}

async fn expect_certificate(connection: TcpStream, chain: &str, dir: &Path) -> Result<(), String> {
    let expected = CertificateDer::from_pem_slice(chain.as_bytes()).map_err(|error| error.to_string())?;
    // Without a client certificate, the server would log a failed handshake.
    let [certificate, key, _] = Certificates::paths(dir);
    let config = tls::config(Trust::Anyone, Some((&certificate, &key))).map_err(|error| format!("{error:#}"))?;
    // An address is not sent as server name. gRPC's C core logs an error for a name that its certificate lacks.
    let handshake = timeout(HANDSHAKE_MAX, tls::connect(connection, config, "127.0.0.1", "h2")).await;
    let stream = handshake.map_err(|_| "the TLS handshake has timed out")??;
    let is_expected = stream.get_ref().1.peer_certificates().and_then(<[_]>::first) == Some(&expected);
    if is_expected { Ok(()) } else { Err("it presents another certificate".to_owned()) }
}
