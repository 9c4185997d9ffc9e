//! Describes a sick instance in the words that all commands and the web UI show.

use weft_state::wire::OpenEnum;

use super::{InstanceName, InstanceRemedy, InstanceSymptom, SickRow};

/// The most instances in one message.
const NAMES_MAX: usize = 3;

/// `api: api-2 on n2 does not answer; ejected (seen by 2 callers for 12 s, 7 attempts lost)`.
pub(super) fn message(row: &SickRow) -> String {
    format!("{} ({})", summary(row), evidence(row))
}

/// The message without the evidence of proxies.
pub(super) fn summary(row: &SickRow) -> String {
    // A mesh gateway cannot answer a call, but Envoy reports its timeouts as errors.
    let is_remote_gateway = !row.is_local() && row.instances.iter().any(|instance| instance.service != row.service);
    let symptom = match &row.symptom {
        OpenEnum::Known(InstanceSymptom::Failing) if is_remote_gateway => "loses calls",
        OpenEnum::Known(InstanceSymptom::Unreachable) => "is unreachable",
        OpenEnum::Known(InstanceSymptom::Failing) => "answers with errors",
        OpenEnum::Known(InstanceSymptom::Hanging) => "does not answer",
        OpenEnum::Known(InstanceSymptom::Slow) => "is slow",
        OpenEnum::Known(InstanceSymptom::Overloaded) => "is overloaded",
        OpenEnum::Known(InstanceSymptom::FailedCheck) => "fails a health check",
        OpenEnum::Known(InstanceSymptom::SilentAgent) => "has a silent agent",
        OpenEnum::Unknown(name) => name,
    };
    let remedy = match &row.remedy {
        OpenEnum::Known(InstanceRemedy::Ejected) => "ejected",
        OpenEnum::Known(InstanceRemedy::FailedOver) => "calls fail over",
        OpenEnum::Known(InstanceRemedy::Probing) => "being probed for recovery",
        OpenEnum::Known(InstanceRemedy::NoAlternative) => "still called, for lack of an alternative",
        OpenEnum::Known(InstanceRemedy::Shedding) => "its sidecar sheds requests",
        OpenEnum::Known(InstanceRemedy::Excluded) => "it gets no calls",
        OpenEnum::Known(InstanceRemedy::LastResort) => "it gets calls as a last resort",
        OpenEnum::Unknown(name) => name,
    };
    format!("{}: {} {symptom}; {remedy}", service(row), subject(row))
}

fn service(row: &SickRow) -> String {
    let mut text = row.service.to_string();
    if !row.subset.is_empty() {
        text += &format!("[{}]", row.subset);
    }
    if !row.datacenter.is_empty() {
        text += &format!(" in {}", row.datacenter);
    }
    if !row.peer.is_empty() {
        text += &format!(" at peer {}", row.peer);
    }
    text
}

fn subject(row: &SickRow) -> String {
    let placed = |instance: &InstanceName| {
        let role = if instance.service == row.service { "" } else { "the gateway " };
        format!("{role}{} on {}", instance.id, instance.node)
    };
    let names = Vec::from_iter(row.instances.iter().take(NAMES_MAX).map(placed)).join(", ");

    match row.instances.len() {
        0 if row.all_instances => "the whole service".to_owned(),
        0 => "an instance".to_owned(),
        1 => names,
        _ if !row.all_instances => Vec::from_iter(row.instances.iter().map(placed)).join(" or "),
        2..=NAMES_MAX => format!("the whole service ({names})"),
        count => format!("the whole service ({names} and {} more)", count - NAMES_MAX),
    }
}

fn evidence(row: &SickRow) -> String {
    if row.remedy.is(InstanceRemedy::Shedding) {
        return format!("{} in its last report", row.lost);
    }

    let callers = if row.proxies == 1 { "caller" } else { "callers" };
    let attempts = if row.lost == 1 { "attempt" } else { "attempts" };
    format!("seen by {} {callers} for {} s, {} {attempts} lost", row.proxies, row.seconds, row.lost)
}
