//! Answers DNS questions from the replicated state.

mod address;
mod alias;
mod apex;
mod ingress;
mod instances;
mod kubernetes;
mod node;
mod peer;
mod query;
mod virtual_address;

use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, Record, RecordType};
use weft_model::Topic;
use weft_model::intention::DefaultPolicy;
use weft_model::prepared_query::ServiceQuery;
use weft_state::{FailoverResult, StateView};

use crate::question::{ParsedName, parse_name};
use crate::settings::Settings;
use crate::source::Readable;

/// The records of a DNS answer, and what the answer depends on.
#[derive(Debug, Default)]
pub(crate) struct Reply {
    /// Whether the requested name does not exist (NXDOMAIN).
    pub(crate) missing: bool,
    /// Whether each answer record stands for one service instance, so that a truncated list of records is still useful.
    pub(crate) lists_instances: bool,
    /// Whether the DNS answer depends on the client's address.
    pub(crate) depends_on_client: bool,
    /// The part of the state ([`Topic`]) on which the DNS answer depends, and whether its records are in random order.
    /// `None` if the answer may depend on several parts, and is therefore not cached.
    pub(crate) source: Option<(Topic, bool)>,
    /// A prepared query that has found no instance here, and must be run in its failover datacenters.
    pub(crate) failover: Option<ServiceQuery>,
    pub(crate) answers: Vec<Record>,
    pub(crate) additionals: Vec<Record>,
    /// NS records, for the apex of weft's domain.
    pub(crate) authorities: Vec<Record>,
}

impl Reply {
    /// A reply for a name that does not exist.
    fn missing() -> Self {
        Self { missing: true, ..Self::default() }
    }

    pub(crate) const fn code(&self) -> ResponseCode {
        if self.missing { ResponseCode::NXDomain } else { ResponseCode::NoError }
    }
}

/// A DNS question, with everything that its answer depends on.
#[derive(Clone, Copy)]
pub(crate) struct Question<'a> {
    /// The requested name, with upper and lower case as in the request.
    pub(crate) name: &'a Name,
    pub(crate) kind: RecordType,
    pub(crate) settings: &'a Settings,
    /// The serial number of the SOA record.
    pub(crate) serial: u32,
    pub(crate) view: &'a StateView<'a>,
    pub(crate) readable: Readable<'a>,
    pub(crate) default_policy: DefaultPolicy,
    /// The client's address: from the EDNS client subnet of the request (RFC 7871), or the source address.
    pub(crate) client: Option<IpAddr>,
    /// How many more CNAME records within weft's domain the answer may follow.
    pub(crate) aliases: u8,
    /// What the prepared query has found in its failover datacenters; `None` before they were asked.
    pub(crate) failover: Option<&'a FailoverResult>,
}

impl<'a> Question<'a> {
    /// The answer for a parsed name. Names outside weft's domain need a recursor.
    pub(crate) fn answer(&self, name: &ParsedName) -> Reply {
        match name {
            ParsedName::Apex => self.apex(),
            ParsedName::EmptyNonTerminal => Reply::default(),
            ParsedName::Service { name, tag } => self.service(name, tag.as_deref()),
            ParsedName::Protocol { name, tag } => self.protocol_service(name, tag),
            ParsedName::Connect(name) => self.connect(name),
            ParsedName::Virtual(name) => self.virtual_address(name),
            ParsedName::ImportedVirtual(name, origins) => self.imported_virtual_address(name, origins),
            ParsedName::Kubernetes { cluster, namespace, name } => self.kubernetes_service(cluster, namespace, name),
            ParsedName::Ingress(name) => self.ingress(name),
            ParsedName::Node(name) => self.node(name),
            ParsedName::Query(name) => self.query(name),
            ParsedName::Address(address) => self.address(*address),
            ParsedName::Reverse(address) => self.reverse(*address),
            ParsedName::Peer(peer, name) => self.of_peer(peer, name),
            ParsedName::Unknown | ParsedName::OutsideDomain => Reply::missing(),
        }
    }

    /// Answers the same DNS question for another name.
    fn resolve(&self, name: &Name) -> Reply {
        let Some(aliases) = self.aliases.checked_sub(1) else { return Reply::default() };
        let next = Question { name, aliases, ..*self };
        next.answer(&parse_name(name, self.settings))
    }
}
