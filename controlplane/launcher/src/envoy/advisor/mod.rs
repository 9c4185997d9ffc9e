//! Makes the decisions for Envoy that the built-in proxy makes itself on a bad day, with the same code.
//!
//! ```text
//!        ┌─load reports, response times─> Upstreams ─sick instances─> server ─degraded endpoints─┐
//! Envoy ─┤                                                                                       ├─> Envoy
//!        └─slow requests─> Applications ─runtime switch─> external processing ─> Gate ─admission─┘
//! ```
//!
//! Envoy does not depend on its advisor: all advice expires, and a request passes if the advisor fails.

mod admission;
mod applications;
mod clusters;
mod reports;
mod service;
mod switches;
mod upstreams;

use std::convert::Infallible;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use weft_client::Client;
use weft_proto::envoy::access_log_entry::tls_properties::certificate_properties::subject_alt_name::San;
use weft_proto::envoy::access_log_entry::{HttpAccessLogEntry, TcpAccessLogEntry};
use weft_proto::envoy::endpoint::ClusterStats;
use weft_proto::message;
use weft_proxy_lite::Callers;
use weft_resilience::report::SickInstance;

use self::applications::Applications;
use self::switches::Switches;
use self::upstreams::Upstreams;
use super::probes::Probes;

/// How often the policies of Envoy's clusters are read, and how soon again if the clusters have changed.
const POLICIES_EVERY: Duration = Duration::from_secs(15);
const POLICIES_PAUSE: Duration = Duration::from_millis(500);

struct Advisor {
    started: Instant,
    upstreams: Mutex<Upstreams>,
    applications: Mutex<Applications>,
    switches: watch::Sender<Switches>,
    sick: watch::Sender<Vec<SickInstance>>,
    clusters_changed: Notify,
    callers: Callers,
}

/// Advises the Envoy that connects to `socket`. `admin` returns a client of its admin interface.
pub(super) async fn serve(
    socket: UnixListener,
    admin: &dyn Fn() -> Option<Client>,
    link: Option<&Probes>,
) -> Infallible {
    let advisor = Arc::new(Advisor {
        started: Instant::now(),
        upstreams: Mutex::default(),
        applications: Mutex::default(),
        switches: watch::Sender::default(),
        sick: watch::Sender::default(),
        clusters_changed: Notify::new(),
        callers: Callers::new(),
    });

    let serving = async {
        let Err(error) = service::serve(&advisor, socket).await;
        eprintln!("==> Envoy's advisor cannot listen: {error}");
    };
    let reporting = async {
        if let Some(link) = link {
            reports::send(&advisor, link).await;
        }
    };
    futures::future::join3(advisor.follow_policies(admin), serving, reporting).await.0
}

impl Advisor {
    async fn follow_policies(&self, admin: &dyn Fn() -> Option<Client>) -> Infallible {
        loop {
            let _ = timeout(POLICIES_EVERY, self.clusters_changed.notified()).await;
            if let Some(admin) = admin()
                && let Some(clusters) = clusters::read(&admin).await
            {
                self.applications.lock().configure(&clusters);
                self.upstreams.lock().configure(clusters);
                let sick = self.upstreams.lock().sick_instances(self.started.elapsed());
                self.report(sick);
                self.publish();
            } else {
                self.clusters_changed.notify_one();
            }
            sleep(POLICIES_PAUSE).await;
        }
    }

    /// Takes a load report, and returns when the next one is wanted.
    fn add_load(&self, clusters: &[ClusterStats]) -> Duration {
        let now = self.started.elapsed();
        let mut upstreams = self.upstreams.lock();
        if upstreams.note_names(clusters) {
            self.clusters_changed.notify_one();
        }
        upstreams.update(clusters, now);
        let interval = upstreams.report_interval(clusters.len(), now);

        let sick = upstreams.sick_instances(now);
        drop(upstreams);
        // The first advice waits for the current policies, which may have begun to forbid ejections.
        let is_first = !sick.is_empty() && self.sick.borrow().is_empty();
        if is_first {
            self.clusters_changed.notify_one();
        } else {
            self.report(sick);
        }

        self.publish();
        interval
    }

    /// Replaces the sick instances of the next report. Only a change of the remedies is urgent.
    fn report(&self, sick: Vec<SickInstance>) {
        self.sick.send_if_modified(|known| {
            let is_changed = !known.iter().map(remedy).eq(sick.iter().map(remedy));
            *known = sick;
            is_changed
        });
    }

    /// Takes entries of both access logs, which have different clusters.
    fn add_times(&self, entries: &[HttpAccessLogEntry]) {
        let now = self.started.elapsed();
        for entry in entries.iter().filter_map(|entry| entry.common_properties.as_ref()) {
            self.upstreams.lock().add_time(entry);
            self.applications.lock().add_slow_request(entry, now);
        }
        self.publish();
    }

    fn add_callers(&self, connections: &[TcpAccessLogEntry]) {
        let tls = connections.iter().filter_map(|entry| entry.common_properties.as_ref()?.tls_properties.as_ref());
        for certificate in tls.filter_map(|tls| tls.peer_certificate_properties.as_ref()) {
            for name in &certificate.subject_alt_name {
                if let Some(San::Uri(id)) = &name.san {
                    self.callers.note(id);
                }
            }
        }
    }

    fn publish(&self) {
        let now = self.started.elapsed();
        let mut switches = Switches::default();
        self.upstreams.lock().set_switches(&mut switches, now);
        self.applications.lock().set_switches(&mut switches, now);

        if *self.switches.borrow() != switches {
            self.switches.send_replace(switches);
        }
    }
}

fn remedy(sick: &SickInstance) -> impl PartialEq {
    (&sick.cluster, sick.address, sick.remedy)
}

fn duration(wire: weft_proto::google::protobuf::Duration) -> Duration {
    let seconds = u32::try_from(wire.seconds).unwrap_or_default();
    Duration::new(seconds.into(), wire.nanos.try_into().unwrap_or_default())
}

fn wire_duration(time: Duration) -> weft_proto::google::protobuf::Duration {
    message!(weft_proto::google::protobuf::Duration {
        seconds: time.as_secs().cast_signed(),
        nanos: time.subsec_nanos().cast_signed(),
    })
}
