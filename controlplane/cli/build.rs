//! Chooses options of the linker for the binary, and for the tests that start it.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if !uses_lld() {
        return;
    }
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        // Generic code is often equal for several types.
        println!("cargo::rustc-link-arg=-Wl,--icf=all");

        // The first script that names a function places it; see scripts/order-functions.py.
        link_with("linker/sidecar.ld");
        if !has_profile() {
            link_with("linker/server.ld");
        }

        println!("cargo::rerun-if-env-changed=WEFT_PACK_RELOCATIONS");
        if env::var_os("WEFT_PACK_RELOCATIONS").is_some() {
            println!("cargo::rustc-link-arg=-Wl,-z,pack-relative-relocs");
        }
    } else {
        // At a fixed address, the dev binary needs no relocations, which take half of the time of a short command.
        println!("cargo::rustc-link-arg=-no-pie");
    }
}

fn link_with(script: &str) {
    println!("cargo::rerun-if-changed={script}");
    println!("cargo::rustc-link-arg-bins=-T{}/{script}", env!("CARGO_MANIFEST_DIR"));
}

/// Whether rustc optimizes by a profile, from which the linker then takes the order of the frequent functions.
fn has_profile() -> bool {
    env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("profile-use"))
}

/// Whether rustc links with its own LLD, as the compilers of rustup do for x86_64.
fn uses_lld() -> bool {
    const TARGET: &str = "x86_64-unknown-linux-gnu";
    const OTHER_LINKER: [&str; 3] = ["linker", "link-self-contained", "fuse-ld"];
    let is_default = env::var("TARGET").is_ok_and(|target| target == TARGET)
        && env::var_os("RUSTC_LINKER").is_none()
        && !env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| OTHER_LINKER.iter().any(|flag| flags.contains(flag)));
    let sysroot = env::var_os("RUSTC").and_then(|rustc| Command::new(rustc).args(["--print", "sysroot"]).output().ok());
    let sysroot = sysroot.and_then(|output| String::from_utf8(output.stdout).ok()).unwrap_or_default();
    is_default && Path::new(sysroot.trim()).join("lib/rustlib").join(TARGET).join("bin/gcc-ld/ld.lld").exists()
}
