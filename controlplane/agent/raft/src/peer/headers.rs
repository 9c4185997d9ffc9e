//! The headers of a request between servers, and the check whether the receiver accepts them.

use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use super::{PROTOCOL, PeerIdentity};
use crate::transport::Method;

const METHOD: &str = "weft-method";
const FROM: &str = "weft-from";
const TO: &str = "weft-to";
const CLUSTER: &str = "weft-cluster";
const DATACENTER: &str = "weft-dc";
const VERSION: &str = "weft-protocol";

/// The sender, the intended receiver and the method of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RequestHeaders {
    pub(super) protocol: u32,
    pub(super) from: u64,
    /// The Raft id of the intended receiver; 0 for any server.
    pub(super) to: u64,
    pub(super) cluster: String,
    pub(super) datacenter: String,
    pub(super) method: Method,
}

impl RequestHeaders {
    pub(super) fn new(identity: &PeerIdentity, to: u64, method: Method) -> Self {
        Self {
            protocol: PROTOCOL,
            from: identity.id(),
            to,
            cluster: identity.cluster().as_ref().to_owned(),
            datacenter: identity.datacenter().to_owned(),
            method,
        }
    }

    pub(super) fn write(&self, metadata: &mut MetadataMap) {
        metadata.insert(METHOD, MetadataValue::from_static(self.method.name()));
        metadata.insert(VERSION, self.protocol.into());
        metadata.insert(FROM, self.from.into());
        metadata.insert(TO, self.to.into());
        // Cluster ids and datacenter names are plain ASCII. Other values are left out, and the receiver
        // refuses the request because the header is missing.
        for (key, value) in [(CLUSTER, &self.cluster), (DATACENTER, &self.datacenter)] {
            if let Ok(value) = value.parse::<MetadataValue<Ascii>>() {
                metadata.insert(key, value);
            }
        }
    }

    /// # Errors
    /// The message names the missing or invalid header.
    pub(super) fn read(metadata: &MetadataMap) -> Result<Self, String> {
        let text = |key: &str| {
            let value = metadata.get(key).and_then(|value| value.to_str().ok());
            value.ok_or_else(|| format!("the header {key} is missing"))
        };
        let number = |key: &str| text(key)?.parse().map_err(|_| format!("the header {key} is not a number"));

        let protocol = u32::try_from(number(VERSION)?).unwrap_or(u32::MAX);
        let method = text(METHOD)?;
        Ok(Self {
            protocol,
            from: number(FROM)?,
            to: number(TO)?,
            cluster: text(CLUSTER)?.to_owned(),
            datacenter: text(DATACENTER)?.to_owned(),
            method: Method::from_name(method).ok_or_else(|| {
                format!("this server has no method {method:?}: upgrade the older one of the two servers")
            })?,
        })
    }

    /// Checks whether the receiver may answer this request. A `Hello` may come from a server of any cluster or of none;
    /// its handler decides about the cluster. `certificate_owner` is the Raft id in the sender's TLS certificate, if it
    /// has one.
    ///
    /// # Errors
    /// The reason and what to do, for the sender.
    pub(super) fn check(&self, receiver: &PeerIdentity, certificate_owner: Option<u64>) -> Result<(), String> {
        let Self { protocol, from, to, cluster, datacenter, method } = self;
        let here = receiver.id();

        if *protocol != PROTOCOL {
            return Err(format!(
                "server {here} uses version {PROTOCOL} of the servers' protocol, server {from} version {protocol}: \
                 upgrade the older one"
            ));
        }

        if let Some(owner) = certificate_owner
            && owner != *from
        {
            return Err(format!(
                "the certificate belongs to server {owner}, but the request claims to be server {from}'s"
            ));
        }

        if datacenter != receiver.datacenter() {
            return Err(format!(
                "server {from} is in datacenter {datacenter:?}, server {here} in {:?}: check --datacenter and \
                 --retry-join",
                receiver.datacenter()
            ));
        }

        // A request to id 0 is meant for any server at this address.
        if *to != 0 && *to != here {
            return Err(format!(
                "expected server {to} at this address, found server {here}. If server {to} is gone for good, remove it: \
                 weft operator raft remove-peer"
            ));
        }

        let own_cluster = receiver.cluster();
        if *method == Method::Hello || (!own_cluster.is_empty() && *own_cluster == **cluster) {
            return Ok(());
        }
        Err(match (cluster.is_empty(), own_cluster.is_empty()) {
            (true, _) => format!("server {from} has not joined cluster {own_cluster:?} yet"),
            (false, true) => format!("server {here} belongs to no cluster yet"),
            (false, false) => format!(
                "server {from} belongs to cluster {cluster}, server {here} to cluster {own_cluster}: check \
                 --retry-join, or start one of them with an empty --data-dir if its data is not needed"
            ),
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn receiver() -> PeerIdentity {
        let identity = PeerIdentity::new(2, "dc1");
        identity.set_cluster("c");
        identity
    }

    fn headers() -> RequestHeaders {
        let sender = PeerIdentity::new(1, "dc1");
        sender.set_cluster("c");
        RequestHeaders::new(&sender, 2, Method::Vote)
    }

    #[test]
    fn claims_round_trip_through_headers() {
        let mut metadata = MetadataMap::new();
        headers().write(&mut metadata);
        assert_eq!(RequestHeaders::read(&metadata).unwrap(), headers());
        metadata.insert(METHOD, MetadataValue::from_static("dance"));
        assert!(RequestHeaders::read(&metadata).unwrap_err().contains("no method \"dance\""));
        metadata.remove(TO);
        assert_eq!(RequestHeaders::read(&metadata).unwrap_err(), "the header weft-to is missing");
    }

    #[test]
    fn requests_that_do_not_match_the_receiver_are_refused() {
        assert_eq!(headers().check(&receiver(), Some(1)), Ok(()));
        assert_eq!(headers().check(&receiver(), None), Ok(()));
        let refused = |headers: RequestHeaders, text: &str| {
            let found = headers.check(&receiver(), Some(1)).unwrap_err();
            assert!(found.contains(text), "{found}");
        };
        refused(RequestHeaders { protocol: 9, ..headers() }, "version 9: upgrade the older one");
        refused(RequestHeaders { from: 7, ..headers() }, "the certificate belongs to server 1");
        refused(RequestHeaders { datacenter: "dc2".into(), ..headers() }, "check --datacenter");
        refused(RequestHeaders { to: 3, ..headers() }, "expected server 3 at this address, found server 2");
        refused(RequestHeaders { cluster: "d".into(), ..headers() }, "belongs to cluster d, server 2 to cluster c");
        refused(RequestHeaders { cluster: String::new(), ..headers() }, "has not joined");
        let loose = PeerIdentity::new(2, "dc1");
        assert!(headers().check(&loose, None).unwrap_err().contains("no cluster yet"));
        let nobody = RequestHeaders { cluster: String::new(), ..headers() };
        assert!(nobody.check(&loose, None).is_err(), "servers without a cluster accept only `Hello`");
    }

    #[test]
    fn hello_needs_the_same_datacenter_but_no_cluster() {
        let hello = RequestHeaders { method: Method::Hello, cluster: String::new(), to: 0, ..headers() };
        assert_eq!(hello.check(&receiver(), Some(1)), Ok(()));
        assert_eq!(RequestHeaders { cluster: "d".into(), ..hello.clone() }.check(&receiver(), Some(1)), Ok(()));
        assert!(RequestHeaders { datacenter: "dc2".into(), ..hello }.check(&receiver(), Some(1)).is_err());
    }
}
