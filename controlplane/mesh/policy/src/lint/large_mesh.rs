//! The defaults of upgraded clusters that cost much in a large mesh.

use weft_mesh::plan::destinations_of;
use weft_mesh::replicas::Replica;
use weft_mesh::report_interval;
use weft_model::catalog::Service;
use weft_model::config_entry::{Kind, PROXY_DEFAULTS_NAME};
use weft_model::feature::CHOSEN_REPORT_INTERVAL;
use weft_model::settings::{Destinations, Resolved, Source};

use super::{Code, Context, Finding};

/// With fewer services, all destinations cost a proxy little.
const SERVICES_MIN: usize = 50;

/// Recommends newer settings if the mesh is large and still sends all destinations to each proxy, or reports often.
pub(super) fn findings(context: &Context<'_>, groups: &[Vec<Replica<'_>>]) -> Vec<Finding> {
    let view = context.view;
    // Earlier servers do not know the values that the findings recommend.
    if view.state().level() < CHOSEN_REPORT_INTERVAL {
        return Vec::new();
    }

    let meta = view.proxy_defaults().unwrap_or_default().meta;
    let finding = |code: Code, message: &str| {
        code.finding(Kind::ProxyDefaults.as_str(), PROXY_DEFAULTS_NAME, &meta, message.to_owned())
    };
    let mut findings = Vec::new();

    // `Source::Release`: nobody chose this value; it is the default of the release that created the cluster.
    let has_default = |sidecar: &Service| {
        destinations_of(view, sidecar) == Some(Resolved { value: Destinations::All, source: Source::Release })
    };
    if view.mesh_destinations().len() >= SERVICES_MIN && groups.iter().any(|group| has_default(group[0].registration)) {
        let message = "each transparent proxy gets all its destinations again for each new service";
        findings.extend(finding(Code::AllDestinations, message));
    }
    if report_interval::for_size(view).is_some() && report_interval::of_mesh(view).is_none() {
        findings.extend(finding(Code::FrequentReports, "thousands of proxies report their calls every five seconds"));
    }
    findings
}
