//! Finds the programs that tests start. If one is missing, the test fails with the command that provides it.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

/// The folder of the running test's profile, such as `target/debug`, in which cargo puts the binaries and examples.
pub fn build_folder() -> PathBuf {
    let test = env::current_exe().unwrap();
    let builds = test.ancestors().find(|folder| folder.ends_with("build"));
    builds.and_then(|builds| builds.parent()).expect("a test is below PROFILE/build").to_owned()
}

/// The `weft` under test: `WEFT_BIN`, or the one in the build directory of the running test.
pub fn binary() -> PathBuf {
    if let Some(path) = env::var_os("WEFT_BIN") {
        return path.into();
    }

    let built = build_folder().join("weft");
    assert!(built.exists(), "this test needs {}: run `cargo build`, or set WEFT_BIN", built.display());
    built
}

/// The path of Envoy: `WEFT_ENVOY`, the copy that `scripts/envoy.sh` has downloaded, or `envoy` on PATH.
pub fn envoy_binary() -> PathBuf {
    find_envoy(|name| env::var_os(name))
        .expect("this test needs Envoy: run `scripts/envoy.sh` once to download it, or set WEFT_ENVOY to its path")
}

/// The minor version of that Envoy, such as `1.40`. These texts compare like the versions.
pub fn envoy_version() -> String {
    let printed = String::from_utf8(Command::new(envoy_binary()).arg("--version").output().unwrap().stdout).unwrap();
    let release = printed.split_once("version:").and_then(|(_, version)| version.split('/').nth(1)).expect(&printed);
    release.rsplit_once('.').expect(&printed).0.to_owned()
}

/// The path in an environment variable, for a program that only the slow tests need. `script` prints that path.
pub fn program_from(variable: &str, script: &str) -> PathBuf {
    match env::var_os(variable) {
        Some(path) => path.into(),
        None => panic!("this test needs another program: run `export {variable}=$({script})` first"),
    }
}

fn find_envoy(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let path_in = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(path) = path_in("WEFT_ENVOY") {
        return Some(path);
    }

    // The downloaded copy comes first, because the script downloads one only if PATH has no supported version.
    let cache = path_in("WEFT_CACHE")
        .or_else(|| Some(path_in("XDG_CACHE_HOME")?.join("weft")))
        .or_else(|| Some(path_in("HOME")?.join(".cache/weft")));
    let mut folders = Vec::from_iter(cache.map(|cache| cache.join("bin")));
    folders.extend(env::split_paths(&variable("PATH").unwrap_or_default()));

    folders.into_iter().map(|folder| folder.join("envoy")).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scratch;

    #[test]
    fn envoy_is_found_on_the_path_and_in_the_cache() {
        let scratch = Scratch::new();
        let home = scratch.path();
        let variable = |name: &str| matches!(name, "HOME" | "PATH").then(|| home.into());
        assert_eq!(find_envoy(variable), None);

        std::fs::create_dir_all(home.join(".cache/weft/bin")).unwrap();
        for file in ["envoy", ".cache/weft/bin/envoy"] {
            std::fs::write(home.join(file), "").unwrap();
            assert_eq!(find_envoy(variable), Some(home.join(file)));
        }
    }
}
