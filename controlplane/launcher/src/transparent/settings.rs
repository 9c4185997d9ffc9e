//! The file in which root says which processes of a transparent machine are which service.

use std::collections::BTreeMap;
use std::path::PathBuf;

use nix::unistd::{Uid, User};
use serde::{Deserialize, Serialize};
use weft_model::{ServiceName, decode, hcl};

use super::text::is_network;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The owners by the full name of their service.
    pub service: BTreeMap<String, Owner>,
    /// Whether other machines reach the ports that belong to no service.
    pub other_ports: Access,
    /// The ports that other machines always reach without a proxy.
    pub open_ports: Vec<u16>,
    /// Whether the processes of a service reach the ports of another one at a loopback address, without intentions.
    pub loopback: Access,
    /// The networks to which no connection is redirected.
    pub excluded_networks: Vec<String>,
    pub proxy: ProxyProgram,
    pub proxy_user: String,
    /// The only user besides root who may answer at the agent's ports.
    pub agent_user: String,
}

/// The processes that have the identity of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Owner {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// A slice of systemd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slice: Option<String>,
    /// The file of a network namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub netns: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    Open,
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProxyProgram {
    Weft,
    Envoy,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            service: BTreeMap::new(),
            other_ports: Access::Open,
            open_ports: vec![22],
            loopback: Access::Open,
            excluded_networks: Vec::new(),
            proxy: ProxyProgram::Weft,
            proxy_user: "weft-proxy".to_owned(),
            agent_user: "weft".to_owned(),
        }
    }
}

impl Settings {
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = decode::text(bytes).map_err(|error| error.to_string())?;
        let mut document = hcl::parse(&text).map_err(|error| error.to_string())?.value;
        let settings: Self = decode::from_file(&mut document).map_err(|error| error.to_string())?;
        settings.check().map(|()| settings)
    }

    pub fn owner(&self, service: &ServiceName) -> Option<&Owner> {
        self.service.get(service.as_str()).or_else(|| self.service.get(&format!("default/{service}")))
    }

    /// What is allowed, but probably not meant.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let is_shared = |user: &&String| ["root", "0", &self.agent_user].contains(&user.as_str());
        let shared = self.service.iter().filter_map(move |(name, owner)| {
            let user = owner.users.iter().find(is_shared)?;
            Some(format!("all processes of {user} have the identity of {name}: a slice would be narrower"))
        });
        let closes_ssh = self.other_ports == Access::Closed && !self.open_ports.contains(&22);
        shared
            .chain(closes_ssh.then(|| "the port 22 is closed: add it to open_ports if you log in with SSH".to_owned()))
    }

    fn check(&self) -> Result<(), String> {
        if let Some(wrong) = self.excluded_networks.iter().find(|network| !is_network(network)) {
            return Err(format!("excluded_networks: expected a network such as 10.0.0.0/8, found {wrong:?}"));
        }
        let mut owners = BTreeMap::new();
        for (name, Owner { users, slice, netns }) in &self.service {
            let refuse = |why: String| Err(format!("service {name:?}: {why}"));
            if let Some(slice) = slice.as_ref().filter(|slice| cgroup(slice).is_none()) {
                return refuse(format!("slice: expected a name such as shop.slice, found {slice:?}"));
            }
            if netns.as_ref().is_some_and(|path| !path.is_absolute() || !users.is_empty() || slice.is_some()) {
                return refuse("netns: expected an absolute path, and neither users nor a slice beside it".to_owned());
            }
            let all = users.iter().map(|user| format!("the user {user}"));
            let all = all.chain(slice.clone()).chain(netns.iter().map(|path| path.display().to_string()));
            for owner in all {
                if let Some(other) = owners.insert(owner.clone(), name).filter(|other| *other != name) {
                    return refuse(format!(
                        "{owner} is already the service {other:?}: give each its own user or slice"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The numbers of the users. It fails for an unknown user, and for one who would be two services.
    pub fn users(&self) -> Result<Users, String> {
        let (proxy, proxy_group) = user(&self.proxy_user).map_err(|why| format!("proxy_user: {why}"))?;
        let mut ids = BTreeMap::new();
        let mut known = BTreeMap::from([(proxy, "the proxies")]);
        for (service, owner) in &self.service {
            for name in &owner.users {
                let (id, _) = user(name).map_err(|why| format!("service {service:?}: users: {why}"))?;
                if let Some(other) = known.insert(id, service).filter(|other| other != service) {
                    return Err(format!("service {service:?}: users: {name} is also the user of {other}"));
                }
                ids.insert(name.clone(), id);
            }
        }
        let (agent, _) = user(&self.agent_user).map_err(|why| format!("agent_user: {why}"))?;
        Ok(Users { proxy, proxy_group, agent, ids })
    }
}

/// The users of [`Settings`] as numbers. They are saved, because a name service may be missing at boot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Users {
    pub proxy: u32,
    pub proxy_group: u32,
    pub agent: u32,
    pub ids: BTreeMap<String, u32>,
}

/// The numbers of a user and of its group. A number needs no account.
fn user(name: &str) -> Result<(u32, u32), String> {
    let number = name.parse::<u32>().ok().filter(|number| *number != u32::MAX);
    let found = number.map_or_else(|| User::from_name(name), |number| User::from_uid(Uid::from_raw(number)));
    let found = found.ok().flatten().map(|user| (user.uid.as_raw(), user.gid.as_raw()));
    found.or(number.map(|number| (number, number))).ok_or_else(|| format!("there is no user {name:?}"))
}

/// The name of a user, or else its number.
pub fn user_name(id: u32) -> String {
    User::from_uid(Uid::from_raw(id)).ok().flatten().map_or_else(|| id.to_string(), |user| user.name)
}

/// The path of a slice below the root of the cgroups: each dash of its name begins another level.
pub(super) fn cgroup(slice: &str) -> Option<String> {
    let name = slice.strip_suffix(".slice")?;
    let is_part =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "_.:\\".contains(c));
    let ends = name.match_indices('-').map(|(end, _)| end).chain([name.len()]);
    name.split('-').all(is_part).then(|| Vec::from_iter(ends.map(|end| format!("{}.slice", &name[..end]))).join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_names_the_owners() {
        let text = "\u{feff}other_ports = \"closed\"\r\nservice \"db\" { users = [\"root\"] }\nservice \"a/shop\" { slice = \"a-b.slice\" }";
        let settings = Settings::parse(text.as_bytes()).unwrap();
        assert_eq!((settings.other_ports, &settings.open_ports[..]), (Access::Closed, &[22][..]));
        assert_eq!(settings.owner(&"db".into()).unwrap().users, ["root"]);
        assert_eq!(
            cgroup(settings.owner(&"a/shop".into()).unwrap().slice.as_ref().unwrap()).unwrap(),
            "a.slice/a-b.slice"
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (text, reason) in [
            ("other_ports = \"shut\"", "other_ports"),
            ("service \"a\" { user = \"x\" }", "user"),
            ("service \"a\" { slice = \"a\\\"/../b.slice\" }", "slice: expected"),
            ("service \"a\" { netns = \"a\" }", "netns: expected"),
            ("excluded_networks = [\"10.0.0.0/8 }\"]", "excluded_networks"),
            ("service \"a\" { users = [\"x\"] }\nservice \"b\" { users = [\"x\"] }", "already the service \"a\""),
            (
                "proxy_user = \"7\"\nservice \"a\" { users = [\"root\"] }\nservice \"b\" { users = [\"0\"] }",
                "also the user of a",
            ),
            ("proxy_user = \"7\"\nservice \"a\" { users = [\"7\"] }", "also the user of the proxies"),
            ("proxy_user = \"7\"\nservice \"a\" { users = [\"no such\"] }", "there is no user"),
        ] {
            let error = Settings::parse(text.as_bytes()).and_then(|settings| settings.users()).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
