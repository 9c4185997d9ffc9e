//! Breaks a working mesh in each way of `suggested_fixes.table`. `weft troubleshoot web api` has to name the cause, and its fix, run by
//! a shell as printed, has to make the call work and to change nothing else. `FAULTS=text` chooses faults by their title.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use weft_testkit::{Agent, Http1, ProxyKind, Scratch, Sidecar, binary, free_port, until_ok};

const WITHIN: Duration = Duration::from_secs(40);
/// The number of meshes among which the faults are divided: most of the time passes between reports.
const MESHES: usize = 5;
const SERVICES: [&str; 3] = ["web", "api-1", "other"];

#[tokio::test]
async fn faults_have_their_cause_and_fix_with_envoy() {
    try_faults(ProxyKind::Envoy, 0).await;
}

#[tokio::test]
async fn faults_have_their_cause_and_fix_with_wefts_proxy() {
    try_faults(ProxyKind::Own, 0).await;
}

#[tokio::test]
#[ignore = "takes a minute"]
async fn the_other_half_of_the_faults() {
    try_faults(ProxyKind::Envoy, 1).await;
    try_faults(ProxyKind::Own, 1).await;
}

/// Tries every second fault, beginning with the one at `first`.
async fn try_faults(kind: ProxyKind, first: usize) {
    let mut parts = include_str!("suggested_fixes.table").split("\n== ");
    let wanted = std::env::var("FAULTS").unwrap_or_default();
    let functions = parts.next().unwrap();
    let faults = Mutex::new(
        parts
            .skip(first)
            .step_by(2)
            .map(Fault)
            .filter(|fault| wanted.split(',').any(|text| fault.title().contains(text))),
    );
    let next = || faults.lock().unwrap().next();
    let work = |_| async {
        let mut world = None::<World>;
        let mut errors = String::new();
        while let Some(fault) = next() {
            let mut own = if let Some(own) = world.take() { own } else { World::start(kind, functions).await };
            match own.try_out(&fault).await {
                Ok(()) => world = own.groups.is_empty().then_some(own),
                Err(why) => errors.extend(["\n== ", fault.title(), "\n", &why]),
            }
        }
        errors
    };
    let errors = join_all((0..MESHES).map(work)).await.concat();
    assert!(errors.is_empty(), "{errors}");
}

struct Fault(&'static str);

impl Fault {
    fn title(&self) -> &str {
        self.0.lines().next().unwrap()
    }

    fn all(&self, key: &'static str) -> impl Iterator<Item = &'static str> {
        self.0.lines().skip(1).filter_map(move |line| Some(line.strip_prefix(key)?.strip_prefix(':')?.trim()))
    }
}

struct World {
    /// The process groups of fixes that have started a proxy.
    groups: Vec<u32>,
    sidecars: Vec<Sidecar>,
    applications: [Option<JoinHandle<()>>; 2],
    /// The ports of the applications of `api` and `other`, and those at which `web` and `other` call `api`.
    ports: [u16; 4],
    prelude: String,
    agent: Agent,
    scratch: Scratch,
}

impl World {
    async fn start(kind: ProxyKind, functions: &str) -> Self {
        let scratch = Scratch::new();
        let ports = format!("ports {{ sidecar_min_port = {0} sidecar_max_port = {0} }}", free_port());
        let agent = Agent::standalone(&["--hcl", &ports, "--default-intention-policy", "deny"]).await;
        agent
            .write_config(&json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"report_interval_ms": 1000}}))
            .await;
        let names = ["API", "OTHER", "FROM_WEB", "FROM_OTHER", "WEB_PUBLIC", "API_PUBLIC", "OTHER_PUBLIC", "UNUSED"];
        let variables = names.map(|name| (name, free_port()));
        let prelude = variables.map(|(name, port)| format!("{name}={port}\n")).concat() + functions;
        let ports = std::array::from_fn(|at| variables[at].1);
        let mut world = Self {
            groups: Vec::new(),
            sidecars: Vec::new(),
            applications: [None, None],
            ports,
            prelude,
            agent,
            scratch,
        };
        world.act("reset").await.unwrap();
        world.sidecars = join_all(SERVICES.map(|id| kind.sidecar_for(&world.scratch, &world.agent, id))).await;
        world
    }

    async fn try_out(&mut self, fault: &Fault) -> Result<(), String> {
        for action in ["@api 200", "@other 200", "reset"].into_iter().chain(fault.all("given")) {
            self.act(action).await?;
        }
        let request = fault.all("call").next().unwrap_or("1 /ok");
        let ask = format!("weft troubleshoot web api {}", fault.all("flags").next().unwrap_or_default());
        self.until_green("1 /ok", "weft troubleshoot web api").await?;
        for text in fault.all("rejects") {
            self.sidecars[0].process.expect_complaint(text);
        }
        for action in fault.all("break") {
            self.act(action).await?;
        }
        self.until_calls(request, false).await?;
        let (code, printed) = self.diagnosis(request, &ask).await;
        println!("== {}\n{printed}", fault.title());
        let cause = printed.split_once('✕').unwrap_or_default().1;
        let is_named = fault.all("cause").all(|text| cause.contains(&text.replace("$API", &self.ports[0].to_string())));
        let commands: Vec<_> = cause.lines().filter(|line| line.starts_with("    ")).collect();
        let by_hand = Vec::from_iter(fault.all("by hand"));
        if code != 2 || !is_named || commands.is_empty() == by_hand.is_empty() {
            return Err(format!("another cause or fix:\n{printed}"));
        }
        let before = self.shell("kept").await.1;
        for action in commands.into_iter().chain(by_hand) {
            self.act(action).await?;
        }
        self.until_green(request, &ask).await.map_err(|why| format!("{printed}after the fix: {why}"))?;
        let after = self.shell("kept").await.1;
        let paths = fault.all("closed").next().unwrap_or("/admin").split_whitespace();
        for (port, path) in paths.map(|path| (self.ports[2], path)).chain([(self.ports[3], "/ok")]) {
            if works(port, path).await {
                return Err(format!("{printed}has opened {path} at {port}"));
            }
        }
        // The next fault begins with a report that does not have these refusals.
        self.shell(&ask).await;
        let is_kept = fault.all("by hand").any(|action| action == "reset")
            || (!before.is_empty() && before.lines().all(|line| after.contains(line)));
        if is_kept { Ok(()) } else { Err(format!("{printed}has lost a field:\n{before}\n{after}")) }
    }

    /// Makes `COUNT PATH` at once, and returns whether all have worked.
    async fn call(&self, request: &str) -> bool {
        let (count, path) = request.split_once(' ').unwrap();
        join_all((0..count.parse::<u8>().unwrap()).map(|_| works(self.ports[2], path)))
            .await
            .into_iter()
            .all(|works| works)
    }

    async fn until_calls(&self, request: &str, should_work: bool) -> Result<(), String> {
        let fits = until_ok(request, WITHIN * 2, async || {
            if self.call(request).await == should_work { Ok(()) } else { Err(String::new()) }
        });
        tokio::time::timeout(WITHIN, fits).await.map(drop).map_err(|_| format!("{request} should work: {should_work}"))
    }

    /// The first answer that does not ask for another call.
    async fn diagnosis(&self, request: &str, ask: &str) -> (i32, String) {
        let mut answer = self.shell(ask).await;
        for _ in 0..3 {
            if answer.1.contains("Whether the call works is not known") {
                self.call(request).await;
                answer = self.shell(ask).await;
            }
        }
        (answer.0, answer.1)
    }

    async fn until_green(&self, request: &str, ask: &str) -> Result<(), String> {
        self.until_calls(request, true).await?;
        let (mut code, mut printed) = self.diagnosis(request, ask).await;
        // The last report can also have the calls with which this test has waited, or has tried a closed path.
        if code != 0 && self.call(request).await {
            println!("== not yet\n{printed}");
            (code, printed) = self.diagnosis(request, ask).await;
        }
        if code == 0 { Ok(()) } else { Err(format!("the call works, but:\n{printed}")) }
    }

    async fn act(&mut self, action: &str) -> Result<(), String> {
        let Some((subject, argument)) = action.strip_prefix('@').and_then(|rest| rest.split_once(' ')) else {
            let (code, printed, group) = self.shell(action).await;
            self.groups.extend(action.ends_with('&').then_some(group));
            return if code == 0 { Ok(()) } else { Err(format!("{action}: {printed}")) };
        };
        if let Some(at) = ["api", "other"].iter().position(|name| *name == subject) {
            if let Some(former) = self.applications[at].take() {
                former.abort();
                drop(former.await);
            }
            if let Ok(status) = argument.parse() {
                let listener = TcpListener::bind(("127.0.0.1", self.ports[at])).await.unwrap();
                self.applications[at] = Some(tokio::spawn(application(listener, status)));
            }
        } else {
            self.sidecars[SERVICES.iter().position(|id| *id == argument).unwrap()].process.signal(subject);
        }
        Ok(())
    }

    /// The exit code, the output and the process group of a script.
    async fn shell(&self, script: &str) -> (i32, String, u32) {
        let mut command = Command::new("sh");
        let dir = self.scratch.path();
        let path = format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
        command.arg("-ec").arg(format!("exec 2>&1\n{}\n{script}", self.prelude)).current_dir(dir).process_group(0);
        command.env("PATH", path).env("WEFT_HTTP_ADDR", self.agent.address()).env("XDG_STATE_HOME", dir);
        let child = tokio::process::Command::from(command).stdout(std::process::Stdio::piped()).spawn().unwrap();
        let group = child.id().unwrap();
        let output = child.wait_with_output().await.unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap(), group)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.applications.iter().flatten().for_each(JoinHandle::abort);
        for group in &self.groups {
            drop(Command::new("sh").args(["-c", &format!("kill -9 -{group}")]).status());
        }
    }
}

async fn works(port: u16, path: &str) -> bool {
    let headers = if path.ends_with("jwt") { [("authorization", "Bearer x")] } else { [("x-test", "1")] };
    Http1::to(port).send("GET", path, &headers).await.is_ok_and(|reply| reply.status == 200)
}

/// An application that speaks only HTTP/1.1. With the status 0, it closes connections instead of an answer.
async fn application(listener: TcpListener, status: u16) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(answer(BufReader::new(stream), status));
    }
}

async fn answer(mut stream: BufReader<TcpStream>, status: u16) -> std::io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
    if head.contains("/slow") {
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    if status == 0 || head.is_empty() {
        return Ok(());
    }
    let status = if head.starts_with("PRI") {
        505
    } else if head.contains("/gone") {
        404
    } else {
        status
    };
    stream.write_all(format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").as_bytes()).await
}
