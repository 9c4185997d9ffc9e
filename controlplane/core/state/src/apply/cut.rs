//! Records that the proxies of services have to close their open connections.

use weft_model::{Reply, ServiceName, Topic};

use super::Txn;

impl Txn {
    pub(super) fn connections_cut(&mut self, services: &[ServiceName]) -> Reply {
        for service in services {
            self.state.cuts.insert(service.clone(), self.index);
            self.touch(Topic::Cut(service.watched_as()));
        }
        Reply::Done
    }
}
