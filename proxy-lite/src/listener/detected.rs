//! The HTTP listener for the clients of a TCP listener that speak HTTP/2. It has one route, without timeouts, retries or
//! changes of headers.

use std::sync::{Arc, LazyLock};

use weft_proto::Message as _;
use weft_proto::envoy::route::route_action::ClusterSpecifier;
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::envoy::route::{Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost, route};
use weft_proto::message;

use super::assemble::{ActiveListener, Http, Service};
use crate::access_log::Logs;
use crate::config::HttpSettings;
use crate::routes::Routes;
use crate::upstream::Target;

static ROUTES: LazyLock<Arc<Routes>> = LazyLock::new(|| {
    let cluster_specifier = Some(ClusterSpecifier::Cluster("detected".to_owned()));
    let unlimited = Some(Default::default());
    let action = message!(RouteAction { cluster_specifier, timeout: unlimited, idle_timeout: unlimited });
    let any_path = message!(RouteMatch { path_specifier: Some(PathSpecifier::Prefix(String::new())) });
    let only = message!(Route { r#match: Some(any_path), action: Some(route::Action::Route(action)) });
    let host = message!(VirtualHost { domains: vec!["*".to_owned()], routes: vec![only] });
    let table = message!(RouteConfiguration { virtual_hosts: vec![host] });
    Arc::new(Routes::read(&table.encode_to_vec(), None).unwrap_or_default())
});

impl ActiveListener {
    /// This listener for requests to a result of [`Target::for_streams`]. Its access logs are about connections, and stay out.
    pub(crate) fn for_streams(&self, target: Arc<Target>) -> Arc<Self> {
        let settings = HttpSettings::of_detected();
        let routes = Arc::clone(&ROUTES);
        let mut logs = Logs::default();
        logs.has_tap = true;
        Arc::new(Self {
            from: self.from.clone(),
            name: self.name.clone(),
            address: self.address.clone(),
            secured: None,
            external_tls: None,
            admission: self.admission,
            service: Service::Http(Http { settings, routes, filters: Vec::new(), targets: vec![Some(target)] }),
            chain: Arc::clone(&self.chain),
            logs,
            connection_logs: Logs::default(),
            stats: Arc::clone(&self.stats),
            plain_text: None,
            source: self.source.clone(),
        })
    }

    /// The name of the cluster, if this is a result of [`Self::for_streams`].
    pub(crate) fn detected_cluster(&self) -> Option<&str> {
        let Service::Http(http) = &self.service else { return None };
        http.target(0).filter(|target| target.is_detected).map(|target| target.cluster.name.as_str())
    }
}
