//! `weft operator raft recover`: compares the logs of the survivors of a cluster, and prepares its recovery from one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use weft_client::failure::{CommandResult, Failure};
use weft_membership::formation::Survivor;
use weft_raft::Server;

use crate::output;

/// Recover a cluster that has lost its quorum
///
/// Run this command on a stopped server, and then start that server. The cluster continues with the log of one survivor.
/// Choose the one whose log ends in the highest term, and among those at the highest index; --dry-run prints both.
/// Servers named with --peer set their files aside and follow by themselves. The others need weft agent --rejoin-as-new.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft operator raft recover --data-dir /var/lib/weft --dry-run         # show the members and the end of the log
  weft operator raft recover --data-dir /var/lib/weft                   # continue with this server alone
  weft operator raft recover --data-dir /var/lib/weft --peer n1=10.1.0.1:8300 --peer n2=10.1.0.2:8300")]
pub(crate) struct Recover {
    /// Data directory of the stopped server
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Server to keep, by node name or ID, with its new address; may be given several times. A majority of them must run
    #[arg(long, value_name = "SERVER[=HOST:PORT]")]
    peer: Vec<String>,
    /// Continue with this server alone even though its log lacks an entry, and lose the write of that entry
    #[arg(long, conflicts_with = "peer")]
    skip_missing_entry: bool,
    /// Print the end of the log and the members, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Data directory of another survivor, or a copy of it, to name the one to recover; may be given several times
    #[arg(long, value_name = "DIR", requires = "dry_run")]
    compare: Vec<PathBuf>,
}

const RULE: &str = "Run this on every survivor, and recover the one with the highest term. If the terms are equal, \
     recover the one with the highest index.";

impl Recover {
    pub(crate) fn run(&self) -> CommandResult {
        let survivor = open(&self.data_dir)?;
        let known = &survivor.log;
        let members = if self.dry_run && self.peer.is_empty() {
            known.members.clone()
        } else {
            chosen(known.id, &known.members, &self.peer)?
        };

        output::print(&format!("The last entry of this server has term {}.", known.log_end.term))?;
        output::print(&format!("The log of this server ends at index {}.", known.log_end.index))?;
        if let Some(index) = known.missing_entry {
            output::print(&format!("The log lacks the entry {index}, which is at most one write."))?;
        }
        output::print(&table(&members))?;
        if self.dry_run {
            return self.advise(&survivor);
        }

        if known.missing_entry.is_some() && !self.skip_missing_entry {
            return Err(Failure::new(
                "Error recovering: this log is incomplete. Keep this server stopped and recover one with a complete \
                 log, or lose the missing write with --skip-missing-entry",
            ));
        }

        let servers = if members.len() > 1 { "these servers" } else { "this server" };
        survivor.request_recovery(members).map_err(failure)?;
        output::finish(&format!(
            "The recovery is prepared. Start {servers}. The cluster continues with this log, unless a running server has \
             a more recent one."
        ))
    }

    /// Says which survivor to recover.
    fn advise(&self, survivor: &Survivor) -> CommandResult {
        if let Some(why) = &survivor.identity.refused {
            output::print(&format!("Note: {why}."))?;
        }
        if survivor.identity.awaits_recovery() {
            output::print("A recovery is already prepared on this server.")?;
        }
        if self.compare.is_empty() {
            return output::finish(RULE);
        }

        let mut best = (survivor.log.log_end, &self.data_dir);
        for dir in self.compare.iter().filter(|dir| **dir != self.data_dir) {
            let other = open(dir)?;
            if other.identity.cluster != survivor.identity.cluster {
                return Err(failure(format!("--compare {}: this server belongs to another cluster", dir.display())));
            }

            output::print(&format!("The log in {} ends at {}.", dir.display(), other.log.log_end))?;
            if let Some(index) = other.log.missing_entry {
                output::print(&format!("It lacks the entry {index}, which is at most one write."))?;
            }
            if !other.has_incarnation_of(survivor) {
                output::print(
                    "Warning: an earlier recovery has separated that log from this server's, so each may have \
                     acknowledged writes that the other lacks.",
                )?;
            }
            if other.log.log_end > best.0 {
                best = (other.log.log_end, dir);
            }
        }
        output::finish(&format!(
            "Recover the server of {}: none of the others has a more recent log.",
            best.1.display()
        ))
    }
}

fn open(dir: &Path) -> Result<Survivor, Failure> {
    let survivor = Survivor::open(dir).map_err(failure)?;
    if let Some(previous) = survivor.previous_files() {
        return Err(failure(format!(
            "the server of {} has begun to join its cluster anew, and has not copied the log yet. Its previous files \
             are in {}: use that folder as its data directory, for this command and for the server",
            dir.display(),
            previous.display()
        )));
    }
    Ok(survivor)
}

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("Error recovering: {error:#}"))
}

/// The servers that `peers` selects as members of the recovered cluster. The server whose data directory is recovered
/// is always one of them.
fn chosen(own_id: u64, known: &BTreeMap<u64, Server>, peers: &[String]) -> Result<BTreeMap<u64, Server>, Failure> {
    let Some(this_server) = known.get(&own_id) else {
        return Err(Failure::new("Error recovering: this server is not a member of its cluster"));
    };
    let mut members = BTreeMap::from([(own_id, Server { read_replica: false, ..this_server.clone() })]);

    for peer in peers {
        let (name, new_address) = match peer.split_once('=') {
            Some((name, address)) => (name, Some(address)),
            None => (peer.as_str(), None),
        };

        let (id, server) = find_server(known, name)?;
        let member = members.entry(id).or_insert_with(|| server.clone());
        if let Some(address) = new_address {
            check_address(address)?;
            address.clone_into(&mut member.address);
        }
    }
    Ok(members)
}

/// Finds the only server with this node name, server ID or Raft ID. Returns it with its Raft ID.
fn find_server<'a>(known: &'a BTreeMap<u64, Server>, name: &str) -> Result<(u64, &'a Server), Failure> {
    let matching: Vec<_> = known
        .iter()
        .filter(|(id, server)| server.name == name || server.server_id == name || id.to_string() == name)
        .collect();

    match matching[..] {
        [(&id, server)] => Ok((id, server)),
        _ => Err(Failure::new(format!("Error recovering: {name:?} is not one of these servers\n{}", table(known)))),
    }
}

fn check_address(address: &str) -> Result<(), Failure> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
    match port {
        Some(Ok(port)) if port > 0 => Ok(()),
        _ => Err(Failure::new(format!("Error recovering: expected HOST:PORT, found {address:?}"))),
    }
}

fn table(members: &BTreeMap<u64, Server>) -> String {
    let rows = members.values().map(|server| {
        [server.name.clone(), server.server_id.clone(), server.address.clone(), (!server.read_replica).to_string()]
    });
    output::table_with_heading(["Node", "ID", "Address", "Voter"], rows)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn known() -> BTreeMap<u64, Server> {
        let server = |name: &str| Server {
            name: name.into(),
            server_id: format!("id-{name}"),
            address: format!("{name}:8300"),
            read_replica: false,
        };
        BTreeMap::from([(11, server("n1")), (22, server("n2")), (33, server("n3"))])
    }

    fn addresses(peers: &[&str]) -> Result<Vec<String>, String> {
        let peers: Vec<_> = peers.iter().map(|peer| (*peer).to_owned()).collect();
        let chosen = chosen(22, &known(), &peers).map_err(|failure| failure.message)?;
        Ok(chosen.into_values().map(|server| server.address).collect())
    }

    #[test]
    fn this_server_is_always_kept_and_others_by_name_or_id() {
        assert_eq!(addresses(&[]).unwrap(), ["n2:8300"]);
        assert_eq!(addresses(&["n3", "id-n1=a:1", "22=b:2"]).unwrap(), ["a:1", "b:2", "n3:8300"]);
    }

    #[test]
    fn unknown_servers_and_invalid_addresses_are_refused() {
        assert!(addresses(&["n4=a:1"]).unwrap_err().contains("\"n4\" is not one of these servers\nNode  ID"));
        for wrong in ["n1=a", "n1=:1", "n1=a:0", "n1=a:b", "n1="] {
            assert!(addresses(&[wrong]).unwrap_err().contains("expected HOST:PORT"), "{wrong}");
        }
    }
}
