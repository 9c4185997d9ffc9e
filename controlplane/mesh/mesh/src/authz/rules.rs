//! Lists the rules for calls from one service, with texts for people.

use weft_model::ServiceName;
use weft_model::intention::{Action, HttpPermission, Intention, JwtRequirement, RequiredProvider, Rule};

use super::{RuleId, Terms, Verdict, by_default, condition, deciding, partial_grants};
use crate::text::{Text, described};

/// A rule with its action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedRule {
    pub verdict: Verdict,
    /// The action and what it applies to: `deny POST /admin/*`.
    pub text: String,
}

/// The rules that can decide about calls from `source`, in the order in which they apply. `intentions` are those of one
/// destination, sorted by precedence. After the grants, only the first one that matches `source` has an effect.
pub(super) fn rules(intentions: &[Intention], terms: Terms, source: &ServiceName) -> Vec<ListedRule> {
    let mut rules = Vec::new();
    if terms.protocol.is_http() {
        rules.extend(partial_grants(intentions, source).map(of_grant));
    }
    rules.extend(of_intention(deciding(intentions, source), terms));
    rules
}

/// `allow GET /* until 2030-01-31T14:00:00Z: INC-4711`.
fn of_grant(grant: &Intention) -> ListedRule {
    let permissions = if let Rule::Permissions(permissions) = &grant.rule { permissions.as_slice() } else { &[] };
    let allowed = Vec::from_iter(permissions.iter().flat_map(|permission| &permission.http).map(requests)).join(" or ");

    let mut words = vec!["allow".to_owned()];
    if !allowed.is_empty() {
        words.push(allowed);
    }
    if let Some(jwt) = &grant.jwt {
        words.push(format!("with {}", tokens(jwt)));
    }
    if let Some(id) = &grant.grant {
        words.push(format!("until {}", id.until()));
    }

    let colon = if grant.description.is_empty() { "" } else { ": " };
    let text = format!("{}{colon}{}", words.join(" "), grant.description);
    ListedRule { verdict: Verdict { action: Action::Allow, by: Some(RuleId::of(grant, None)) }, text }
}

/// Describes the rules of an intention in the order in which they apply: its JWT requirement, its action or its
/// permissions, and the default policy for what remains.
fn of_intention(intention: Option<&Intention>, terms: Terms) -> Vec<ListedRule> {
    let default = |others: &str| {
        let action = by_default(terms.default);
        ListedRule { verdict: Verdict { action, by: None }, text: format!("{} {others}", action.as_str()) }
    };
    let Some(intention) = intention else {
        return vec![default("calls that no intention matches")];
    };

    let rule = |action: Action, permission: Option<usize>, more: &str| ListedRule {
        verdict: Verdict { action, by: Some(RuleId::of(intention, permission)) },
        text: format!("{}{more}", action.as_str()),
    };
    let without_token =
        intention.jwt.as_ref().map(|jwt| rule(Action::Deny, None, &format!(" requests without {}", tokens(jwt))));

    let rules = match &intention.rule {
        Rule::Action(_) if intention.grant.is_some() => vec![of_grant(intention)],
        Rule::Action(action) if intention.description.is_empty() => vec![rule(*action, None, "")],
        Rule::Action(action) => vec![rule(*action, None, &format!(": {}", intention.description))],
        Rule::Permissions(_) if !terms.protocol.is_http() => {
            let protocol = terms.protocol.as_str();
            let reason = format!(" all calls: permissions need an HTTP protocol, but the service uses {protocol}");
            vec![rule(Action::Deny, None, &reason)]
        }
        Rule::Permissions(permissions) => {
            let enforced = permissions.iter().enumerate().filter(|(_, permission)| !permission.audit);
            let listed = enforced.map(|(position, permission)| {
                let requests = requests_text(permission.http.as_ref(), permission.jwt.as_ref());
                rule(condition::action(permission), Some(position), &format!(" {requests}"))
            });
            listed.chain([default("requests that no permission matches")]).collect()
        }
    };
    without_token.into_iter().chain(rules).collect()
}

/// The requests that meet these conditions: `POST /admin/*, JWT of okta`. Empty for all requests.
pub fn requests_text(http: Option<&HttpPermission>, jwt: Option<&JwtRequirement>) -> String {
    let http = http.map(requests).filter(|text| !text.is_empty());
    http.into_iter().chain(jwt.map(tokens)).collect::<Vec<_>>().join(", ")
}

/// The tokens that a request needs: `JWT of okta with role: admin`.
fn tokens(requirement: &JwtRequirement) -> String {
    let provider = |provider: &RequiredProvider| {
        let claims = provider.verify_claims.iter().map(|claim| format!("{}: {}", claim.path.join("."), claim.value));
        let claims = claims.collect::<Vec<_>>().join(" and ");
        let with = if claims.is_empty() { "" } else { " with " };
        format!("JWT of {}{with}{claims}", provider.name)
    };
    requirement.providers.iter().map(provider).collect::<Vec<_>>().join(" or ")
}

/// The requests that a permission matches: `POST /admin/*, header x-tenant: blue`.
fn requests(http: &HttpPermission) -> String {
    let methods = (!http.methods.is_empty()).then(|| http.methods.join(" or "));
    let path = condition::path_criterion(http).map(|(form, value)| Text::of(form, value).to_string());
    let request_line = methods.into_iter().chain(path).collect::<Vec<_>>().join(" ");

    let mut parts = Vec::new();
    if !request_line.is_empty() {
        parts.push(request_line);
    }
    for header in &http.header {
        let text = |(form, value)| Text { ignore_case: header.ignore_case, ..Text::of(form, value) }.to_string();
        let value = condition::header_criterion(header).map(text);
        parts.push(described(&format!("header {}", header.name), value, header.invert));
    }
    parts.join(", ")
}
