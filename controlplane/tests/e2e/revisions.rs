//! `weft apply`, `weft history`, `weft explain` and `weft rollback` with real sidecars.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use weft_testkit::{Agent, BuiltInProxy, Http1, Mesh, Plan, Protocol, Scratch, run, until_ok};

const PATIENCE: Duration = Duration::from_secs(20);

/// Runs a command, and checks its exit code and that it prints all these texts.
pub(crate) async fn try_command(agent: &Agent, command: &str, code: i32, texts: &[&str]) -> Result<(), String> {
    let address = agent.address();
    let shown = run(&command.split(' ').chain(["--http-addr", &address]).collect::<Vec<_>>()).await;
    let printed = shown.stdout + &shown.stderr;
    let fits = shown.code == code && texts.iter().all(|text| printed.contains(text));
    if fits { Ok(()) } else { Err(format!("weft {command}: exit code {}\n{printed}", shown.code)) }
}

pub(crate) async fn expect(agent: &Agent, command: &str, code: i32, texts: &[&str]) {
    try_command(agent, command, code, texts).await.unwrap_or_else(|fault| panic!("{fault}"));
}

pub(crate) async fn newest(agent: &Agent) -> u64 {
    agent.get("/v1/weft/revisions").await["Revisions"][0]["Index"].as_u64().unwrap()
}

async fn status(mesh: &Mesh, path: &str) -> u16 {
    Http1::to(mesh.upstream).get(path).await.unwrap().status
}

#[tokio::test]
async fn a_change_is_planned_applied_explained_and_rolled_back() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        let agent = &mesh.agent;
        let file = mesh.scratch.path().join("api.json");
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
        let later = newest(agent).await;
        let explain = "explain web api --path /admin";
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
    let scratch = Scratch::new();
    let agent = &Agent::dev(&scratch).await;
    let folder = scratch.path().join("policies");
    let saved = scratch.path().join("plan.json");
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
    let commit = format!("apply {}", saved.display());
    let stale = "service-defaults/new: the entry has changed since";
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

/// Writes a file of a config entry, and the folders above it.
fn write_entry(file: &Path, entry: &Value) {
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(file, entry.to_string()).unwrap();
}

fn intention(source: &str, destination: &str, action: &str) -> Value {
    json!({ "Kind": "service-intentions", "Name": destination, "Sources": [{ "Name": source, "Action": action }] })
}

#[tokio::test]
async fn no_write_deletes_a_rule_together_with_its_invariant() {
    let scratch = Scratch::new();
    let agent = &Agent::dev(&scratch).await;
    let root = scratch.path();
    let path = |name: &str| root.join(name).display().to_string();
    let apply = |folders: &str| format!("apply --mark shop --prune -f {}", folders.replace('@', &path("")));
    let guard = json!({ "Kind": "invariant", "Name": "guard", "Never": [{ "From": "web", "To": "payments" }] });
    write_entry(&root.join("policies/cart/rule.json"), &intention("web", "cart", "allow"));
    write_entry(&root.join("shared/rule.json"), &intention("*", "payments", "deny"));
    write_entry(&root.join("shared/guard.json"), &guard);
    std::fs::create_dir(root.join("empty")).unwrap();
    for (target, link) in [("shared", "policies/payments"), ("policies", "shared/loop")] {
        std::os::unix::fs::symlink(root.join(target), root.join(link)).unwrap();
    }
    expect(agent, "operator policy set-default allow", 0, &[]).await;
    expect(agent, &apply("@policies"), 0, &["+ invariant/guard", "+ service-intentions/payments"]).await;
    let written = newest(agent).await;

    expect(agent, &apply("@policies/cart -f @empty"), 1, &[&format!("file in {}", path("empty"))]).await;
    std::fs::rename(root.join("shared"), root.join("moved")).unwrap();
    expect(agent, &apply("@policies"), 1, &["cannot follow the link", "policies/payments"]).await;
    let broken = "breaks the invariant \"guard\" and removes the assertion, which needs --override";
    expect(agent, &apply("@policies/cart"), 1, &[broken]).await;
    expect(agent, &format!("rollback {written}"), 1, &[broken]).await;
    let delete = |entry: &Value| json!({ "Config": { "Verb": "delete", "Entry": entry } });
    let reply = agent
        .send("PUT", "/v1/txn", json!([delete(&guard), delete(&intention("*", "payments", "deny"))]).to_string())
        .await;
    assert!(reply.status == 500 && reply.text().contains(broken), "{}", reply.text());
    assert!(newest(agent).await == written && !agent.check("web", "payments").await);

    for result in ["Applied.", "No changes."] {
        expect(agent, &apply("@policies/cart --override guard --wait"), 0, &[result]).await;
    }
    assert!(agent.check("web", "payments").await);
}

#[tokio::test]
async fn a_saved_plan_does_no_more_than_it_has_shown() {
    let scratch = Scratch::new();
    let agent = &Agent::dev(&scratch).await;
    let root = scratch.path();
    let [rule, saved, old] = ["rule.json", "plan.json", "old.json"].map(|name| root.join(name).display().to_string());
    expect(agent, "operator policy set-default deny", 0, &[]).await;
    agent.write_config(&intention("*", "db", "deny")).await;
    write_entry(rule.as_ref(), &intention("web", "db", "allow"));
    expect(agent, &format!("apply -f {rule} --out {saved} --note release-81"), 0, &["Access: web -> db"]).await;
    // An earlier version saves only the steps.
    let steps = serde_json::from_str::<Value>(&std::fs::read_to_string(&saved).unwrap()).unwrap()["Steps"].clone();
    write_entry(old.as_ref(), &steps);

    expect(agent, "operator policy set-default allow", 0, &[]).await;
    for file in [&saved, &old] {
        expect(agent, &format!("apply {file}"), 1, &["Nothing was written", "the access * -> db is: everything"]).await;
    }
    assert!(!agent.check("cron", "db").await);
    expect(agent, "operator policy set-default deny", 0, &[]).await;
    expect(agent, &format!("apply {old} --dry-run"), 0, &["Dry run"]).await;
    expect(agent, &format!("apply {saved}"), 0, &["Applied."]).await;
    expect(agent, "history --limit 1", 0, &["release-81"]).await;

    let ops = json!([{ "Config": { "Verb": "set", "Entry": intention("web", "cart", "allow") } }]).to_string();
    let index = newest(agent).await;
    for (query, status) in [(format!("policy-index={}", index - 1), 409), (format!("mark-index={index}"), 400)] {
        assert_eq!(agent.send("PUT", &format!("/v1/txn?{query}"), ops.clone()).await.status, status, "{query}");
    }
    assert_eq!(agent.send("PUT", &format!("/v1/txn?policy-index={index}"), ops).await.status, 200);
}

#[tokio::test]
async fn a_mark_has_the_entries_of_one_folder() {
    let scratch = Scratch::new();
    let agent = &Agent::dev(&scratch).await;
    let root = scratch.path();
    let file = |name: &str| {
        let file = root.join(format!("{name}.json"));
        write_entry(&file, &json!({ "Kind": "service-defaults", "Name": name }));
        file.display().to_string()
    };
    let apply = |name: &str, mark: &str| format!("apply -f {} --mark {mark} --prune", file(name));
    let plans = ["one", "two"].map(|name| (name, root.join(format!("{name}.plan")).display().to_string()));
    for (name, plan) in &plans {
        expect(agent, &format!("{} --out {plan}", apply(name, "shop")), 0, &[]).await;
    }
    expect(agent, &format!("apply {}", plans[0].1), 0, &["Applied."]).await;
    expect(agent, &format!("apply {}", plans[1].1), 1, &["an entry with the mark \"shop\" has changed"]).await;

    expect(agent, &apply("one", "billing"), 1, &["service-defaults/one: the entry has the mark \"shop\""]).await;
    expect(agent, &format!("{} --take-over", apply("one", "billing")), 0, &["loses the mark \"shop\""]).await;
    expect(agent, &format!("apply -f {}", file("one")), 0, &["No changes."]).await;
    expect(agent, &format!("apply -f {} --take-over", file("one")), 0, &["one loses the mark \"billing\""]).await;

    for round in 0..6 {
        let mark = format!("round{round}");
        let [one, other] = ["a", "b"].map(|side| apply(&format!("{side}{round}"), &mark));
        drop(tokio::join!(try_command(agent, &one, 0, &[]), try_command(agent, &other, 0, &[])));
        let entries = agent.get("/v1/config/service-defaults").await;
        let marked = entries.as_array().unwrap().iter().filter(|entry| entry["Meta"]["weft-apply"] == *mark);
        assert_eq!(marked.count(), 1, "{entries}");
    }
}
