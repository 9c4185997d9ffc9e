//! The rules that redirect a connection to an application's port only after the host's firewall has admitted it.
//!
//! firewalld accepts every translated connection, and the kernel cannot translate a destination after the input hook. So
//! the first packet makes two passes. All later ones belong to an ordinary translated connection.
//!
//! ```text
//! SYN ─> the firewall ─> tagged, if the application listens ─> sent again over loopback ─> translated ─> sidecar
//! ```

use weft_nftables::Operand::Original;
use weft_nftables::Statement::{
    Accept, CopyToLoopback, DnatToPort, Drop, LoadMark, SaveMark, SetAddress, SetConntrackZone, SetLabel, SetTag,
    SetTcpPort, SnatToSource,
};
use weft_nftables::{Chain, Conntrack, Hook, IpVersion, Packets, Side, Tag, any_of, packets};

use super::Rules;
use super::firewall::{AFTER_RESTORING, BEFORE_FIREWALL, INBOUND};
use crate::transparent::settings::FirewallView;

impl Rules<'_> {
    /// A tag is the port of the listener that gets the connection.
    fn tags(&self) -> Vec<Tag> {
        match self.firewall_sees {
            FirewallView::Applications => self.protected_ports().iter().map(|port| Tag(port.listener_port)).collect(),
            FirewallView::Sidecars => Vec::new(),
        }
    }

    /// The SYNs that the firewall has admitted, and their copies; `None` if there can be none.
    pub(super) fn admitted(&self) -> Option<Packets> {
        let tags = self.tags();
        if tags.is_empty() { None } else { Some(packets().tag(any_of(&tags))) }
    }

    /// Tags the SYNs that an application would accept. [`Self::arriving_chain`] refuses the others.
    pub(super) fn tag_admitted(&self, chain: &mut Chain) {
        chain.add(packets().arriving_on_loopback().then(Accept));
        for (syns, protected) in self.inbound_syns() {
            chain.add(syns.with_socket().then(SetTag(Tag(protected.listener_port))).then(Accept));
        }
    }

    /// Replaces a tagged SYN with a copy that has the addresses with which it arrived. Dropping the SYN also discards its
    /// connection, so the copy carries the mark that the firewall may have given to that.
    pub(super) fn resending_chain(&self, version: IpVersion) -> Option<Chain> {
        let mut rule = self.admitted()?.arriving_from_network().then(LoadMark);
        for side in [Side::Source, Side::Destination] {
            rule = rule.then(SetAddress(version, side, Original(side))).then(SetTcpPort(side, Original(side)));
        }

        let mut chain = Chain::filter("resending", Hook::Input, AFTER_RESTORING);
        chain.add(rule.then(CopyToLoopback(version)).then(Drop));
        Some(chain)
    }

    /// The kernel tracks a copy only if it is given a zone.
    pub(super) fn tracking_chain(&self) -> Option<Chain> {
        let mut chain = Chain::filter("tracking", Hook::Output, BEFORE_FIREWALL);
        chain.add(self.admitted()?.then(SetConntrackZone(0)));
        Some(chain)
    }

    /// Sends the copies to their listeners. For a `nat` chain at the output hook.
    pub(super) fn redirect_admitted(&self, chain: &mut Chain) {
        for tag @ Tag(listener_port) in self.tags() {
            chain.add(packets().tag(tag).tcp().then(SaveMark).then(SetLabel(INBOUND)).then(DnatToPort(listener_port)));
        }
    }

    /// Keeps later rules from translating the caller's address in a copy. For a `nat` chain at the postrouting hook.
    pub(super) fn keep_admitted_sources(&self, chain: &mut Chain) {
        let Some(admitted) = self.admitted() else { return };
        for version in IpVersion::BOTH {
            chain.add(admitted.clone().then(SnatToSource(version)));
        }
    }

    /// Drops a copy that was not translated because an earlier packet had already created its connection.
    pub(super) fn drop_untranslated(&self, chain: &mut Chain) {
        if let Some(admitted) = self.admitted() {
            chain.add(admitted.conntrack(Conntrack::ConfirmedWithoutDnat).then(Drop));
        }
    }
}
