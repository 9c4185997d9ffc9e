//! Folders of policy with a real agent, and without one: export, lint, proofs, plans and drift.

mod side_effects;
mod spellings;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rand::prelude::*;
use serde_json::{Value, json};
use weft_model::config_entry::{KINDS, Kind};
use weft_testkit::{Agent, binary, seeded};

const ACL: &str =
    r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;

const REVEAL: &str = "http_config { reveal_certificate_keys = true }";

/// An agent, and a working directory for commands.
struct Site {
    agent: Agent,
    home: tempfile::TempDir,
}

#[tokio::test]
async fn applying_an_export_changes_nothing() {
    let site = Site::start().await;
    let certificate = certificate();
    site.save("all/kinds.yaml", &fs::read_to_string("../tests/commands/folder/kinds.yaml").unwrap());
    site.save("all/certificate.json", &certificate);
    site.save("all/kustomization.yaml", &"resources: [kinds.yaml]");
    site.expect("apply -f all", 0, &["skipping all/kustomization.yaml"]);
    site.expect("intention create --meta ticket=7 web db", 0, &[]);
    site.expect("intention create --for 1h --note INC-1 cron db", 0, &[]);

    for format in ["hcl", "json", "yaml"] {
        let notices = ["temporary access is left out", "kubernetes: service-defaults/pod", "inline-certificate/shop"];
        site.expect(&format!("config export out --force --format {format}"), 0, &notices);
        site.expect("apply -f out --detailed-exitcode", 0, &["No changes."]);
        site.expect("apply -f out --base out --prune --detailed-exitcode", 0, &["No changes."]);
    }
    let path = |name: &str| site.home.path().join(name);
    for row in KINDS {
        assert_eq!(path("out").join(row.name).is_dir(), row.kind != Kind::Grant, "{}: add it to kinds.yaml", row.name);
    }
    assert!(!fs::read_to_string(path("out/inline-certificate/shop.yaml")).unwrap().contains("PRIVATE KEY"));
    site.expect("lint out --offline --allow-warnings", 0, &[]);
    site.expect("prove -f out --offline", 0, &["holds     vault: web never vault", "without a cluster"]);
    site.expect("config export out", 1, &["--force"]);
    site.expect("config export all --force", 1, &["which no export has written"]);
    site.expect("config delete --kind tcp-route --name db", 0, &[]);
    site.expect("config export out --force --format yaml", 0, &["Removed out/tcp-route/db.yaml"]);

    site.expect("config export copy --include private-keys", 0, &["contain secret keys"]);
    site.expect("config export copy --force", 1, &["shop.hcl would lose its private key"]);
    assert_eq!(path("copy/inline-certificate/shop.hcl").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let other = Agent::standalone(&[]).await;
    let there = format!("--http-addr {}", other.address());
    site.expect(&format!("apply -f out {there}"), 1, &["stands for the stored key"]);
    site.expect(&format!("apply -f copy {there}"), 0, &["~ DefaultPolicy: \"allow\" -> \"deny\""]);
    site.expect(&format!("apply -f out --detailed-exitcode {there}"), 0, &[]);

    let token = site.token(r#"service "api" { policy = "write" } operator = "read""#).await;
    let export = format!("config export team --kind service-defaults --kind default-policy {token}");
    site.expect(&export, 1, &["ACLs hide entries"]);
    site.expect(&format!("{export} --partial"), 0, &["Exported 2 files"]);
    site.expect(&format!("apply -f team {token}"), 0, &["No changes."]);
    site.save("team/default-policy.hcl", &json!({"Kind": "default-policy", "DefaultPolicy": "allow"}));
    site.expect(&format!("apply -f team {token}"), 1, &["operator:write"]);
    site.expect(&format!("prove -f team web never vault {token}"), 1, &["Permission denied"]);
}

/// Random folders are applied one after the other. Before each write, all checks must foretell whether it is refused.
#[tokio::test]
async fn lint_refuses_exactly_what_apply_refuses_with_and_without_a_cluster() {
    let site = Site::start().await;
    let mut random = seeded();
    let choices = choices();
    let mut seen = BTreeSet::new();
    site.expect("config export base", 0, &[]);
    for round in 0.. {
        let mut entries: Vec<_> = choices.iter().map(|versions| versions.choose(&mut random).unwrap()).collect();
        entries.shuffle(&mut random);
        entries.truncate(random.random_range(1..5));
        site.save("new/all.json", &json!(entries));
        let flags = ["--mark a", "--mark a --prune", "--mark b", "--mark b --take-over --prune"];
        let flags = flags.choose(&mut random).unwrap();
        let run = |command: &str| site.run(&format!("{command} -f new {flags}"));
        let lint = ["lint --allow-warnings", "lint --allow-warnings --base base"].map(run);
        let [plan, applied] = ["apply --base base", "apply"].map(run);
        let shown = format!("{flags} {}\n{lint:#?}\n{}\n{}", json!(entries), plan.1, applied.1);
        assert_eq!([lint[0].0, lint[1].0, plan.0], [applied.0 * 2, applied.0 * 2, applied.0], "{shown}");
        assert_eq!(changes(&plan.1), changes(&applied.1), "{shown}");
        if applied.0 == 0 {
            site.expect("config export base --force", 0, &[]);
        }
        seen.insert(applied.0);
        if round >= 30 && seen.len() == 2 {
            break;
        }
        assert!(round < 200, "all writes have the exit code {seen:?}");
    }
}

#[tokio::test]
async fn drift_has_an_exit_code_and_names_the_revisions_that_apply_would_undo() {
    let mut site = Site::start().await;
    let guard = json!({"Kind": "invariant", "Name": "guard", "Never": [{"From": "web", "To": "db"}]});
    site.save("git/all.json", &json!([intentions("api", "allow"), defaults("api", "http"), guard]));
    site.expect("apply -f git --mark shop --note release", 0, &[]);
    let drift = "apply -f git --mark shop --prune --detailed-exitcode";
    site.expect(drift, 0, &["No changes."]);
    site.expect("intention create --deny --replace --note INC-1 web api", 0, &[]);
    site.expect("intention create --note undone cron api", 0, &[]);
    site.expect("intention delete --note undone cron api", 0, &[]);
    site.expect("config delete --kind service-defaults --name api --note INC-2", 0, &[]);
    let plan = site.expect(drift, 2, &["overwrites revision", "by Initial Management Token", ": INC-1", ": INC-2"]);
    assert_eq!(plan.matches("overwrites").count(), 2, "{plan}");
    site.expect("apply -f git", 0, &["service-intentions/api keeps the mark \"shop\""]);

    site.save("open.json", &json!([intentions("db", "allow"), defaults("db", "tcp")]));
    for target in ["", "--base git --default-intention-policy deny"] {
        site.expect(&format!("prove -f open.json {target}"), 2, &["broken    guard"]);
        site.expect(&format!("prove -f open.json web always api {target}"), 0, &["holds"]);
        site.expect(&format!("lint open.json {target}"), 2, &["[broken-invariant]"]);
        site.expect(&format!("lint open.json --override guard --allow-warnings {target}"), 0, &[]);
    }
    site.expect("config write open.json", 1, &["breaks the invariant"]);
    site.expect("config read --kind service-defaults --name db", 1, &[]);
    site.agent.kill();
    for command in ["lint git", "prove -f git", "apply -f git --dry-run", drift] {
        site.expect(command, 1, &["cannot reach an agent"]);
    }
}

#[tokio::test]
async fn the_limit_of_a_transaction_counts_only_the_entries_that_change() {
    let site = Site::start().await;
    for part in ["a", "b"] {
        let entries: Value =
            (0..520).map(|at| json!({"Kind": "terminating-gateway", "Name": format!("{part}{at}")})).collect();
        site.save(&format!("large/{part}.json"), &entries);
    }
    for (command, code) in [("apply", 1), ("lint", 2), ("lint --offline", 2)] {
        site.expect(&format!("{command} -f large"), code, &["1040 entries change"]);
    }
    site.expect("apply -f large/a.json --mark shop", 0, &[]);
    site.expect("apply -f large --mark shop --prune", 0, &["Applied."]);
    site.expect("apply -f large --mark shop --prune --wait", 0, &["No changes."]);
}

/// Versions of several objects, which fit each other or not.
fn choices() -> Vec<Vec<Value>> {
    let protocols = |name| ["http", "http", "grpc", "tcp"].map(|protocol| defaults(name, protocol)).to_vec();
    let splitter =
        |weight| json!({"Kind": "service-splitter", "Name": "api", "Splits": [{"Weight": weight, "Service": "db"}]});
    let invariant = |mode: &str| json!({"Kind": "invariant", "Name": "guard", mode: [{"From": "web", "To": "db"}]});
    let with = |mut entry: Value, key: &str, value: Value| {
        entry[key] = value;
        entry
    };
    let one = certificate();
    let other = certificate();
    let keys = [one["PrivateKey"].clone(), other["PrivateKey"].clone(), json!("hidden")];
    vec![
        protocols("api"),
        protocols("db"),
        [100, 100, 90].map(splitter).to_vec(),
        ["Never", "Always"].map(invariant).to_vec(),
        ["allow", "deny"].map(|action| intentions("db", action)).to_vec(),
        ["allow", "deny"].map(|policy| json!({"Kind": "default-policy", "DefaultPolicy": policy})).to_vec(),
        vec![
            intentions("api", "allow"),
            with(intentions("api", "allow"), "JWT", json!({"Providers": [{"Name": "users"}]})),
        ],
        vec![json!({"Kind": "jwt-provider", "Name": "users", "JSONWebKeySet": {"Local": {"Filename": "/etc/keys"}}})],
        keys.into_iter().map(|key| with(one.clone(), "PrivateKey", key)).chain([other]).collect(),
    ]
}

/// The lines of a plan about objects, fields and access.
fn changes(plan: &str) -> Vec<&str> {
    plan.lines().filter(|line| line.trim_start().starts_with(['+', '-', '~']) || line.starts_with("Access")).collect()
}

fn defaults(name: &str, protocol: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})
}

fn intentions(name: &str, action: &str) -> Value {
    json!({"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "web", "Action": action}]})
}

fn certificate() -> Value {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::new(["shop.example".to_owned()]).unwrap().self_signed(&key).unwrap();
    json!({"Kind": "inline-certificate", "Name": "shop", "Certificate": certificate.pem(), "PrivateKey": key.serialize_pem()})
}

impl Site {
    async fn start() -> Self {
        Self { agent: Agent::standalone(&["--hcl", ACL, "--hcl", REVEAL]).await, home: tempfile::tempdir().unwrap() }
    }

    fn save(&self, name: &str, content: &impl ToString) {
        let path = self.home.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content.to_string()).unwrap();
    }

    /// The flag for a new token with these rules.
    async fn token(&self, rules: &str) -> String {
        self.agent.put("/v1/acl/policy", &json!({"Name": "team", "Rules": rules})).await;
        let token = self.agent.send("PUT", "/v1/acl/token", json!({"Policies": [{"Name": "team"}]}).to_string()).await;
        format!("--token {}", token.json()["SecretID"].as_str().unwrap())
    }

    /// The exit code and all output of a command.
    fn run(&self, line: &str) -> (i32, String) {
        let mut command = Command::new(binary());
        command.env_clear().env("WEFT_HTTP_ADDR", self.agent.address()).env("WEFT_HTTP_TOKEN", "root");
        let output = command.args(line.split_whitespace()).current_dir(self.home.path()).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    #[track_caller]
    fn expect(&self, line: &str, wanted: i32, texts: &[&str]) -> String {
        let (code, printed) = self.run(line);
        assert!(code == wanted && texts.iter().all(|text| printed.contains(text)), "weft {line}: {code}\n{printed}");
        printed
    }
}
