//! Commands and checks that the tests of access share.

use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::acl::{
    AclOp, AuthMethod, BindType, BindingRule, Identities, MachineGrant, MachineOp, MachineRequest, Policy, Role,
    SecretHash, ServiceIdentity, Token, TokenForm,
};
use weft_model::catalog::{Indexed, ServiceKind};
use weft_model::config_entry::ConfigEntry;
use weft_model::intention::DefaultPolicy;
use weft_model::peering::{PeerCluster, PeeringOp};
use weft_model::replication::{Change, Feed, Row};
use weft_model::revocation::{Closes, Deletion, RevocationOp};
use weft_model::{Command, Timestamp, Topic};
use weft_state::State;

use crate::datacenters::replicate;
use crate::revoked::{EXPIRY, id};
use crate::support::sessions::World;

impl World {
    /// A cluster without a CA.
    pub(crate) fn at_level(level: u32) -> Self {
        let mut world = Self { state: State::default() };
        world.accepts(Command::Level(level));
        world
    }

    #[track_caller]
    pub(crate) fn accepts(&mut self, command: impl Into<Command>) {
        self.run(command.into()).unwrap();
    }

    #[track_caller]
    pub(crate) fn accepts_at(&mut self, at: Timestamp, command: impl Into<Command>) {
        let applied = self.state.after(command.into(), at);
        applied.reply.unwrap();
        self.state = applied.state;
    }

    #[track_caller]
    pub(crate) fn refuses(&mut self, command: impl Into<Command>, reason: &str) {
        let error = self.run(command.into()).expect_err(reason).to_string();
        assert!(error.contains(reason), "expected {reason:?}, found {error:?}");
    }

    /// Applies a command that must succeed, and tells whether it wakes the readers of a topic.
    #[track_caller]
    pub(crate) fn wakes(&mut self, command: impl Into<Command>, topic: Topic) -> bool {
        let applied = self.apply(command.into());
        applied.reply.unwrap();
        applied.changed.0.contains(&topic)
    }

    /// Applies rows of the primary datacenter.
    pub(crate) fn copies(&mut self, rows: impl IntoIterator<Item = Row>) {
        let changes = rows.into_iter().map(Change::Set).collect();
        self.accepts(replicate(self, Feed::Primary("dc1".into()), changes));
    }

    /// Establishes the peering `west`.
    pub(crate) fn peer_with_west(&mut self) {
        self.accepts(invite_west(1));
        self.accepts(accept_west(1));
    }

    /// Joins a machine whose secrets, root and accessor ID all have this number.
    pub(crate) fn join_machine(&mut self, node: &str, number: u8, services: &[(&str, ServiceKind)]) {
        let services = services.iter().map(|(name, kind)| ((*name).to_owned(), *kind)).collect();
        let grant = MachineGrant { secret: secret(number), services, expires: EXPIRY };
        self.accepts(MachineOp::Invite { node: node.into(), grant });

        let request = request(node, number);
        self.accepts_at(
            JOINED,
            MachineOp::Join { secret: secret(number), request, accessor: id(number.into()), datacenter: "dc1".into() },
        );
    }
}

/// When machines join.
pub(crate) const JOINED: Timestamp = Timestamp(500);

pub(crate) fn request(node: &str, number: u8) -> MachineRequest {
    MachineRequest { node: node.into(), root: number.to_string(), agent_token: secret(number), ..Default::default() }
}

pub(crate) fn acl(op: AclOp) -> Command {
    Command::Acl(Box::new(op))
}

pub(crate) fn secret(number: u8) -> SecretHash {
    SecretHash([number; 32])
}

pub(crate) fn token(number: u8) -> Token {
    Token { accessor: id(number.into()), secret: secret(number), ..Token::default() }
}

pub(crate) fn create(token: Token) -> Command {
    acl(AclOp::TokenSet { token: Box::new(token), form: TokenForm::Create })
}

pub(crate) fn revoke(number: u128, closes: Closes) -> Command {
    RevocationOp::Delete { deletion: Deletion::Token(id(number)), closes, elsewhere: None }.into()
}

pub(crate) fn policy(number: u128, name: &str) -> Policy {
    Policy { id: id(number), name: name.into(), ..Policy::default() }
}

pub(crate) fn set_policy(policy: Policy, create: bool) -> Command {
    acl(AclOp::PolicySet { policy: Box::new(policy), create })
}

pub(crate) fn role(number: u128, name: &str) -> Role {
    Role { id: id(number), name: name.into(), ..Role::default() }
}

pub(crate) fn set_role(role: Role, create: bool) -> Command {
    acl(AclOp::RoleSet { role: Box::new(role), create })
}

pub(crate) fn method(name: &str) -> AuthMethod {
    AuthMethod { name: name.into(), kind: "jwt".into(), ..AuthMethod::default() }
}

pub(crate) fn set_method(method: AuthMethod) -> Command {
    acl(AclOp::MethodSet(Box::new(method)))
}

pub(crate) fn rule(number: u128, method: &str, service: &str) -> BindingRule {
    BindingRule {
        id: id(number),
        auth_method: method.into(),
        bind_type: BindType::Service,
        bind_name: service.into(),
        ..BindingRule::default()
    }
}

pub(crate) fn set_rule(rule: BindingRule, create: bool) -> Command {
    acl(AclOp::RuleSet { rule: Box::new(rule), create })
}

pub(crate) fn identities(services: &[&str]) -> Identities {
    let services = services.iter().map(|name| ServiceIdentity { service: (*name).into(), datacenters: Vec::new() });
    Identities { services: services.collect(), ..Identities::default() }
}

/// A row with the indexes of another cluster's log.
pub(crate) fn indexed<T>(value: T) -> Indexed<T> {
    Indexed { value: Arc::new(value), create_index: 70, modify_index: 80 }
}

pub(crate) fn entry(document: Value) -> Command {
    Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(document).unwrap()), cas: None }
}

pub(crate) fn intentions(destination: &str, sources: &[(&str, &str)]) -> Command {
    let sources = Vec::from_iter(sources.iter().map(|(name, action)| json!({ "Name": name, "Action": action })));
    entry(json!({ "Kind": "service-intentions", "Name": destination, "Sources": sources }))
}

pub(crate) fn grant(name: &str, from: &str, to: &str, end_day: u8) -> Value {
    json!({ "Kind": "grant", "Name": name, "From": from, "To": to, "Until": format!("1970-01-{end_day:02}T00:00:00Z") })
}

/// Lets `web` call `db` with a JWT.
pub(crate) fn require_jwt(world: &mut World) {
    let keys = json!({ "Remote": { "URI": "http://127.0.0.1" } });
    world.accepts(entry(json!({ "Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": keys })));
    world.accepts(entry(json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http" })));
    world.accepts(entry(json!({
        "Kind": "service-intentions", "Name": "db", "Sources": [{ "Name": "web", "Action": "allow" }],
        "JWT": { "Providers": [{ "Name": "okta" }] },
    })));
}

pub(crate) fn default_policy(policy: DefaultPolicy) -> Command {
    Command::DefaultPolicySet { policy, cas: None }
}

pub(crate) fn west() -> PeerCluster {
    PeerCluster { trust_domain: "west.consul".into(), ..PeerCluster::default() }
}

pub(crate) fn invite_west(number: u8) -> PeeringOp {
    PeeringOp::Invite { id: id(0), name: "west".into(), meta: [].into(), secret: secret(number) }
}

pub(crate) fn accept_west(number: u8) -> PeeringOp {
    PeeringOp::Accept { id: id(0), secret: secret(number), stream: secret(99), cluster: Arc::new(west()) }
}
