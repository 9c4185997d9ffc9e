//! Input files with different encodings and line ends, as editors and operating systems write them, give the same
//! result.

use std::fs;
use std::path::Path;
use std::process::Command;

use weft_testkit::{Agent, binary};

const TOKEN: &str = "5f4e1c2d-0b6a-4d4e-9c55-1f0a3b9d7e21";

const SERVICE: &str = "# Größe\nservice {\n  name = \"web\"\n  port = 80\n  tags = [\"größe\"]\n}\n";
const ENTRY: &str = "{\n  \"Kind\": \"service-defaults\",\n  \"Name\": \"web\",\n  \"Protocol\": \"http\",\n  \"Meta\": {\"ort\": \"Zürich\"}\n}\n";
const RULES: &str = "# Wer lesen darf\nkey \"größe\" {\n  policy = \"read\"\n}\n";
const KEYS: &str = "[\n  {\"key\": \"app/größe\", \"flags\": 3, \"value\": \"aGk=\"}\n]\n";

/// The text in different encodings and with different line ends.
fn forms(text: &str) -> [(&'static str, Vec<u8>); 5] {
    let windows = text.replace('\n', "\r\n");
    let utf16 = format!("\u{feff}{windows}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    [
        ("plain", text.into()),
        ("with a byte order mark", format!("\u{feff}{text}").into()),
        ("with Windows line ends", windows.into()),
        ("with carriage returns", text.replace('\n', "\r").into()),
        ("UTF-16", utf16),
    ]
}

/// The output of a `weft` command, in which `FILE` stands for the path of the input file. Lines with a Raft index are
/// removed, because they differ after each write.
fn printed(agent: &Agent, file: &Path, command: &str) -> String {
    let args = command.split(' ').map(|word| word.replace("FILE", file.to_str().unwrap()));
    let address = agent.address();
    let environment = [("WEFT_HTTP_ADDR", address.as_str()), ("WEFT_HTTP_TOKEN", TOKEN)];
    let mut process = Command::new(binary());
    let output = process.env_clear().envs(environment).current_dir(file.parent().unwrap()).args(args).output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().filter(|line| !line.contains("Index")).map(|line| format!("{line}\n")).collect()
}

#[tokio::test]
async fn every_command_reads_files_in_all_encodings() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("file");
    let acl =
        format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{TOKEN}\" }} }}");
    let agent = Agent::standalone(&["--hcl", &acl]).await;
    printed(&agent, &file, "tls ca create");
    let authority = fs::read_to_string(home.path().join("consul-agent-ca.pem")).unwrap();
    let kinds: [(&str, &[&str], &str); 6] = [
        (SERVICE, &["services register FILE", "catalog services -tags", "services deregister FILE"], "größe"),
        (ENTRY, &["config write FILE", "config read -kind service-defaults -name web"], "Zürich"),
        (RULES, &["acl translate-rules @FILE"], "key_prefix \"größe\""),
        (KEYS, &["kv import @FILE", "kv get app/größe"], "hi"),
        (TOKEN, &["kv get -token-file FILE app/größe"], "hi"),
        (authority.as_str(), &["tls cert create -client -ca FILE -key consul-agent-ca-key.pem"], "Saved"),
    ];
    for (text, commands, expected) in kinds {
        for (form, bytes) in forms(text) {
            fs::write(&file, bytes).unwrap();
            let found: String = commands.iter().map(|command| printed(&agent, &file, command)).collect();
            assert!(found.contains(expected), "{form}: {commands:?}: {found}");
        }
    }
}

#[tokio::test]
async fn the_value_of_a_key_is_kept_byte_for_byte() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("file");
    let agent = Agent::standalone(&[]).await;
    for (form, bytes) in forms("größe\n") {
        fs::write(&file, &bytes).unwrap();
        printed(&agent, &file, "kv put k @FILE");
        let output = Command::new(binary()).args(["kv", "get", "-http-addr", &agent.address(), "k"]).output().unwrap();
        assert_eq!(output.stdout.strip_suffix(b"\n"), Some(bytes.as_slice()), "{form}");
    }
}
