//! The calls that bypass the caller's sidecar, or leave it without TLS. Its reports do not count them.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use weft_mesh::effective::is_transparent;
use weft_mesh::plan::is_called_by_address;
use weft_model::discovery_chain::Target;
use weft_model::{ServiceName, Timestamp};
use weft_state::Instance;

use super::{Case, placed};
use crate::diagnosis::report::{Cause, Step};

/// How long such a call concerns the diagnosis.
pub const PLAIN_MAX: Duration = Duration::from_secs(65);

pub(super) fn check(case: &Case<'_>) -> Vec<Step> {
    let targets = case.targets().into_iter().filter(|target| case.is_local(target));
    targets.flat_map(|target| by_address(case, target).into_iter().chain(observed(case, &target.service))).collect()
}

/// An instance whose machine redirects its ports, although transparent callers do not know its address.
fn by_address(case: &Case<'_>, target: &Target) -> Option<Step> {
    let is_transparent = |proxy: &Instance| is_transparent(case.view, &proxy.service.value);
    let lacks_setting =
        |proxy: &Instance| is_transparent(proxy) && !is_called_by_address(case.view, &proxy.service.value);
    let sidecar = case.sidecars(target).into_iter().find(lacks_setting)?;
    case.callers().iter().any(is_transparent).then(|| {
        Step::note(format!(
            "A call to the instance's own address has no mutual TLS, unless {} has direct_calls = true in its Config",
            placed(&sidecar)
        ))
    })
}

/// Reports a recent connection without an identity from the caller's address, whether it was refused or admitted. It is
/// never a certain cause, because another process at that address may have made it.
fn observed(case: &Case<'_>, to: &ServiceName) -> Option<Step> {
    let seen = case.seen;
    let callers = case.callers();
    let from = case.question.from;
    let is_of_caller = |(address, time): &(IpAddr, Timestamp)| {
        seen.now.since(*time) <= PLAIN_MAX
            && callers.iter().any(|caller| case.sees(caller) && has_address(caller, *address))
    };

    let refused = seen.refused_strangers.iter().filter(|refusal| refusal.pair.to == *to);
    let mut refused = refused
        .filter_map(|refusal| Some((refusal.address.parse::<SocketAddr>().ok()?.ip().to_canonical(), refusal.time)));
    if let Some((address, _)) = refused.find(is_of_caller) {
        let message =
            format!("{to} has refused a connection from {address}, the address of {from}, that had no identity");
        let advice = format!(
            "If this was the call, it has not passed a sidecar of {from}. Call an upstream or a virtual address; on a \
             transparent machine, \"weft transparent status\" shows the owner whose processes are {from}."
        );
        return Some(Step { code: Cause::NoIdentity.code().to_owned(), ..Step::unknown(message, advice) });
    }

    let admitted = seen.plain_callers.iter().filter(|caller| caller.to == *to);
    let (address, _) = admitted.filter_map(|caller| Some((caller.address?, caller.last))).find(is_of_caller)?;
    Some(Step::note(format!(
        "{to} has a caller without TLS at {address}, the address of {from}: strict mode would refuse it"
    )))
}

/// Whether an instance has an address. Without one of its own, it has those of its node.
fn has_address(instance: &Instance, address: IpAddr) -> bool {
    let is_same = |text: &String| text.parse() == Ok(address);
    if !instance.service.value.address.is_empty() {
        return is_same(&instance.service.value.address);
    }

    let node = &instance.node.value;
    is_same(&node.address)
        || node.tagged_addresses.get("lan_ipv6").is_some_and(is_same)
        || node.reported_addresses().any(|reported| reported.address == address)
}
