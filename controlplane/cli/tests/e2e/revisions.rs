//! `weft apply`, `weft history`, `weft explain` and `weft rollback` with real sidecars.

use std::time::Duration;

use serde_json::json;

use crate::harness::{Agent, Http1, Mesh, OwnProxy, Parallelism, Plan, Protocol, Scratch, run, until_ok};

const PATIENCE: Duration = Duration::from_secs(20);

/// Runs a command, and checks its exit code and that it prints all these texts.
async fn try_command(agent: &Agent, command: &str, code: i32, texts: &[&str]) -> Result<(), String> {
    let address = agent.address();
    let shown = run(&command.split(' ').chain(["--http-addr", &address]).collect::<Vec<_>>()).await;
    let printed = shown.stdout + &shown.stderr;
    let fits = shown.code == code && texts.iter().all(|text| printed.contains(text));
    if fits { Ok(()) } else { Err(format!("weft {command}: exit code {}\n{printed}", shown.code)) }
}

async fn expect(agent: &Agent, command: &str, code: i32, texts: &[&str]) {
    try_command(agent, command, code, texts).await.unwrap_or_else(|fault| panic!("{fault}"));
}

async fn newest(agent: &Agent) -> u64 {
    agent.get("/v1/weft/revisions").await["Revisions"][0]["Index"].as_u64().unwrap()
}

async fn status(mesh: &Mesh, path: &str) -> u16 {
    Http1::to(mesh.upstream).get(path).await.unwrap().status
}

#[tokio::test]
async fn a_change_is_planned_applied_explained_and_rolled_back() {
    for own in [OwnProxy::Neither, OwnProxy::Both] {
        let mesh = Plan::of(Protocol::Http).with_own(own).start().await;
        let (agent, file) = (&mesh.agent, mesh.scratch.path().join("api.json"));
        agent.intend("web", "api", "allow").await;
        let allowed = newest(agent).await;
        let permissions = json!([{ "Action": "deny", "HTTP": { "PathPrefix": "/admin" } }]);
        let sources = json!([{ "Name": "web", "Permissions": permissions }]);
        let entry = json!({ "Kind": "service-intentions", "Name": "api", "Sources": sources });
        std::fs::write(&file, entry.to_string()).unwrap();

        let apply = format!("apply -f {}", file.display());
        let plan = ["~ service-intentions/api\n", "- Sources[web].Action: \"allow\"", "Proxies: 1 changed\n    api: 1"];
        expect(agent, &format!("{apply} --dry-run"), 0, &plan).await;
        assert_eq!((newest(agent).await, status(&mesh, "/admin").await), (allowed, 200));
        expect(agent, &format!("{apply} --note INC-4711 --wait"), 0, &["Enforced by 1 of 1"]).await;
        assert_eq!(status(&mesh, "/admin").await, 403);
        let denied = newest(agent).await;
        expect(agent, &format!("{apply} --wait"), 0, &[&format!("No changes.\nCommitted as {denied}.")]).await;

        // The rule of web keeps its revision when another source of the entry changes.
        agent.intend("cron", "api", "deny").await;
        let (later, explain) = (newest(agent).await, "explain web api --path /admin");
        let written = format!("written   in revision {denied} by 127.0.0.1 at ");
        let explained =
            [written.as_str(), "Z: INC-4711\nbefore    allowed by intention web => api\n", "on 1 of 1 proxies of api"];
        until_ok(explain, PATIENCE, async || try_command(agent, explain, 2, &explained).await).await;
        expect(agent, &format!("{explain} --as-of {allowed}"), 0, &[&format!("in revision {allowed} ")]).await;
        expect(agent, "history api", 0, &["service-intentions/api  INC-4711\n"]).await;

        let changed = format!("service-intentions/api was changed again in revision {later} by \"127.0.0.1\"");
        expect(agent, &format!("rollback {denied}"), 1, &[&changed]).await;
        expect(agent, &format!("rollback {later}"), 0, &["- Sources[cron].Action"]).await;
        assert_eq!(status(&mesh, "/admin").await, 403, "reads of the past do not reach proxies");
        expect(agent, &format!("rollback {denied} --wait"), 0, &["Enforced by 1 of 1"]).await;
        assert_eq!(status(&mesh, "/admin").await, 200);
        expect(agent, &format!("rollback {denied} --wait"), 0, &["undone already", "Enforced by 1 of 1"]).await;
        expect(agent, &format!("history diff {allowed} now"), 0, &["No changes."]).await;

        mesh.api.envoy.process.signal("STOP");
        agent.intend("web", "api", "deny").await;
        expect(agent, explain, 2, &["in force  on 0 of 1 proxies of api"]).await;
        mesh.api.envoy.process.signal("CONT");
    }
}

#[tokio::test]
async fn a_folder_is_applied_as_a_whole_or_not_at_all() {
    let scratch = Scratch::new(Parallelism::Shared).await;
    let agent = &Agent::dev(&scratch).await;
    let (folder, saved) = (scratch.path().join("policies"), scratch.path().join("plan.json"));
    std::fs::create_dir(&folder).unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();
    let defaults = |name: &str, protocol: &str| {
        write(
            &format!("{name}.hcl"),
            &format!("kind = \"service-defaults\"\nname = \"{name}\"\nprotocol = \"{protocol}\""),
        );
    };
    let apply = format!("apply -f {} --mark shop --prune", folder.display());
    expect(agent, &apply, 1, &["no .hcl, .json or .toml file in"]).await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "unmarked" })).await;

    write("a.hcl", "kind = \"service-resolver\"\nname = \"old\"\nredirect { service = \"new\" }");
    write("mesh.hcl", "kind = \"mesh\"");
    defaults("old", "http");
    expect(agent, &apply, 1, &["Nothing was written:\n  service-defaults/old: ", "inconsistent protocols"]).await;
    write("new.hcl", "kind = \"service-defaults\"\nname = \"new\"\nprotocl = \"http\"");
    expect(agent, &apply, 1, &["new.hcl", "line 3"]).await;
    defaults("new", "http");
    expect(agent, &apply, 0, &["+ service-resolver/old\n    + Redirect.Service: \"new\"", "Applied."]).await;
    let first = newest(agent).await;
    expect(agent, &apply, 0, &["No changes."]).await;

    defaults("old", "grpc");
    defaults("new", "grpc");
    expect(agent, &format!("{apply} --out {}", saved.display()), 0, &["~ Protocol: \"http\" -> \"grpc\""]).await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "new", "Protocol": "http" })).await;
    let (commit, stale) = (format!("apply {}", saved.display()), "service-defaults/new: the entry has changed since");
    expect(agent, &commit, 1, &[stale]).await;
    std::fs::remove_file(folder.join("mesh.hcl")).unwrap();
    expect(agent, &format!("{apply} --out {}", saved.display()), 0, &["- mesh/mesh\n"]).await;
    expect(agent, &format!("{commit} --note \u{1b}[2J"), 0, &["Applied."]).await;
    expect(agent, "history --limit 1", 0, &["\\u{1b}[2J\nOlder revisions: --before"]).await;

    expect(agent, "config list --kind service-defaults", 0, &["new\nold\nunmarked"]).await;
    let read = "config read --kind service-defaults --name old";
    expect(agent, read, 0, &["grpc"]).await;
    expect(agent, &format!("{read} --as-of {first}"), 0, &["\"http\""]).await;
    for (path, status, text) in [
        ("/v1/config/mesh?as-of=1", 410, "The history begins at index"),
        ("/v1/config/mesh?as-of=2000-01-01T00:00:00Z", 410, "The history begins at index"),
        ("/v1/config/mesh?as-of=2200-01-01T00:00:00Z", 200, "[]"),
        ("/v1/connect/intentions?as-of=99999", 400, "the newest index is"),
        ("/v1/connect/intentions?as-of=yesterday", 400, "as-of \"yesterday\" is invalid"),
        ("/v1/weft/revisions?kind=mess", 400, "kind \"mess\" is invalid"),
        ("/v1/weft/revisions/99999", 404, "Revision 99999 not found"),
    ] {
        let reply = agent.send("GET", path, "").await;
        assert!(reply.status == status && reply.text().contains(text), "{path}: {} {}", reply.status, reply.text());
    }
}
