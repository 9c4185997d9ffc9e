//! Records the files of a released version, for `scripts/keep-release.sh`.

use std::env;
use std::fs::{self, File};
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;
use weft_testkit::{Cluster, Server, reserve};

use crate::commands::tree;
use crate::recorded::{ADDRESS, home, json, server};
use crate::surface::{routes, schemas};

/// Sends the writes of `fill.json`. `{ID}` in a path stands for the last `ID` in a response, and `{TOMORROW}` in a body for
/// the time in a day.
async fn fill(server: &Server, writes: &Value) {
    let mut id = String::new();
    for write in writes.as_array().unwrap() {
        let text = |at: usize| write[at].as_str().unwrap_or_default();
        let body = if write[2].is_string() || write[2].is_null() { text(2).to_owned() } else { write[2].to_string() };
        let body =
            body.replace("{TOMORROW}", &(jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24)).to_string());
        let reply = server.try_send(text(0), &text(1).replace("{ID}", &id), &body).await.unwrap();
        assert_eq!(reply.status, 200, "{write}: {}", reply.text());
        if let Ok(Value::Object(answer)) = serde_json::from_str(&reply.text())
            && let Some(Value::String(given)) = answer.get("ID")
        {
            id.clone_from(given);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes files: scripts/keep-release.sh"]
async fn keep_a_released_version() {
    let Some(name) = env::var_os("WEFT_KEEP") else { return };
    let binary =
        PathBuf::from(env::var_os("WEFT_RELEASED").expect("WEFT_RELEASED must be the path of the released binary"));
    let folder = home().join(name);
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("commands.txt"), Vec::from_iter(tree(&binary).await).join("\n") + "\n").unwrap();

    let _address = reserve(ADDRESS).await;
    let mut cluster = Cluster::start(0);
    let mut setup = server(&cluster, 1);
    setup.address = ADDRESS.to_owned();
    setup.binary = Some(binary.clone());
    cluster.add(setup);
    cluster.wait_formed().await;
    let server = &cluster.servers[0];
    let description = server.get("/v1/weft/openapi.json").await;
    fs::write(folder.join("routes.txt"), Vec::from_iter(routes(&description)).join("\n") + "\n").unwrap();
    fs::write(folder.join("schemas.txt"), Vec::from_iter(schemas(&description)).join("\n") + "\n").unwrap();

    let plan = json(&home().join("fill.json"));
    fill(server, &plan["writes"]).await;
    let saved = std::process::Command::new(&binary)
        .args(["snapshot", "save", "--http-addr", &server.setup.http_address()])
        .arg(folder.join("backup.snap"))
        .status();
    assert!(saved.unwrap().success());
    let mut answers = Vec::new();
    for path in plan["reads"].as_array().unwrap() {
        answers.push(format!("{path}: {}", server.get(path.as_str().unwrap()).await));
    }
    fs::write(folder.join("answers.json"), format!("{{\n{}\n}}\n", answers.join(",\n"))).unwrap();

    let debug = server.get("/v1/weft/debug/raft").await;
    let state = format!("{} {}\n", debug["StateIndex"], debug["StateHash"].as_str().unwrap());
    fs::write(folder.join("state.txt"), state).unwrap();

    cluster.servers[0].terminate().await;
    let archive = GzEncoder::new(File::create(folder.join("data.tar.gz")).unwrap(), Compression::best());
    let mut archive = tar::Builder::new(archive);
    archive.append_dir_all("", &cluster.servers[0].setup.data_dir).unwrap();
    archive.into_inner().unwrap().finish().unwrap();
}
