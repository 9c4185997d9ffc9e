//! ACL tokens, with their accessor IDs and secrets. The report names a token only by its accessor ID.

use uuid::Uuid;
use weft_host::documents::acl::{TokenBody, identities};
use weft_host::sealing;
use weft_model::acl::{AccessLevel, AclOp, Identities, Link, Policy, Rules, Token, TokenForm};
use weft_model::intention::DefaultPolicy;
use weft_model::names::namespace::DEFAULT;
use weft_model::secret::Secret;
use weft_state::{State, StateView, secret_hash};

use super::acl::{Links, id};
use super::namespace::{acl_name, identities_in};
use super::packed::Packed;
use super::{Import, document, records};
use crate::consul::report::Treatment::{Changed, LeftOut, Lost};

const TOKEN: &str = "ACL token";

impl Import<'_> {
    /// Imports the ACL tokens that have not expired, and closes the ACL bootstrap if there are any tokens.
    pub(super) fn tokens(&mut self, known: &Links) -> Result<(), String> {
        let mut records = self.records.take(records::TOKEN).peekable();
        let has_tokens = records.peek().is_some();
        if !has_tokens && StateView::new(self.target.present).tokens().is_empty() {
            return Ok(());
        }

        self.close_bootstrap()?;
        if has_tokens {
            self.compare_acl_settings();
        }

        for record in records {
            let name = record.text("AccessorID");
            let token = self.token(&record, known);
            if token.as_ref().is_ok_and(|token| token.is_expired(self.target.now)) {
                self.note(LeftOut, TOKEN, &name, "the token has expired");
                continue;
            }

            let result = token.and_then(|token| self.with_legacy_rights(token, &record));
            let result = result.and_then(|token| self.with_default_links(token, &record, known));
            let result = result.and_then(|token| self.add_token(token));
            if self.report(TOKEN, &name, result) && document::namespace(&record) != Ok(DEFAULT) {
                let reason =
                    "the token keeps the rights in its namespace, but its requests have to name that namespace";
                self.note(Changed, TOKEN, &name, reason);
            }
        }

        self.keep_management();
        Ok(())
    }

    fn compare_acl_settings(&mut self) {
        if self.target.access.is_some_and(|access| !access.enabled()) {
            let reason = "the snapshot has tokens, but this server allows every request: set acl.enabled";
            self.note(Lost, "ACL enforcement", "", reason);
        } else if self.allows_by_default() && self.target.stated_policy != Some(DefaultPolicy::Allow) {
            let reason = "this server allows what no rule denies. If Consul does not, set acl.default_policy to deny";
            self.note(Lost, "ACL default policy", "", reason);
        } else {
            let reason = "acl.default_policy is in Consul's configuration files: give weft's agents the same value";
            self.note(LeftOut, "ACL default policy", "", reason);
        }
    }

    /// The anonymous token has no policies yet.
    fn allows_by_default(&self) -> bool {
        // The agent caches the tokens of the state that it is given, so that must not be the converted one.
        let anonymous = self
            .target
            .access
            .and_then(|access| access.bearer(&Token::ANONYMOUS_SECRET.into(), &weft_state::State::default()).ok());
        anonymous.is_some_and(|bearer| {
            bearer.authorizer.allows(&weft_model::acl::permission::service("any", AccessLevel::Write))
        })
    }

    /// Creates the anonymous token, and marks the ACL system as bootstrapped. Otherwise anybody could ask for a management
    /// token after the restore.
    fn close_bootstrap(&mut self) -> Result<(), String> {
        let anonymous = Box::new(Token {
            accessor: Token::ANONYMOUS,
            secret: secret_hash(&Token::ANONYMOUS_SECRET.into()),
            description: "Anonymous Token".to_owned(),
            created: self.target.now,
            ..Token::default()
        });
        self.apply_acl(AclOp::Establish { anonymous, initial: Some(Box::default()) })?;
        self.apply_acl(AclOp::TokenDelete(Uuid::nil()))
    }

    /// Converts a token of Consul. Its secret is hashed, and also kept encrypted if the cluster reveals secrets.
    fn token(&self, record: &Packed, known: &Links) -> Result<Token, String> {
        let (token_namespace, mut fields) = document::in_namespace(record)?;
        let created = document::take_time(&mut fields, "CreateTime").unwrap_or(self.target.now);
        let expires = document::take_time(&mut fields, "ExpirationTime");
        fields.remove("Type");
        let body: TokenBody = document::decode(fields)?;

        let secret = Secret::from(body.secret_id.as_str());
        if secret.is_empty() {
            return Err("SecretID: is empty".to_owned());
        }
        if token_namespace != DEFAULT && (!record.get("Rules").is_zero() || record.text("Type") == "management") {
            return Err("only the namespace \"default\" can have legacy tokens".to_owned());
        }
        known.check_within(token_namespace, body.policies.iter().chain(&body.roles))?;

        let identities = identities(body.service_identities, body.node_identities, body.templated_policies);
        let method_namespace = record.text("AuthMethodNamespace");
        let mut token = Token {
            // Only a legacy token can lack an accessor ID.
            accessor: if body.accessor_id.is_empty() { Uuid::new_v4() } else { id(record, "AccessorID")? },
            secret: secret_hash(&secret),
            sealed_secret: String::new(),
            description: body.description,
            policies: self.links(&body.policies, known)?,
            roles: self.links(&body.roles, known)?,
            identities: identities_in(token_namespace, identities)?,
            local: body.local,
            auth_method: match body.auth_method.as_str() {
                "" => String::new(),
                name => acl_name(if method_namespace.is_empty() { token_namespace } else { &method_namespace }, name),
            },
            expires,
            created,
            person: String::new(),
        };

        if body.secret_id == Token::ANONYMOUS_SECRET {
            token.accessor = Token::ANONYMOUS;
        } else if self.target.reveals_secrets {
            let sealed = sealing::seal_secret(self.target.keys, &token, &secret);
            token.sealed_secret = sealed.map_err(|error| error.to_string())?;
        }
        Ok(token)
    }

    /// Replaces the type and the rules of a token from before Consul 1.4 by a policy.
    fn with_legacy_rights(&mut self, mut token: Token, record: &Packed) -> Result<Token, String> {
        let rules = record.text("Rules");
        let is_management = record.text("Type") == "management";
        let has_links = !record.get("Policies").is_zero() || !record.get("Roles").is_zero();

        let reason = if has_links || token.identities != Identities::default() {
            (!rules.is_empty()).then_some("the legacy rules are dropped: the token's links replace them, as in Consul")
        } else if is_management {
            token.policies.push(Link::to(Policy::MANAGEMENT));
            Some("the legacy management token gets the policy global-management")
        } else if !rules.is_empty() {
            let rules = Rules::parse(&rules).map_err(|faults| format!("Rules: {faults}"))?.from_legacy().to_string();
            let id = Uuid::new_v4();
            let name = format!("legacy-{}", token.accessor);
            self.add_policy(Policy { id, name, rules, ..Policy::default() })?;
            token.policies.push(Link::to(id));
            Some("the legacy rules become the policy legacy-<accessor ID>")
        } else {
            None
        };

        if let Some(reason) = reason {
            self.note(Changed, TOKEN, &record.text("AccessorID"), reason);
        }
        Ok(token)
    }

    fn with_default_links(&self, mut token: Token, record: &Packed, known: &Links) -> Result<Token, String> {
        let defaults = self.default_links(document::namespace(record)?, known)?;
        for (links, mut more) in [&mut token.policies, &mut token.roles].into_iter().zip(defaults) {
            more.retain(|link| !links.contains(link));
            links.append(&mut more);
        }
        Ok(token)
    }

    fn add_token(&mut self, token: Token) -> Result<(), String> {
        let form = if token.accessor == Token::ANONYMOUS { TokenForm::Update } else { TokenForm::Create };
        self.apply_acl(AclOp::TokenSet { token: Box::new(token), form })
    }

    /// Keeps the cluster's management tokens if the snapshot brings none, so that the operator is not locked out.
    fn keep_management(&mut self) {
        if !management_tokens(&self.state).is_empty() {
            return;
        }
        for token in management_tokens(self.target.present) {
            let name = token.accessor.to_string();
            let policies = vec![Link::to(Policy::MANAGEMENT)];
            match self.add_token(Token { policies, roles: Vec::new(), ..token }) {
                Ok(()) => {
                    self.note(Changed, TOKEN, &name, "the cluster's management token stays: the snapshot has none")
                }
                Err(why) => self.note(Lost, "management token of this cluster", &name, &why),
            }
        }
    }
}

fn management_tokens(state: &State) -> Vec<Token> {
    let tokens = StateView::new(state).tokens().into_iter().map(|token| (*token.value).clone());
    tokens.filter(|token| token.expires.is_none() && token.policies.contains(&Link::to(Policy::MANAGEMENT))).collect()
}
