//! The rules for a caller as `weft explain` lists them.

use serde_json::json;
use weft_mesh::authz::Terms;
use weft_mesh::authz::space::Policy;
use weft_model::intention::Intention;

use super::support::*;

#[test]
fn an_action_is_listed_with_its_description() {
    let described = Intention { description: "retired".into(), ..of_web(json!("deny")) };
    assert_eq!(listed(&[described], TCP_DENY), ["deny: retired (refused by intention web => api)"]);
    assert_eq!(listed(&[of_web(json!("allow"))], TCP_DENY), ["allow (allowed by intention web => api)"]);
    assert_eq!(listed(&[], TCP_ALLOW), ["allow calls that no intention matches (allowed by the default policy)"]);
}

#[test]
fn enforced_permissions_are_listed_between_the_token_and_the_default_policy() {
    let claims = json!([{"Path": ["user", "role"], "Value": "admin"}, {"Path": ["aud"], "Value": "api"}]);
    let intention = of_web(json!([
        audited(on_prefix("deny", "/")),
        {"Action": "deny", "HTTP": {"Methods": ["PUT", "POST"], "PathPrefix": "/admin/"}},
        on_header("allow", json!({"Name": "x-tenant", "Exact": "blue"})),
        {"Action": "allow", "JWT": {"Providers": [{"Name": "a", "VerifyClaims": claims}, {"Name": "b"}]}},
    ]));

    assert_eq!(
        listed(&[needing_token(intention)], HTTP_DENY),
        [
            "deny requests without JWT of okta (refused by intention web => api)",
            "deny PUT or POST /admin/* (refused by intention web => api, permission 1)",
            "allow header x-tenant: blue (allowed by intention web => api, permission 2)",
            "allow JWT of a with user.role: admin and aud: api or JWT of b (allowed by intention web => api, permission 3)",
            "deny requests that no permission matches (refused by the default policy)",
        ]
    );
}

#[test]
fn a_header_that_matches_in_any_case_is_listed_as_such() {
    let permission = on_header("allow", json!({"Name": "x-tenant", "Exact": "blue", "IgnoreCase": true}));
    assert_eq!(
        listed(&[of_web(json!([permission]))], HTTP_DENY)[0],
        "allow header x-tenant: blue (any case) (allowed by intention web => api, permission 0)"
    );
}

#[test]
fn grants_are_listed_with_their_end_and_partial_ones_only_for_http() {
    let partial = needing_token(grant("web", json!([on_prefix("allow", "/a"), on_prefix("allow", "/b")])));
    let intentions =
        [Intention { description: "INC-1".into(), ..partial }, grant("web", json!([])), of_web(json!("deny"))];
    let expected = [
        "allow /a* or /b* with JWT of okta until 2030-01-31T14:00:00Z: INC-1 (allowed by grant api.1)",
        "allow until 2030-01-31T14:00:00Z (allowed by grant api.1)",
    ];

    assert_eq!(listed(&intentions, HTTP_DENY), expected);
    assert_eq!(listed(&intentions, TCP_DENY), expected[1..]);
}

fn listed(intentions: &[Intention], terms: Terms) -> Vec<String> {
    let rules = Policy { intentions, terms, source: &"web".into() }.rules();
    rules.iter().map(|rule| format!("{} ({})", rule.text, rule.verdict)).collect()
}
