//! `weft transparent`: moves all services of a machine into the mesh, without a change of their programs.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::{Client, HttpFlags};
use weft_launcher::nftables::run;
use weft_launcher::supervisor::{self, Sidecars};
use weft_launcher::transparent::registered::{Registered, Sidecar};
use weft_launcher::transparent::settings::{Owner, ProxyProgram, Settings, user_name};
use weft_launcher::transparent::{self, Machine, Options, State, sockets};

use crate::output;

const UNIT: &str = "weft-transparent.service";
const SETTINGS: &str = "/etc/weft-transparent.hcl";
const STATE_DIR: &str = "/var/lib/weft-transparent";
/// The unit that runs the sidecars of a machine that is not transparent, and the file that says that it was enabled.
const FORMER_UNIT: &str = "weft-proxies.service";
const HAD_FORMER_UNIT: &str = "/var/lib/weft-transparent/had-weft-proxies";
const AGENT_FILE: &str = "/etc/weft.d/transparent.hcl";

/// How long the agent and the proxies may take for a change.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long the proxies of other machines take to learn of a change, and this machine to remove its rules.
const SETTLING: Duration = Duration::from_secs(2);

/// Move the services of this machine into the mesh, without a change of their programs
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Transparent {
    Enable(Enable),
    /// Remove the rules, the proxies and the settings of `weft transparent enable`
    #[command(after_help = "Examples:\n  weft transparent disable")]
    Disable,
    Status(Status),
    Run(Run),
}

/// Redirect the connections of this machine's services to their sidecars, from now on and after each boot
///
/// The command needs root and the Debian package. It writes /etc/weft-transparent.hcl and /etc/weft.d/transparent.hcl,
/// reloads the agent, and starts weft-transparent.service. Run it again to add services.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft transparent enable
  weft transparent enable --owner mail=mail.slice --owner worker=www-data
  weft transparent enable --owner cache=/run/netns/cache")]
pub(crate) struct Enable {
    /// Processes that have the identity of a service: users separated by commas, a slice of systemd, or the file of a
    /// network namespace; may be given several times [default: the user that listens on the service's port]
    #[arg(long, value_name = "SERVICE=OWNER", value_parser = owner)]
    owner: Vec<(String, Owner)>,
    /// Run Envoy instead of the built-in proxy
    #[arg(long)]
    envoy: bool,
}

/// Show the owner and the state of each service of this machine
///
/// The exit code is 2 if the rules are missing, the unit has a fault, or a service is not in the mesh.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft transparent status")]
pub(crate) struct Status {
    /// Directory of the saved state
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
}

/// Keep the rules, the names and the proxies of this machine synced with its agent
///
/// weft-transparent.service runs this command as root. It finds the agent by the variables of the other commands, such as
/// WEFT_HTTP_ADDR. The rules stay when it ends. SIGUSR2 upgrades it to the installed binary.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft transparent run
  weft transparent run --config machine.hcl -- --concurrency 1")]
pub(crate) struct Run {
    /// File with the owners of the services
    #[arg(long, value_name = "FILE", default_value = SETTINGS)]
    config: PathBuf,
    /// Directory of the saved state
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
    /// Directory for the state of the proxies, which belongs to their user
    #[arg(long, value_name = "DIR", default_value = "/var/lib/weft-proxy")]
    proxy_state_dir: PathBuf,
    /// Further flags of each proxy
    #[arg(last = true, value_name = "FLAGS")]
    proxy_flags: Vec<OsString>,
}

impl Transparent {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Enable(enable) => enable.run(env).await,
            Self::Disable => disable().await,
            Self::Status(status) => print_status(&status.state_dir),
            Self::Run(Run { config, state_dir, proxy_state_dir, proxy_flags }) => {
                let log =
                    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
                // This fails only if another subscriber is already installed, which then gets the log.
                let _ = log.try_init();
                let options = Options {
                    settings: config.clone(),
                    state_dir: state_dir.clone(),
                    proxy_state_dir: proxy_state_dir.clone(),
                    proxy_flags: proxy_flags.clone(),
                };
                let machine = Machine::start(options, HttpFlags::default().client(env)?)?;
                supervisor::run(Sidecars::Machine(Box::new(machine)), env).await
            }
        }
    }
}

impl Enable {
    async fn run(&self, env: &Env) -> CommandResult {
        require_root()?;
        systemctl(&["cat", UNIT])
            .context("this needs weft's Debian package; without it, use `weft transparent run`")?;
        // The agent reads the definitions of new services.
        systemctl(&["reload", "weft.service"])?;
        sleep(SETTLING / 2).await;
        let client = HttpFlags::default().client(env)?.with_service_tokens().await?;
        let sidecars = Registered::read(&client, &Registered::default()).await?.sidecars;
        if sidecars.is_empty() {
            return Err(Failure::new(
                "the agent has no sidecar: register each service with connect { sidecar_service {} }",
            ));
        }
        let former = match std::fs::read(SETTINGS) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            read => read.context(SETTINGS)?,
        };
        let former = weft_model::decode::text(&former).context(SETTINGS)?;
        let text = self.with_owners(&former, &sidecars, &sockets::listening("self")).map_err(Failure::new)?;
        let settings = Settings::parse(text.as_bytes()).map_err(Failure::new)?;
        settings.users().map_err(Failure::new)?;
        write(SETTINGS, &text)?;
        write(AGENT_FILE, "# `weft transparent disable` removes this file.\ntransparent_sidecars = true\n")?;
        systemctl(&["reload", "weft.service"])?;
        wait_for_agent(&client).await?;
        transparent::mark_disabled(Path::new(STATE_DIR), false).context(STATE_DIR)?;
        if systemctl(&["is-enabled", "--quiet", FORMER_UNIT]).is_ok() {
            std::fs::create_dir_all(STATE_DIR).and_then(|()| std::fs::write(HAD_FORMER_UNIT, "")).context(STATE_DIR)?;
            systemctl(&["disable", "--quiet", FORMER_UNIT])?;
        }
        replace_unit(FORMER_UNIT, UNIT, settings.proxy).await?;
        let until = Instant::now() + PATIENCE;
        let is_done = |state: State| {
            settings == state.settings && sidecars.iter().all(|sidecar| state.redirected.contains(&sidecar.id))
        };
        while Instant::now() < until && !State::read(Path::new(STATE_DIR))?.is_some_and(is_done) {
            sleep(Duration::from_millis(100)).await;
        }
        print_status(Path::new(STATE_DIR))
    }

    /// The settings with an owner for each sidecar that lacks one. `listening` has the user of each port.
    fn with_owners(&self, former: &str, sidecars: &[Sidecar], listening: &[(u16, u32)]) -> Result<String, String> {
        let known = Settings::parse(former.as_bytes()).map_err(|why| format!("{SETTINGS}: {why}"))?;
        let mut added = Settings::default();
        for (name, owner) in &self.owner {
            let name = name.strip_prefix("default/").unwrap_or(name);
            if !sidecars.iter().any(|sidecar| sidecar.service.as_str() == name) {
                return Err(format!("--owner: the agent has no sidecar of the service {name:?}"));
            }
            match known.owner(&name.into()) {
                Some(other) if other != owner => {
                    return Err(format!("--owner: {name} has another owner: edit {SETTINGS}"));
                }
                Some(_) => {}
                None => drop(added.service.insert(name.to_owned(), owner.clone())),
            }
        }
        for Sidecar { service, ports, .. } in sidecars {
            if known.owner(service).or(added.owner(service)).is_none() {
                let user = match listening.iter().find(|(port, _)| ports.contains_key(port)) {
                    Some((_, user @ 1..)) => Ok(user_name(*user)),
                    Some((port, _)) => Err(format!(
                        "root has opened its port {port}, and all of root's processes would be this service"
                    )),
                    None => Err("nothing listens on its ports".to_owned()),
                };
                let user = user.map_err(|why| {
                    format!("cannot find the owner of {service}: {why}. Give --owner {service}=OWNER")
                })?;
                added.service.insert(service.to_string(), Owner { users: vec![user], ..Owner::default() });
            }
        }
        let mut text = if former.is_empty() {
            "# The processes that have the identity of each service.\n".to_owned()
        } else {
            format!("{}\n", former.trim_end())
        };
        if self.envoy && known.proxy != ProxyProgram::Envoy {
            text += "proxy = \"envoy\"\n";
        }
        for (name, owner) in &added.service {
            let fields = weft_codec::json::to_value(owner).map_err(|error| error.to_string())?;
            let fields = fields.as_object().into_iter().flatten().map(|(key, value)| format!("{key} = {value}"));
            text +=
                &format!("service {} {{ {} }}\n", serde_json::Value::from(name.as_str()), output::joined(fields, " "));
        }
        Ok(text)
    }
}

/// Enables and starts a unit in place of another one. weft's own proxies take over the ports of the running ones first.
async fn replace_unit(former: &str, next: &str, proxy: ProxyProgram) -> Result<(), Failure> {
    if proxy == ProxyProgram::Weft && systemctl(&["is-active", "--quiet", former]).is_ok() {
        systemctl(&["start", "--job-mode=ignore-dependencies", next])?;
        sleep(SETTLING).await;
        systemctl(&["stop", former])?;
    }
    systemctl(&["enable", "--quiet", "--now", next])
}

async fn wait_for_agent(client: &Client) -> Result<(), Failure> {
    let until = Instant::now() + PATIENCE;
    while Instant::now() < until {
        if Registered::read(client, &Registered::default())
            .await?
            .sidecars
            .iter()
            .any(|sidecar| sidecar.outbound_port.is_some())
        {
            return Ok(());
        }
        sleep(Duration::from_millis(100)).await;
    }
    Err(Failure::new(format!("the agent has not applied {AGENT_FILE}: `journalctl -u weft` says why")))
}

/// The redirections end first, then the callers stop calling the sidecars, and the proxies end last.
async fn disable() -> CommandResult {
    require_root()?;
    let state_dir = Path::new(STATE_DIR);
    weft_base::secret_file::remove(Path::new(AGENT_FILE)).context(AGENT_FILE)?;
    transparent::mark_disabled(state_dir, true).context(STATE_DIR)?;
    sleep(SETTLING).await;
    // An agent that does not run reads its files when it starts.
    let _ = systemctl(&["reload", "weft.service"]);
    sleep(SETTLING).await;
    if Path::new(HAD_FORMER_UNIT).exists() {
        let proxy = State::read(state_dir).ok().flatten().unwrap_or_default().settings.proxy;
        replace_unit(UNIT, FORMER_UNIT, proxy).await?;
        weft_base::secret_file::remove(Path::new(HAD_FORMER_UNIT)).context(HAD_FORMER_UNIT)?;
    }
    systemctl(&["disable", "--quiet", "--now", UNIT])?;
    transparent::remove(state_dir)?;
    transparent::mark_disabled(state_dir, false).context(STATE_DIR)?;
    weft_base::secret_file::remove(Path::new(SETTINGS)).context(SETTINGS)?;
    output::finish("The machine has no rules any more. Anybody can reach its services without mutual TLS.\n")
}

fn print_status(state_dir: &Path) -> CommandResult {
    require_root()?;
    let state = State::read(state_dir)?
        .ok_or_else(|| Failure::new("the machine is not transparent: run `weft transparent enable`"))?;
    let has_rules = transparent::has_rules();
    let is_running = transparent::is_running(state_dir);
    let open = sockets::listening("self");
    let mut is_well = state.faults.is_empty();
    let rows = Vec::from_iter(state.registered.sidecars.iter().map(|sidecar| {
        let Owner { users, slice, netns } = state.settings.owner(&sidecar.service).cloned().unwrap_or_default();
        let owners = users.into_iter().chain(slice).chain(netns.iter().map(|path| path.display().to_string()));
        let listens = netns.is_some() || sidecar.listeners().all(|port| open.contains(&(port, state.users.proxy)));
        let fault = match state.fault(sidecar) {
            _ if !has_rules => Some("the rules are missing".to_owned()),
            _ if !is_running => Some(format!("{UNIT} does not run")),
            Some(fault) => Some(fault),
            None if let Some(port) = state.open_port(sidecar) => {
                Some(format!("open to everybody: its port {port} is one of open_ports"))
            }
            None if !state.redirected.contains(&sidecar.id) => Some("its proxy does not listen yet".to_owned()),
            None if !listens => Some("closed: its proxy does not listen".to_owned()),
            None if !state.faults.is_empty() => Some("not known: see below".to_owned()),
            None => None,
        };
        is_well &= fault.is_none();
        let older = sockets::bypassing(&Vec::from_iter(sidecar.ports.keys().copied()), state.users.proxy);
        let well = if older.is_empty() || netns.is_some() {
            "in the mesh".to_owned()
        } else {
            format!("in the mesh, except for older connections from {}", output::joined(older, ", "))
        };
        let ports = output::joined(sidecar.ports.keys(), ",");
        [sidecar.service.to_string(), output::joined(owners, ","), ports, fault.unwrap_or(well)]
    }));
    output::print(&output::table_with_heading(["Service", "Owner", "Ports", "State"], rows.into_iter()))?;
    let notes = state.faults.iter().cloned().chain(state.settings.warnings());
    output::print(&String::from_iter(notes.map(|note| output::printable(&note) + "\n")))?;
    if is_well { Ok(DONE) } else { Err(Failure::new(format!("`journalctl -u {UNIT}` has the reasons")).with_code(2)) }
}

fn require_root() -> Result<(), Failure> {
    rustix::process::geteuid().is_root().then_some(()).ok_or_else(|| Failure::new("this command needs root"))
}

fn systemctl(arguments: &[&str]) -> Result<(), Failure> {
    run(Command::new("systemctl").args(arguments), "").map(drop)
}

/// Replaces a file that the agent's user may read, whatever the mask of this process is.
fn write(path: &str, text: &str) -> Result<(), Failure> {
    use std::os::unix::fs::PermissionsExt as _;
    let temporary = format!("{path}.tmp");
    let readable = |()| std::fs::set_permissions(&temporary, std::fs::Permissions::from_mode(0o644));
    std::fs::write(&temporary, text).and_then(readable).and_then(|()| std::fs::rename(&temporary, path)).context(path)
}

fn owner(text: &str) -> Result<(String, Owner), &'static str> {
    let (service, owner) = text
        .split_once('=')
        .filter(|(service, owner)| !service.is_empty() && !owner.is_empty())
        .ok_or("expected a service and its owner, such as db=postgres")?;
    let owner = match owner {
        path if path.starts_with('/') => Owner { netns: Some(path.into()), ..Owner::default() },
        slice if slice.ends_with(".slice") => Owner { slice: Some(slice.to_owned()), ..Owner::default() },
        users => Owner { users: users.split(',').map(str::to_owned).collect(), ..Owner::default() },
    };
    Ok((service.to_owned(), owner))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_come_from_the_file_the_flags_and_the_sockets() {
        let sidecar =
            |name: &str, port| Sidecar { service: name.into(), ports: [(port, 1)].into(), ..Sidecar::default() };
        let sidecars = [sidecar("db", 5432), sidecar("mail", 25), sidecar("web", 80)];
        let former = "# mine\nservice \"web\" { users = [\"a\"] }";
        let with = |flags: &[&str], listening: &[(u16, u32)]| {
            Enable { owner: flags.iter().map(|it| owner(it).unwrap()).collect(), envoy: false }
                .with_owners(former, &sidecars, listening)
        };
        let added = "service \"db\" { users = [\"54321\"] }\nservice \"mail\" { slice = \"mail.slice\" }";
        assert_eq!(with(&["mail=mail.slice"], &[(5432, 54321)]).unwrap(), format!("{former}\n{added}\n"));
        assert!(with(&[], &[(5432, 7), (25, 0)]).unwrap_err().contains("all of root's processes"));
        assert!(with(&["mail=m"], &[]).unwrap_err().contains("Give --owner db=OWNER"));
        assert!(with(&["web=b"], &[]).unwrap_err().contains("has another owner"));
        assert!(with(&["shop=b"], &[]).unwrap_err().contains("no sidecar of the service"));
    }
}
