//! The reasons why config entries do not compile into a discovery chain.

use super::{SHARES_MAX, STEPS_MAX};

/// Why a discovery chain does not compile. `chain` is the service at which it starts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    #[error(
        "discovery chain {chain:?} uses a protocol {protocol:?} that does not permit advanced routing or \
         splitting behavior"
    )]
    NotHttp { chain: String, protocol: String },
    #[error(
        "discovery chain {chain:?} uses inconsistent protocols; service {service:?} has {found:?} which is not \
         {expected:?}"
    )]
    MixedProtocols { chain: String, service: String, found: String, expected: String },
    #[error("discovery chain {chain:?} has more than {STEPS_MAX} splitters in a row")]
    TooManySplitters { chain: String },
    #[error("discovery chain {chain:?} has {STEPS_MAX} or more redirects in a row")]
    TooManyRedirects { chain: String },
    #[error("discovery chain {chain:?} expands to more than {SHARES_MAX} splits")]
    TooManySplits { chain: String },
    #[error("detected circular reference: [{}]", .nodes.join(" -> "))]
    CircularReference { nodes: Vec<String> },
    #[error("detected circular resolver redirect: [{}]", .targets.join(" -> "))]
    CircularRedirect { targets: Vec<String> },
    #[error("service {service:?} does not have a subset named {subset:?}")]
    UnknownSubset { service: String, subset: String },
    #[error("service {service:?} has an external SNI set; cannot define {feature} for external services")]
    ExternalService { service: String, feature: &'static str },
}

crate::into_message!(ChainError);
