//! The time limit of the routes that set none.

use weft_model::config_entry::Protocol;
use weft_model::settings::ALLOW_LONG_RESPONSES;
use weft_state::StateView;

use super::{Forward, Timeouts};

/// What has to arrive within [`DefaultTimeout::MS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DefaultTimeout {
    /// The whole response, as in Consul. Proxies have this limit without a setting.
    #[default]
    Response,
    /// The headers of the response. After them, only the idle timeout applies.
    Headers,
}

impl DefaultTimeout {
    pub const MS: u64 = 15_000;

    /// The default that the `mesh` entry chooses, or else that of the installation.
    #[must_use]
    pub fn of(view: &StateView<'_>) -> Self {
        if view.resolve(&ALLOW_LONG_RESPONSES).value { Self::Headers } else { Self::Response }
    }

    /// The timeouts of a route, with the default wherever that differs from the one of proxies.
    #[must_use]
    pub fn for_route(self, forward: &Forward, protocol: Protocol) -> Timeouts {
        let timeouts = self.complete(forward.timeouts, protocol);
        // Proxies use the timeout of a try for `HedgeAfter`, so only the idle timeout ends a hedged request.
        let hedges = forward.retries.as_ref().is_some_and(|retries| retries.hedge_ms.is_some());
        if hedges { Timeouts { try_ms: forward.timeouts.try_ms, ..timeouts } } else { timeouts }
    }

    /// Like [`Self::for_route`], for requests that are not hedged.
    #[must_use]
    pub fn complete(self, set: Timeouts, protocol: Protocol) -> Timeouts {
        match self {
            _ if set.request_ms.is_some() => set,
            // gRPC calls have their own deadlines, and a stream may be silent from its beginning.
            _ if protocol == Protocol::Grpc => Timeouts { request_ms: Some(0), ..set },
            Self::Response => set,
            Self::Headers => Timeouts { request_ms: Some(0), try_ms: set.try_ms.or(Some(Self::MS)), ..set },
        }
    }
}
