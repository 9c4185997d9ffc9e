//! Routes: access control.

use super::{REGISTRATION_MAX_BYTES, param, task};
use crate::limits::BodyLimit;
use crate::route::Verb::{Delete, Post, Put};
use crate::route::{Access, Form, Route};
use crate::v1::{acl, agent};

pub(super) const ROUTES: &[Route] = &[
    Route::act(Put, "/v1/acl/bootstrap", task!(acl::bootstrap))
        .of_datacenter()
        .optional_body("AclBootstrapRequest")
        .answers("AclToken")
        .about("Create the first management token; possible only once"),
    Route::act(Post, "/v1/acl/login", task!(acl::login))
        .of_datacenter()
        .body("AclLoginRequest")
        .answers("AclToken")
        .about("Log in through an auth method and get a token"),
    Route::act(Post, "/v1/acl/logout", task!(acl::logout))
        .of_datacenter()
        .access(Access::Own)
        .about("Log out: delete the request's token, which a login created"),
    Route::look("/v1/acl/replication", acl::replication)
        .of_datacenter()
        .answers("Anything")
        .about("Show the status of ACL replication; always disabled, as there is one datacenter"),
    Route::act(Post, "/v1/acl/rules/translate", task!(acl::translate))
        .access(Access::AclRead)
        .bytes("text/plain")
        .answers_bytes("text/plain")
        .about("Translate ACL rules from the syntax used before Consul 1.4 to the current one"),
    Route::read("/v1/acl/tokens", acl::tokens)
        .access(Access::AclRead)
        .params(&[
            param("policy", Form::Text, "Only tokens linked to the policy with this ID."),
            param("role", Form::Text, "Only tokens linked to the role with this ID."),
            param("servicename", Form::Text, "Only tokens with a service identity of this name."),
            param("authmethod", Form::Text, "Only tokens created by a login through this auth method."),
        ])
        .answers("AclTokens")
        .about("List all tokens, without their secrets"),
    Route::read("/v1/acl/token/self", acl::itself)
        .access(Access::Own)
        .params(&[param("hide-secret", Form::Flag, "Leave out the token's secret. Not part of Consul.")])
        .answers("AclToken")
        .about("Show the token of the request"),
    Route::act(Put, "/v1/acl/token", task!(acl::put_token))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclTokenRequest")
        .answers("AclToken")
        .about("Create a token"),
    Route::read("/v1/acl/token/{accessor_id}", acl::token)
        .access(Access::AclRead)
        .params(&[param("expanded", Form::Bool, "Include the token's policies and roles in full.")])
        .answers("AclToken")
        .about("Show a token"),
    Route::act(Put, "/v1/acl/token/{accessor_id}", task!(acl::put_token))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclTokenRequest")
        .answers("AclToken")
        .about("Update a token"),
    Route::act(Put, "/v1/acl/token/{accessor_id}/clone", task!(acl::clone_token))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclCloneRequest")
        .answers("AclToken")
        .about("Clone a token: create one with the same permissions"),
    Route::act(Delete, "/v1/acl/token/{accessor_id}", task!(acl::delete_token))
        .of_datacenter()
        .access(Access::AclWrite)
        .answers("True")
        .about("Delete a token"),
    Route::read("/v1/acl/policies", acl::policies)
        .access(Access::AclRead)
        .answers("AclPolicies")
        .about("List all policies, without their rules"),
    Route::act(Put, "/v1/acl/policy", task!(acl::put_policy))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclPolicyRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .answers("AclPolicy")
        .about("Create a policy"),
    Route::read("/v1/acl/policy/{policy_id}", acl::policy)
        .access(Access::AclRead)
        .answers("AclPolicy")
        .about("Show a policy"),
    Route::act(Put, "/v1/acl/policy/{policy_id}", task!(acl::put_policy))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclPolicyRequest")
        .body_max(BodyLimit::Bytes(REGISTRATION_MAX_BYTES))
        .answers("AclPolicy")
        .about("Update a policy"),
    Route::act(Delete, "/v1/acl/policy/{policy_id}", task!(acl::delete_policy))
        .of_datacenter()
        .access(Access::AclWrite)
        .answers("True")
        .about("Delete a policy"),
    Route::read("/v1/acl/policy/name/{name}", acl::policy_by_name)
        .access(Access::AclRead)
        .answers("AclPolicy")
        .about("Show a policy, given by name"),
    Route::read("/v1/acl/roles", acl::roles)
        .access(Access::AclRead)
        .params(&[param("policy", Form::Text, "Only roles linked to the policy with this ID.")])
        .answers("AclRoles")
        .about("List all roles"),
    Route::act(Put, "/v1/acl/role", task!(acl::put_role))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclRoleRequest")
        .answers("AclRole")
        .about("Create a role"),
    Route::read("/v1/acl/role/{role_id}", acl::role)
        .access(Access::AclRead)
        .answers("AclRole")
        .statuses(&[404])
        .about("Show a role"),
    Route::act(Put, "/v1/acl/role/{role_id}", task!(acl::put_role))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclRoleRequest")
        .answers("AclRole")
        .about("Update a role"),
    Route::act(Delete, "/v1/acl/role/{role_id}", task!(acl::delete_role))
        .of_datacenter()
        .access(Access::AclWrite)
        .answers("True")
        .about("Delete a role"),
    Route::read("/v1/acl/role/name/{name}", acl::role_by_name)
        .access(Access::AclRead)
        .answers("AclRole")
        .statuses(&[404])
        .about("Show a role, given by name"),
    Route::read("/v1/acl/auth-methods", acl::methods)
        .access(Access::AclRead)
        .answers("AclAuthMethods")
        .about("List all auth methods, without their configuration"),
    Route::act(Put, "/v1/acl/auth-method", task!(acl::put_method))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclAuthMethodRequest")
        .answers("AclAuthMethod")
        .about("Create an auth method"),
    Route::read("/v1/acl/auth-method/{name}", acl::method)
        .access(Access::AclRead)
        .answers("AclAuthMethod")
        .statuses(&[404])
        .about("Show an auth method, without its secrets"),
    Route::act(Put, "/v1/acl/auth-method/{name}", task!(acl::put_method))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclAuthMethodRequest")
        .answers("AclAuthMethod")
        .about("Update an auth method"),
    Route::act(Delete, "/v1/acl/auth-method/{name}", task!(acl::delete_method))
        .of_datacenter()
        .access(Access::AclWrite)
        .answers("True")
        .about("Delete an auth method with its binding rules and tokens"),
    Route::read("/v1/acl/binding-rules", acl::rules)
        .access(Access::AclRead)
        .params(&[param("authmethod", Form::Text, "Only the binding rules of this auth method.")])
        .answers("AclBindingRules")
        .about("List all binding rules"),
    Route::act(Put, "/v1/acl/binding-rule", task!(acl::put_rule))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclBindingRuleRequest")
        .answers("AclBindingRule")
        .about("Create a binding rule"),
    Route::read("/v1/acl/binding-rule/{rule_id}", acl::rule)
        .access(Access::AclRead)
        .answers("AclBindingRule")
        .statuses(&[404])
        .about("Show a binding rule"),
    Route::act(Put, "/v1/acl/binding-rule/{rule_id}", task!(acl::put_rule))
        .of_datacenter()
        .access(Access::AclWrite)
        .body("AclBindingRuleRequest")
        .answers("AclBindingRule")
        .about("Update a binding rule"),
    Route::act(Delete, "/v1/acl/binding-rule/{rule_id}", task!(acl::delete_rule))
        .of_datacenter()
        .access(Access::AclWrite)
        .answers("True")
        .about("Delete a binding rule"),
    Route::look("/v1/acl/templated-policies", acl::templates)
        .of_datacenter()
        .access(Access::AclRead)
        .answers("Anything")
        .about("List the templated policies by name"),
    Route::look("/v1/acl/templated-policy/name/{template}", acl::template)
        .of_datacenter()
        .access(Access::AclRead)
        .answers("Anything")
        .about("Show a templated policy"),
    Route::act(Post, "/v1/acl/templated-policy/preview/{template}", task!(acl::preview_template))
        .of_datacenter()
        .access(Access::AclRead)
        .optional_body("AclVariables")
        .answers("AclPolicy")
        .about("Preview the policy that a templated policy generates"),
    Route::act(Post, "/v1/internal/acl/authorize", task!(acl::authorize))
        .access(Access::Own)
        .body("AclQuestions")
        .answers("Anything")
        .about("Check which of several permissions the request's token has"),
    Route::act(Put, "/v1/agent/token/{kind}", task!(agent::set_token))
        .access(Access::AgentWrite)
        .body("AgentTokenRequest")
        .statuses(&[404])
        .about("Set one of this agent's own ACL tokens"),
];
