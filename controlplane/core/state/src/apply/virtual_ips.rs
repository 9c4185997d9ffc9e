//! Keeps the automatic virtual IPs in step with other tables, and assigns manual ones (Consul's `ManualVIPs`). A manual
//! address belongs to one service at a time, and is freed when that service leaves the mesh.

use std::net::IpAddr;

use imbl::ordmap::DiffItem;
use weft_model::config_entry::Kind;
use weft_model::feature::{MORE_VIRTUAL_IPS, SEVERAL_PORTS};
use weft_model::replication::Listing;
use weft_model::{Reply, ServiceName, Topic};

use super::Txn;

impl Txn {
    /// Assigns and frees the automatic virtual IPs that depend on what the command has changed.
    pub(super) fn update_virtual_ips(&mut self, former_level: u32) {
        let has_feature = self.state.level >= MORE_VIRTUAL_IPS;
        let former_ips = self.state.virtual_ips.by_name.clone();

        // These changes can affect any service, so all addresses are checked.
        let is_restore = self.touched.contains(&Topic::Everything);
        let gateways_changed = self.touched.contains(&Topic::ConfigKind(Kind::TerminatingGateway));
        let lacked_feature = former_level < MORE_VIRTUAL_IPS;
        if is_restore || (has_feature && (gateways_changed || lacked_feature)) {
            self.state.derive_virtual_ips();
        } else if has_feature {
            self.update_touched_virtual_ips();
        }

        // Wake the readers of each service whose address has changed.
        let current_ips = &self.state.virtual_ips.by_name;
        if has_feature && !former_ips.ptr_eq(current_ips) {
            for difference in former_ips.diff(current_ips) {
                let (DiffItem::Add(name, _) | DiffItem::Remove(name, _) | DiffItem::Update { new: (name, _), .. }) =
                    difference;
                self.touched.insert(Topic::Connect(name.clone()));
            }
        }
    }

    /// Updates the virtual IPs of the services whose instances or config entries the command has changed.
    fn update_touched_virtual_ips(&mut self) {
        for topic in &self.touched {
            if let Topic::Service(name) = topic {
                self.state.update_virtual_ip(name);
            } else if let Topic::ConfigEntry(_, name) = topic {
                self.state.update_virtual_ip(&name.into());
            } else if let Topic::Imported(origin, Listing::Connect(name)) = topic {
                self.state.update_imported_ip(&(origin.clone(), name.clone()));
            }
        }
    }

    /// Gives a service these manual addresses. The reply lists the services that have lost one of them.
    pub(super) fn virtual_ips_assign(&mut self, service: &ServiceName, addresses: &[IpAddr]) -> Reply {
        if !self.state.can_have_virtual_ips(service) {
            return Reply::Assigned(None);
        }

        let has_any = |(name, had): &(&ServiceName, &Vec<IpAddr>)| {
            *name != service && had.iter().any(|address| addresses.contains(address))
        };
        let former_holders: Vec<_> =
            self.state.chosen_ips.iter().filter(has_any).map(|(name, _)| name.clone()).collect();
        for holder in &former_holders {
            let mut left = self.state.chosen_ips.get(holder).cloned().unwrap_or_default();
            left.retain(|address| !addresses.contains(address));
            self.set_chosen_ips(holder, left);
        }

        self.set_chosen_ips(service, addresses.to_vec());
        Reply::Assigned(Some(former_holders))
    }

    /// Frees the manually assigned virtual IPs of a service that is no longer in the mesh. Called after an instance or
    /// a config entry was removed.
    pub(super) fn drop_invalid_chosen_ips(&mut self, service: &ServiceName) {
        if self.state.chosen_ips.contains_key(service) && !self.state.can_have_virtual_ips(service) {
            self.set_chosen_ips(service, Vec::new());
        }
    }

    fn set_chosen_ips(&mut self, service: &ServiceName, addresses: Vec<IpAddr>) {
        let former = self.state.chosen_ips.get(service);
        if former.map_or(addresses.is_empty(), |former| *former == addresses) {
            return;
        }
        if addresses.is_empty() {
            self.state.chosen_ips.remove(service);
        } else {
            self.state.chosen_ips.insert(service.clone(), addresses);
        }
        self.touch(Topic::Connect(service.clone()));
        // The changed topics are a part of the state, which older servers compute without this one.
        if self.state.level >= SEVERAL_PORTS {
            self.touch(Topic::Services);
        }
    }
}

impl crate::state::State {
    /// Whether a service can have manually assigned virtual IPs: it has instances in the mesh, or a config entry that
    /// routes its requests.
    fn can_have_virtual_ips(&self, service: &ServiceName) -> bool {
        self.derived.is_served(service) || self.is_routed(service)
    }
}
