//! Routes: access control.

use weft_host::audit::Audit;
use weft_state::Rows;

use super::{REGISTRATION_MAX_BYTES, param, task};
use crate::limits::BodyLimit;
use crate::namespace::Namespaces::{AclObjects, FullNames, Refused};
use crate::route::Access::{AclRead, AclWrite, AgentWrite, Open, Own};
use crate::route::Verb::{Delete, Post, Put};
use crate::route::{Form, Route};
use crate::v1::acl::{
    auth_method, authorize, binding_rule, bootstrap, login, oidc, policy, replication, role, templated_policy, token,
    translate,
};
use crate::v1::agent;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Put, "/v1/acl/bootstrap", Open, Refused, task!(bootstrap::bootstrap))
        .optional_body("AclBootstrapRequest")
        .answers("AclToken")
        .about("Create the first management token; possible only once"),
    Route::act(Post, "/v1/acl/login", Open, Refused, task!(login::login))
        .body("AclLoginRequest")
        .answers("AclToken")
        .audit(Audit::Login)
        .about("Log in through an auth method and get a token"),
    Route::act(Post, "/v1/acl/oidc/auth-url", Open, Refused, task!(oidc::auth_url))
        .body("OidcAuthUrlRequest")
        .answers("OidcAuthUrl")
        .audit(Audit::Read)
        .about("Begin a login with a browser: get the address of the OpenID provider's page"),
    Route::act(Post, "/v1/acl/oidc/callback", Open, Refused, task!(oidc::callback))
        .body("OidcCallbackRequest")
        .answers("AclToken")
        .audit(Audit::Login)
        .about("Finish a login with a browser: exchange the provider's code for a token"),
    Route::look("/v1/internal/ui/oidc-auth-methods", Open, Refused, oidc::methods)
        .answers("OidcAuthMethods")
        .about("List the names of the auth methods for a login with a browser"),
    Route::act(Post, "/v1/acl/logout", Own, Refused, task!(login::logout))
        .params(&[super::REVOKE])
        .about("Log out: delete the request's token, which a login created"),
    Route::look("/v1/acl/replication", Open, Refused, replication::replication)
        .answers("AclReplication")
        .about("Show the status of ACL replication; always disabled, as there is one datacenter"),
    Route::local_act(Post, "/v1/acl/rules/translate", AclRead, Refused, task!(translate::translate))
        .bytes("text/plain")
        .answers_bytes("text/plain")
        .audit(Audit::Read)
        .about("Translate ACL rules from the syntax used before Consul 1.4 to the current one"),
    Route::read("/v1/acl/tokens", AclRead, AclObjects, token::list)
        .scans_all(Rows::Acl)
        .params(&[
            param("policy", Form::Text, "Only tokens linked to the policy with this ID."),
            param("role", Form::Text, "Only tokens linked to the role with this ID."),
            param("servicename", Form::Text, "Only tokens with a service identity of this name."),
            param("authmethod", Form::Text, "Only tokens created by a login through this auth method."),
            param("hide-secret", Form::Flag, "Leave out secrets even with `acl.reveal_secrets`. Not part of Consul."),
        ])
        .answers("AclTokens")
        .about("List all tokens, without their secrets"),
    Route::read("/v1/acl/token/self", Own, AclObjects, token::itself)
        .params(&[param("hide-secret", Form::Flag, "Leave out the token's secret. Not part of Consul.")])
        .answers("AclToken")
        .about("Show the token of the request"),
    Route::act(Put, "/v1/acl/token", AclWrite, AclObjects, task!(token::put))
        .body("AclTokenRequest")
        .answers("AclToken")
        .about("Create a token"),
    Route::read("/v1/acl/token/{accessor_id}", AclRead, AclObjects, token::get)
        .params(&[param("expanded", Form::Bool, "Include the token's policies and roles in full.")])
        .answers("AclToken")
        .about("Show a token"),
    Route::act(Put, "/v1/acl/token/{accessor_id}", AclWrite, AclObjects, task!(token::put))
        .body("AclTokenRequest")
        .answers("AclToken")
        .about("Update a token"),
    Route::act(Put, "/v1/acl/token/{accessor_id}/clone", AclWrite, AclObjects, task!(token::clone))
        .body("AclCloneRequest")
        .answers("AclToken")
        .about("Clone a token: create one with the same permissions"),
    Route::act(Delete, "/v1/acl/token/{accessor_id}", AclWrite, AclObjects, task!(token::delete))
        .params(&[
            super::REVOKE,
            super::CLOSE_STREAMS,
            param("local", Form::Bool, "Do nothing if this datacenter lacks the token, instead of asking the primary."),
        ])
        .answers("True")
        .about("Delete a token"),
    Route::read("/v1/acl/policies", AclRead, AclObjects, policy::list)
        .scans_all(Rows::Acl)
        .answers("AclPolicies")
        .about("List all policies, without their rules"),
    Route::act(Put, "/v1/acl/policy", AclWrite, AclObjects, task!(policy::put))
        .body("AclPolicyRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .answers("AclPolicy")
        .about("Create a policy"),
    Route::read("/v1/acl/policy/{policy_id}", AclRead, AclObjects, policy::get)
        .answers("AclPolicy")
        .about("Show a policy"),
    Route::act(Put, "/v1/acl/policy/{policy_id}", AclWrite, AclObjects, task!(policy::put))
        .body("AclPolicyRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .answers("AclPolicy")
        .about("Update a policy"),
    Route::act(Delete, "/v1/acl/policy/{policy_id}", AclWrite, AclObjects, task!(policy::delete))
        .answers("True")
        .about("Delete a policy"),
    Route::read("/v1/acl/policy/name/{name}", AclRead, AclObjects, policy::by_name)
        .answers("AclPolicy")
        .about("Show a policy, given by name"),
    Route::read("/v1/acl/roles", AclRead, AclObjects, role::list)
        .scans_all(Rows::Acl)
        .params(&[param("policy", Form::Text, "Only roles linked to the policy with this ID.")])
        .answers("AclRoles")
        .about("List all roles"),
    Route::act(Put, "/v1/acl/role", AclWrite, AclObjects, task!(role::put))
        .body("AclRoleRequest")
        .answers("AclRole")
        .about("Create a role"),
    Route::read("/v1/acl/role/{role_id}", AclRead, AclObjects, role::get)
        .answers("AclRole")
        .statuses(&[404])
        .about("Show a role"),
    Route::act(Put, "/v1/acl/role/{role_id}", AclWrite, AclObjects, task!(role::put))
        .body("AclRoleRequest")
        .answers("AclRole")
        .about("Update a role"),
    Route::act(Delete, "/v1/acl/role/{role_id}", AclWrite, AclObjects, task!(role::delete))
        .answers("True")
        .about("Delete a role"),
    Route::read("/v1/acl/role/name/{name}", AclRead, AclObjects, role::by_name)
        .answers("AclRole")
        .statuses(&[404])
        .about("Show a role, given by name"),
    Route::read("/v1/acl/auth-methods", AclRead, AclObjects, auth_method::list)
        .answers("AclAuthMethods")
        .about("List all auth methods, without their configuration"),
    Route::act(Put, "/v1/acl/auth-method", AclWrite, AclObjects, task!(auth_method::put))
        .body("AclAuthMethodRequest")
        .answers("AclAuthMethod")
        .about("Create an auth method"),
    Route::read("/v1/acl/auth-method/{name}", AclRead, AclObjects, auth_method::get)
        .answers("AclAuthMethod")
        .statuses(&[404])
        .about("Show an auth method, without its secrets"),
    Route::act(Put, "/v1/acl/auth-method/{name}", AclWrite, AclObjects, task!(auth_method::put))
        .body("AclAuthMethodRequest")
        .answers("AclAuthMethod")
        .about("Update an auth method"),
    Route::act(Delete, "/v1/acl/auth-method/{name}", AclWrite, AclObjects, task!(auth_method::delete))
        .params(&[super::REVOKE])
        .answers("True")
        .about("Delete an auth method with its binding rules and tokens"),
    Route::read("/v1/acl/binding-rules", AclRead, AclObjects, binding_rule::list)
        .scans_all(Rows::Acl)
        .params(&[param("authmethod", Form::Text, "Only the binding rules of this auth method.")])
        .answers("AclBindingRules")
        .about("List all binding rules"),
    Route::act(Put, "/v1/acl/binding-rule", AclWrite, AclObjects, task!(binding_rule::put))
        .body("AclBindingRuleRequest")
        .answers("AclBindingRule")
        .about("Create a binding rule"),
    Route::read("/v1/acl/binding-rule/{rule_id}", AclRead, AclObjects, binding_rule::get)
        .answers("AclBindingRule")
        .statuses(&[404])
        .about("Show a binding rule"),
    Route::act(Put, "/v1/acl/binding-rule/{rule_id}", AclWrite, AclObjects, task!(binding_rule::put))
        .body("AclBindingRuleRequest")
        .answers("AclBindingRule")
        .about("Update a binding rule"),
    Route::act(Delete, "/v1/acl/binding-rule/{rule_id}", AclWrite, AclObjects, task!(binding_rule::delete))
        .answers("True")
        .about("Delete a binding rule"),
    Route::look("/v1/acl/templated-policies", AclRead, Refused, templated_policy::list)
        .answers("AclTemplates")
        .about("List the templated policies by name"),
    Route::look("/v1/acl/templated-policy/name/{template}", AclRead, Refused, templated_policy::get)
        .answers("AclTemplate")
        .about("Show a templated policy"),
    Route::act(Post, "/v1/acl/templated-policy/preview/{template}", AclRead, Refused, task!(templated_policy::preview))
        .optional_body("AclVariables")
        .answers("AclPolicy")
        .audit(Audit::Read)
        .about("Preview the policy that a templated policy generates"),
    Route::local_act(Post, "/v1/internal/acl/authorize", Own, FullNames, task!(authorize::authorize))
        .body("AclQuestions")
        .answers("AclVerdicts")
        .audit(Audit::Read)
        .about("Check which of several permissions the request's token has"),
    Route::local_act(Put, "/v1/agent/token/{kind}", AgentWrite, FullNames, task!(agent::set_token))
        .body("AgentTokenRequest")
        .statuses(&[404])
        .about("Set one of this agent's own ACL tokens"),
];
