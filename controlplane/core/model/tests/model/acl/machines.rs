//! Which services a joined machine may run, and which identities its tokens have.

use std::collections::VecDeque;
use std::time::Duration;

use uuid::Uuid;
use weft_model::Timestamp;
use weft_model::acl::{
    Admission, GroupMember, GroupToken, Identities, JwtAdmission, Machine, MachineRequest, MachineServices,
    MachineServicesError, NodeIdentity, SecretHash, ServiceIdentity, combine_services, is_name_in_group,
};
use weft_model::catalog::ServiceKind::{MeshGateway, TerminatingGateway, Typical};

use super::{strings, templated};

fn machine() -> Machine {
    let services = [("db", Typical), ("exit", TerminatingGateway), ("wan", MeshGateway), ("web", Typical)];
    Machine { services: services.map(|(name, kind)| (name.to_owned(), kind)).into(), ..Machine::default() }
}

fn identities(names: &[&str]) -> Vec<ServiceIdentity> {
    strings(names).into_iter().map(|service| ServiceIdentity { service, datacenters: Vec::new() }).collect()
}

fn group_token(admission: Admission, expires: Option<Timestamp>) -> GroupToken {
    GroupToken {
        group: "web".into(),
        admission,
        services: MachineServices::new(),
        created: Timestamp(0),
        expires,
        machines_max: 1,
        remove_after: None,
        removed: VecDeque::new(),
        is_suspended: false,
    }
}

#[test]
fn a_machine_registers_only_granted_services_and_their_sidecars() {
    for (name, is_outside) in
        [("web", false), ("web-sidecar-proxy", false), ("web2", true), ("pay-sidecar-proxy", true)]
    {
        let request = MachineRequest { services: strings(&["db", name]), ..MachineRequest::default() };
        assert_eq!(request.service_outside(&machine().services).map(String::as_str), is_outside.then_some(name));
    }
}

#[test]
fn only_a_terminating_gateway_stands_for_other_services() {
    for (service, services) in [
        ("web", identities(&["web"])),
        ("wan", identities(&["wan"])),
        ("exit", identities(&["db", "exit", "web"])),
        ("pay", Vec::new()),
    ] {
        assert_eq!(
            machine().service_identities(service),
            Identities { services, ..Identities::default() },
            "{service}"
        );
    }
}

#[test]
fn the_agent_stands_for_its_node_and_all_its_services() {
    let expected = Identities {
        services: identities(&["db", "exit", "wan", "web"]),
        nodes: vec![NodeIdentity { node: "n1".into(), datacenter: "dc1".into() }],
        ..templated("builtin/dns", "", &[])
    };
    assert_eq!(machine().agent_identities(&"n1".into(), &"dc1".into()), expected);
}

#[test]
fn a_grant_adds_up_to_256_services_and_changes_no_kind() {
    let numbered = |first: u32, last: u32| {
        MachineServices::from_iter((first..=last).map(|number| (format!("s{number}"), Typical)))
    };
    let present = numbered(1, 200);

    assert_eq!(combine_services(&present, &numbered(100, 256)), Ok(numbered(1, 256)));
    assert_eq!(combine_services(&present, &numbered(100, 257)), Err(MachineServicesError::TooMany(257)));

    let gateway = MachineServices::from([("s1".to_owned(), TerminatingGateway)]);
    assert_eq!(combine_services(&present, &gateway), Err(MachineServicesError::OtherKind("s1".into())));
}

#[test]
fn a_member_remembers_its_group_and_token() {
    let mut machine = machine();
    assert_eq!((machine.group(), machine.group_token(), machine.remove_after()), (None, None, None));

    let token = Uuid::from_u128(700);
    let remove_after = Some(Duration::from_secs(60));
    machine.member = Some(GroupMember { group: "web".into(), token, remove_after, instance: None });
    assert_eq!(
        (machine.group(), machine.group_token(), machine.remove_after()),
        (Some("web"), Some(token), remove_after)
    );
}

#[test]
fn a_member_is_named_after_its_group() {
    let longest = format!("web-{}", "a".repeat(196));
    for node in ["web-1", &longest] {
        assert!(is_name_in_group(node, "web"), "{node}");
    }
    for node in ["web", "web-", "web1", "db-1", "web-A", &format!("{longest}a")] {
        assert!(!is_name_in_group(node, "web"), "{node}");
    }
}

#[test]
fn a_group_token_is_invalid_from_its_expiry_on() {
    for (expires, expected) in [(None, false), (Some(11), false), (Some(10), true), (Some(9), true)] {
        let token = group_token(Admission::Secret(SecretHash([1; 32])), expires.map(Timestamp));
        assert_eq!(token.has_expired(Timestamp(10)), expected, "{expires:?}");
    }
}

#[test]
fn a_group_token_with_a_secret_accepts_no_jwt() {
    let jwt = JwtAdmission { auth_method: "cloud".into(), ..JwtAdmission::default() };
    assert_eq!(group_token(Admission::Jwt(jwt.clone()), None).jwt(), Some(&jwt));
    assert_eq!(group_token(Admission::Secret(SecretHash([1; 32])), None).jwt(), None);
}
