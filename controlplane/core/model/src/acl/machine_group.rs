//! Groups of machines that nobody sets up, such as an autoscaling group. They join with one reusable token.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{MACHINE_NAME_MAX, MachineRequest, MachineServices, SecretHash, is_identity_name};
use crate::{Datacenter, Timestamp};

/// The most group tokens of a datacenter.
pub const GROUP_TOKENS_MAX: usize = 1024;

/// A reusable join token. A group can have several, so that one can be replaced without a gap.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupToken {
    pub group: String,
    pub admission: Admission,
    pub services: MachineServices,
    #[serde(default)]
    pub created: Timestamp,
    pub expires: Option<Timestamp>,
    /// The token admits no machine while the group has this many.
    pub machines_max: usize,
    /// How long an ephemeral machine may stay away; `None` if the machines are permanent.
    pub remove_after: Option<Duration>,
    /// The hashes of the CAs of the last machines that an operator has removed. Their agents would join again.
    pub removed: VecDeque<SecretHash>,
    /// The token comes from the snapshot of a lost cluster, which may have revoked it later. It admits no machine until an
    /// operator resumes it.
    #[serde(default)]
    pub is_suspended: bool,
}

/// What a machine has to present.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Admission {
    Secret(SecretHash),
    Jwt(JwtAdmission),
}

/// The JWTs that a group token accepts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JwtAdmission {
    pub auth_method: String,
    /// A selector like that of a binding rule.
    pub selector: String,
    /// The variable that identifies the platform's instance, such as `value.instance`. Without it, the whole JWT does.
    pub instance: Option<String>,
}

/// What the text of a group's token tells the agent. The servers decide by the stored [`GroupToken`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTicket {
    pub id: Uuid,
    pub needs_jwt: bool,
    pub is_ephemeral: bool,
}

/// A machine's place in its group. It outlasts the token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupMember {
    pub group: String,
    pub token: Uuid,
    pub remove_after: Option<Duration>,
    /// The hash of what identifies the instance in its JWT.
    pub instance: Option<SecretHash>,
}

/// The join of a machine whose secret or JWT the proposer has verified.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupJoin {
    pub token: Uuid,
    pub request: MachineRequest,
    pub instance: Option<SecretHash>,
    pub datacenter: Datacenter,
    /// The accessor ID for the agent's token.
    pub accessor: Uuid,
    /// An accessor ID for each of the request's service tokens, in their order.
    pub service_accessors: Vec<Uuid>,
}

impl GroupToken {
    #[must_use]
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    #[must_use]
    pub const fn jwt(&self) -> Option<&JwtAdmission> {
        match &self.admission {
            Admission::Jwt(jwt) => Some(jwt),
            Admission::Secret(_) => None,
        }
    }
}

/// Whether a machine of the group may have this node name.
#[must_use]
pub fn is_name_in_group(node: &str, group: &str) -> bool {
    let has_prefix = node.strip_prefix(group).is_some_and(|rest| rest.starts_with('-'));
    has_prefix && is_identity_name(node) && node.len() <= MACHINE_NAME_MAX
}
