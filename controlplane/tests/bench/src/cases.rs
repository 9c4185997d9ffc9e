//! Checks `--case` before any benchmark starts.

use anyhow::ensure;

use crate::{Bench, proxy, store};

/// Fails if `prefix` selects none of the benchmark's cases. For `all` and `compare`, a case of one part is enough.
pub(crate) fn check(bench: &Bench, prefix: &str) -> anyhow::Result<()> {
    let mut names = Vec::new();
    if matches!(bench, Bench::Proxy | Bench::Compare(_) | Bench::All) {
        names.extend(proxy::case_names());
    }
    if matches!(bench, Bench::Chain(_) | Bench::All) {
        names.extend(proxy::chain::case_names());
    }
    if matches!(bench, Bench::Gateway(_) | Bench::All) {
        names.extend(proxy::gateway::case_names());
    }
    if matches!(bench, Bench::Store | Bench::Compare(_) | Bench::All) {
        names.extend(store::CASES.map(crate::load::Case::name));
    }

    let mut is_known = names.is_empty() || names.iter().any(|name| name.starts_with(prefix));
    if matches!(bench, Bench::Proxy | Bench::All) {
        is_known |= proxy::ENVOY_CASES.contains(&prefix);
        names.extend(proxy::ENVOY_CASES);
    }
    ensure!(is_known, "--case: {prefix:?} selects no case; the cases are: {}", names.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Arguments;

    #[test]
    fn a_prefix_that_selects_nothing_is_an_error_that_lists_the_cases() {
        for (command, valid, invalid, listed) in [
            ("proxy", "reporting", "report", "tcp-bulk, reporting, names"),
            ("gateway", "mesh", "http1", "api-http2, new-route"),
            ("store", "kv", "kv-put", "kv put, kv get"),
            ("compare former", "health", "names", "tcp-bulk, kv put"),
            ("all", "api", "htp", "new-route, kv put"),
        ] {
            let bench = Arguments::parse_from(std::iter::once("weft-bench").chain(command.split(' '))).bench;
            check(&bench, "").expect(command);
            check(&bench, valid).expect(command);
            let error = check(&bench, invalid).expect_err(command).to_string();
            assert!(error.contains(listed), "{error}");
        }
        check(&Bench::Dns, "").expect("dns has no cases to select");
    }
}
