//! A report counts a call as allowed only if every sidecar of the service allows it.

use serde_json::json;
use weft_mesh::call::{Basis, Caller, Guard};
use weft_mesh::request::Request;
use weft_model::intention::DefaultPolicy;
use weft_state::{State, StateView};

use crate::support::{cluster, intentions_of_api, register, sidecar};

#[test]
fn a_call_is_allowed_only_if_all_sidecars_allow_it() {
    let allows = |state: &State, peer: &str, service: &str, path: Option<&str>| {
        let view = StateView::new(state);
        let guard = Guard::of(&view, DefaultPolicy::Deny, (&"api".into(), Basis::Registrations), &|_| true);
        let request = path.map(|path| Request { path: path.into(), ..Request::default() });
        guard.allows(&Caller { peer: peer.into(), service: service.into() }, "", request.as_ref())
    };
    let mut state = cluster([intentions_of_api(json!([
        {"Name": "web", "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/a"}}]},
        {"Name": "job", "Action": "allow"},
        {"Name": "job", "Peer": "east", "Action": "allow"},
    ]))]);

    register(&mut state, sidecar("http", "api", json!({})));
    assert!(allows(&state, "", "web", Some("/a")));
    assert!(!allows(&state, "", "web", Some("/b")));
    assert!(!allows(&state, "", "web", None));

    register(&mut state, sidecar("tcp", "api", json!({"Config": {"protocol": "tcp"}})));
    assert!(!allows(&state, "", "web", Some("/a")), "permissions deny at the TCP sidecar");
    assert!(allows(&state, "", "job", None));
    assert!(!allows(&state, "east", "job", None), "the service is not exported");
}
