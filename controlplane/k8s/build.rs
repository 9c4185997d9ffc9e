//! Compiles the CNI plugin into a small static program, which the crate contains and the agent installs on each node.
//! Cargo can neither link one binary of a build statically nor let a library depend on a binary.

use std::env;
use std::path::Path;
use std::process::Command;

const OPTIONS: [&str; 5] =
    ["target-feature=+crt-static", "opt-level=s", "panic=abort", "strip=symbols", "codegen-units=1"];

fn main() {
    println!("cargo::rerun-if-changed=src/cni/plugin");
    let variable = |name: &str| env::var_os(name).expect("cargo sets this variable");

    let mut rustc = Command::new(variable("RUSTC"));
    rustc.args(["src/cni/plugin/main.rs", "--crate-name=weft_cni", "--edition=2024", "--forbid=unsafe_code"]);
    rustc.arg("--target").arg(variable("TARGET"));
    rustc.arg("-o").arg(Path::new(&variable("OUT_DIR")).join("weft-cni"));
    rustc.args(OPTIONS.map(|option| format!("-C{option}")));
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }

    let status = rustc.status().expect("cargo has run rustc before");
    assert!(status.success(), "cannot build the CNI plugin, which needs libc.a (libc6-dev, or glibc-static on Fedora)");
}
