//! The audit records of proxies. A stream gives a proxy the identity of its service, so it counts as a login.

use tonic::Extensions;
use tonic::transport::server::TcpConnectInfo;
use weft_host::audit::{Actor, Audit, AuditResult, Change, Record};
use weft_host::forwarded::{Caller, OnBehalf, Origin};
use weft_model::ServiceName;
use weft_model::secret::Secret;
use weft_xds::source::StreamRefused;

use super::{ProxyId, Shared};

impl Shared {
    /// Records that a proxy was admitted, or that its token was refused, which may happen before it names itself.
    pub(super) fn audit(
        &self,
        verb: &'static str,
        token: &Secret,
        call: &Extensions,
        proxy: Option<&ProxyId>,
        admitted: Result<&ServiceName, &StreamRefused>,
    ) {
        let Some(log) = self.acl.audit_log() else { return };
        let outcome = match admitted {
            Ok(service) => {
                Record { changes: [Change::new("login", "service", service.as_str())].into(), ..Record::default() }
            }
            Err(StreamRefused::Denied(reason) | StreamRefused::Unauthenticated(reason)) => {
                Record { result: AuditResult::Denied, reason: reason.clone(), ..Record::default() }
            }
            Err(StreamRefused::UnknownProxy(_) | StreamRefused::Unavailable(_)) => return,
        };

        let peer = call.get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
        let mut actor = Actor {
            address: call.get::<Caller>().map(|caller| caller.0).or(peer.map(|peer| peer.ip().to_canonical())),
            origin: call.get::<OnBehalf>().map(|agent| Origin::agent(&agent.node)),
            ..Actor::default()
        };
        actor.identify(&*self.acl, token, &self.store.current());

        let object = proxy.map_or_else(|| "proxy".to_owned(), |proxy| format!("proxy {} on {}", proxy.id, proxy.node));
        log.record(&Record { kind: Audit::Login, actor, verb, route: "proxy", object, ..outcome });
    }
}
