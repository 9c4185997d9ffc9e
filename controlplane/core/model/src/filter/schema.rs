//! The types of the elements that filters can be applied to. They define the valid selectors and the operators for
//! each.

use crate::config_entry::{KINDS, Kind};

use super::expression::Operator;

/// The type of a filtered element or of a part of it.
#[derive(Debug)]
pub enum Schema {
    Text,
    Int,
    Bool,
    /// A list. A condition on its items holds if it holds for at least one of them.
    List(&'static Schema),
    /// A map with arbitrary keys.
    Map(&'static Schema),
    Fields(&'static [(&'static str, Schema)]),
}

use Schema::{Bool, Fields, Int, List, Map, Text};

impl Schema {
    /// Whether values of this type support this filter operator.
    pub(super) fn allows(&self, operator: Operator) -> bool {
        match operator {
            Operator::Equal | Operator::NotEqual => matches!(self, Text | Int | Bool),
            Operator::Matches | Operator::NotMatches => matches!(self, Text),
            Operator::In | Operator::NotIn => matches!(self, Text | Map(_) | List(Text)),
            Operator::IsEmpty | Operator::IsNotEmpty => matches!(self, Map(_) | List(_)),
        }
    }
}

const TEXTS: Schema = List(&Text);
const PAIRS: Schema = Map(&Text);
const MESH_GATEWAY: Schema = Fields(&[("Mode", Text)]);
const ADDRESSES: Schema = Map(&Fields(&[("Address", Text), ("Port", Int)]));
const PORTS: Schema = List(&Fields(&[("Name", Text), ("Port", Int), ("Default", Bool)]));
const WEIGHTS: Schema = Fields(&[("Passing", Int), ("Warning", Int)]);
const CONNECT: Schema = Fields(&[("Native", Bool)]);

const UPSTREAM: Schema = Fields(&[
    ("DestinationType", Text),
    ("DestinationNamespace", Text),
    ("DestinationPartition", Text),
    ("DestinationPeer", Text),
    ("DestinationName", Text),
    ("DestinationPort", Text),
    ("Datacenter", Text),
    ("LocalBindAddress", Text),
    ("LocalBindPort", Int),
    ("LocalBindSocketPath", Text),
    ("MeshGateway", MESH_GATEWAY),
]);

const EXPOSE: Schema = Fields(&[
    ("Checks", Bool),
    (
        "Paths",
        List(&Fields(&[
            ("ListenerPort", Int),
            ("Path", Text),
            ("LocalPathPort", Int),
            ("Protocol", Text),
            ("ParsedFromCheck", Bool),
        ])),
    ),
]);

const PROXY: Schema = Fields(&[
    ("DestinationServiceName", Text),
    ("DestinationServiceID", Text),
    ("LocalServiceAddress", Text),
    ("LocalServicePort", Int),
    ("LocalServiceSocketPath", Text),
    ("Mode", Text),
    ("TransparentProxy", Fields(&[("OutboundListenerPort", Int), ("DialedDirectly", Bool)])),
    ("Upstreams", List(&UPSTREAM)),
    ("MeshGateway", MESH_GATEWAY),
    ("Expose", EXPOSE),
]);

/// The fields by which `/catalog/nodes` can be filtered.
pub static NODE: Schema = NODE_FIELDS;
const NODE_FIELDS: Schema = Fields(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", PAIRS),
    ("Meta", PAIRS),
]);

/// The fields by which service instances can be filtered, in `/agent/services`, `/catalog/node` and
/// `/catalog/node-services`.
pub static SERVICE: Schema = SERVICE_FIELDS;
const SERVICE_FIELDS: Schema = Fields(&[
    ("Kind", Text),
    ("ID", Text),
    ("Service", Text),
    ("Namespace", Text),
    ("Tags", TEXTS),
    ("Address", Text),
    ("TaggedAddresses", ADDRESSES),
    ("Meta", PAIRS),
    ("Port", Int),
    ("Ports", PORTS),
    ("SocketPath", Text),
    ("Weights", WEIGHTS),
    ("EnableTagOverride", Bool),
    ("Proxy", PROXY),
    ("Connect", CONNECT),
]);

/// The fields by which checks can be filtered, in `/agent/checks` and most of `/health`.
pub static CHECK: Schema = CHECK_FIELDS;
const CHECK_FIELDS: Schema = Fields(&[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("Namespace", Text),
    ("ServiceTags", TEXTS),
    ("Type", Text),
]);

/// The fields by which `/health/service` and `/health/connect` can be filtered.
pub static HEALTH_ROW: Schema =
    Fields(&[("Node", NODE_FIELDS), ("Service", SERVICE_FIELDS), ("Checks", List(&CHECK_FIELDS))]);

/// The fields by which `/catalog/service` and `/catalog/connect` can be filtered.
pub static CATALOG_ROW: Schema = Fields(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", PAIRS),
    ("NodeMeta", PAIRS),
    ("ServiceKind", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("Namespace", Text),
    ("ServiceTags", TEXTS),
    ("ServiceAddress", Text),
    ("ServiceTaggedAddresses", ADDRESSES),
    ("ServiceWeights", WEIGHTS),
    ("ServiceMeta", PAIRS),
    ("ServicePort", Int),
    ("ServicePorts", PORTS),
    ("ServiceSocketPath", Text),
    ("ServiceEnableTagOverride", Bool),
    ("ServiceProxy", PROXY),
    ("ServiceConnect", CONNECT),
]);

/// The claims of a JWT that logs in, which the selectors of binding rules can use.
pub static CLAIMS: Schema = Fields(&[("value", PAIRS), ("list", Map(&TEXTS))]);

/// The Kubernetes service account that logs in, which the selectors of binding rules can use.
pub static SERVICE_ACCOUNT: Schema =
    Fields(&[("serviceaccount", Fields(&[("namespace", Text), ("name", Text), ("uid", Text)]))]);

/// The fields by which `/connect/intentions` can be filtered.
pub static INTENTION: Schema = Fields(&[
    ("ID", Text),
    ("Description", Text),
    ("SourceNS", Text),
    ("SourceName", Text),
    ("SourcePeer", Text),
    ("DestinationNS", Text),
    ("DestinationName", Text),
    ("SourceType", Text),
    ("Action", Text),
    ("DefaultAddr", Text),
    ("DefaultPort", Int),
    ("Meta", PAIRS),
    ("Precedence", Int),
]);

/// The fields by which `/internal/ui/nodes` can be filtered.
pub static NODE_DUMP: Schema = Fields(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("TaggedAddresses", PAIRS),
    ("Meta", PAIRS),
    ("Services", List(&SERVICE_FIELDS)),
    ("Checks", List(&CHECK_FIELDS)),
]);

/// The fields by which `/agent/members` can be filtered.
pub static MEMBER: Schema = Fields(&[
    ("Name", Text),
    ("Addr", Text),
    ("Port", Int),
    ("Tags", PAIRS),
    ("Status", Int),
    ("ProtocolMin", Int),
    ("ProtocolMax", Int),
    ("ProtocolCur", Int),
    ("DelegateMin", Int),
    ("DelegateMax", Int),
    ("DelegateCur", Int),
]);

/// The fields by which `/config/:kind` can be filtered: those of all config entries, and those of one kind.
macro_rules! entry {
    ($($own:expr),*) => {
        Fields(&[
            ("Kind", Text),
            ("Name", Text),
            ("Meta", PAIRS),
            ("CreateIndex", Int),
            ("ModifyIndex", Int),
            $($own),*
        ])
    };
}

pub(crate) static ENTRY: Schema = entry!();
pub(crate) static DEFAULTS: Schema = entry!(
    ("Protocol", Text),
    ("Mode", Text),
    ("MutualTLSMode", Text),
    ("TransparentProxy", Fields(&[("OutboundListenerPort", Int), ("DialedDirectly", Bool)])),
    ("MeshGateway", MESH_GATEWAY),
    ("Expose", EXPOSE),
    ("ExternalSNI", Text),
    ("Outside", Text),
    ("MaxInboundConnections", Int),
    ("LocalConnectTimeoutMs", Int),
    ("LocalRequestTimeoutMs", Int),
    ("BalanceInboundConnections", Text)
);
pub(crate) static INTENTIONS: Schema = entry!((
    "Sources",
    List(&Fields(&[
        ("Name", Text),
        ("Action", Text),
        ("Precedence", Int),
        ("LegacyID", Text),
        ("Type", Text),
        ("Description", Text),
    ]))
));
pub(crate) static RESOLVER: Schema = entry!(
    ("DefaultSubset", Text),
    ("Redirect", Fields(&[("Service", Text), ("ServiceSubset", Text), ("Datacenter", Text), ("Peer", Text)]))
);

/// The fields by which config entries of a kind can be filtered.
pub fn entry(kind: Kind) -> &'static Schema {
    KINDS.iter().find(|row| row.kind == kind).map_or(&ENTRY, |row| row.schema)
}
