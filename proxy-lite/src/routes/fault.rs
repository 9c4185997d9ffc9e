//! Injected faults: delays and errors for a share of the requests of a route.

use std::time::Duration;

use weft_proto::envoy::filter::http::fault::fault_abort::ErrorType;
use weft_proto::envoy::filter::http::fault::{FaultAbort, HttpFault};
use weft_proto::envoy::filter::http::fault_common::FaultDelay;
use weft_proto::envoy::filter::http::fault_common::fault_delay::FaultDelaySecifier;

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration};
use crate::matcher::{Fraction, HeaderMatcher, RequestAttributes};

/// The settings of Envoy's fault filter for a route.
#[derive(Clone, Debug)]
pub(crate) struct InjectedFaults {
    /// Only requests that fulfil these conditions get faults.
    requests: Vec<HeaderMatcher>,
    delay: Option<(Duration, Fraction)>,
    abort: Option<(Abort, Fraction)>,
}

/// An injected error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Abort {
    pub(crate) status: u16,
    /// The status for gRPC calls; `None`: it follows from the HTTP status.
    pub(crate) grpc_status: Option<u32>,
    pub(crate) body: String,
}

impl InjectedFaults {
    pub(crate) fn read(wire: &HttpFault) -> Result<Self, Fault> {
        refuse!(wire, upstream_cluster, downstream_nodes, max_active_faults, response_rate_limit);
        Ok(Self {
            requests: wire.headers.iter().map(HeaderMatcher::read).collect::<Result<_, _>>()?,
            delay: wire.delay.as_ref().map(delay).transpose()?,
            abort: wire.abort.as_ref().map(abort).transpose()?,
        })
    }

    /// Whether there are no faults to inject.
    pub(crate) const fn is_idle(&self) -> bool {
        self.delay.is_none() && self.abort.is_none()
    }

    /// The delay and the error that a request gets. `random` returns a new random number at each call.
    pub(crate) fn inject(
        &self,
        request: &dyn RequestAttributes,
        random: impl Fn() -> u64,
    ) -> (Option<Duration>, Option<&Abort>) {
        if !self.requests.iter().all(|header| header.holds(request)) {
            return (None, None);
        }
        let delay = self.delay.as_ref().filter(|(_, share)| share.includes(random()));
        let abort = self.abort.as_ref().filter(|(_, share)| share.includes(random()));
        (delay.map(|(delay, _)| *delay), abort.map(|(abort, _)| abort))
    }
}

fn delay(wire: &FaultDelay) -> Result<(Duration, Fraction), Fault> {
    match &wire.fault_delay_secifier {
        Some(FaultDelaySecifier::FixedDelay(delay)) => {
            Ok((duration(*delay), Fraction::read(&wire.percentage.unwrap_or_default())?))
        }
        Some(_) | None => Err("an injected delay needs a fixed_delay".to_owned()),
    }
}

/// Reads an injected abort, and the share of requests that get it.
fn abort(wire: &FaultAbort) -> Result<(Abort, Fraction), Fault> {
    let (status, grpc_status) = match &wire.error_type {
        Some(ErrorType::HttpStatus(status)) => (*status, None),
        Some(ErrorType::GrpcStatus(status)) => (200, Some(*status)),
        Some(_) | None => {
            return Err("an injected abort needs an http_status or a grpc_status".to_owned());
        }
    };
    let status = u16::try_from(status).ok().filter(|status| (200..600).contains(status));
    let status = status.ok_or("the http_status of an injected abort has to be from 200 to 599")?;

    let body = if wire.response_body.is_empty() { "fault filter abort".to_owned() } else { wire.response_body.clone() };
    let share = Fraction::read(&wire.percentage.unwrap_or_default())?;
    Ok((Abort { status, grpc_status, body }, share))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::borrow::Cow;
    use weft_proto::message;

    use weft_proto::envoy::kind::FractionalPercent;

    use super::*;

    struct Get(&'static str);

    impl RequestAttributes for Get {
        fn path(&self) -> &[u8] {
            b"/"
        }

        fn header(&self, name: &str) -> Option<Cow<'_, [u8]>> {
            (name == self.0).then_some(Cow::Borrowed(b""))
        }
    }

    #[test]
    fn a_share_of_the_selected_requests_gets_faults() {
        let share = |numerator| Some(message!(FractionalPercent { numerator }));
        let second = message!(weft_proto::google::protobuf::Duration { seconds: 1, nanos: 0 });
        let wire = message!(HttpFault {
            headers: vec![message!(weft_proto::envoy::route::HeaderMatcher { name: "x-test".to_owned() })],
            delay: Some(message!(FaultDelay {
                percentage: share(60),
                fault_delay_secifier: Some(FaultDelaySecifier::FixedDelay(second)),
            })),
            abort: Some(message!(FaultAbort { percentage: share(30), error_type: Some(ErrorType::HttpStatus(418)) })),
        });
        let faults = InjectedFaults::read(&wire).unwrap();
        let inject = |header, random: u64| {
            let (delay, abort) = faults.inject(&Get(header), || random);
            (delay.is_some(), abort.map(|abort| abort.status))
        };
        assert_eq!(inject("x-test", 129), (true, Some(418)));
        assert_eq!(inject("x-test", 130), (true, None));
        assert_eq!(inject("x-test", 160), (false, None));
        assert_eq!(inject("x-other", 0), (false, None));
        // Without a percentage, no request gets the fault, as in Envoy.
        let mut never = wire;
        never.abort.as_mut().unwrap().percentage = None;
        assert_eq!(InjectedFaults::read(&never).unwrap().inject(&Get("x-test"), || 0).1, None);
    }
}
