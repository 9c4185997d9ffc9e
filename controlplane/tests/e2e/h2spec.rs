//! Tests the HTTP/2 conformance of the upstream listener of the built-in proxy with h2spec (`WEFT_H2SPEC` is the path of
//! the binary).

use tokio::process::Command;
use weft_testkit::Program::Own;
use weft_testkit::{Backend, Paths, Protocol, SECOND, http2_at_once, until};

/// The h2spec case that may fail. The upstream listener also supports HTTP/1.1 and therefore answers 400 to an invalid
/// preface, like an Envoy that detects the protocol. h2spec expects a server for HTTP/2 only.
const EXPECTED_FAILURE: &str = "Sends invalid connection preface";

/// h2spec's report: the numbers of all and passed cases, and the failed cases with their expected and actual results.
#[derive(Debug)]
struct Report {
    cases: usize,
    passed: usize,
    failed: Vec<String>,
}

impl Report {
    fn read(text: &str) -> Option<Self> {
        // h2spec's summary, such as "146 tests, 145 passed, 0 skipped, 1 failed".
        let summary = text.lines().rfind(|line| line.contains(" tests, ") && line.contains(" passed, "))?;
        let mut counts = summary.split(", ").map(|part| part.split(' ').next()?.parse::<usize>().ok());
        let cases = counts.next()??;
        let passed = counts.next()??;
        // h2spec prints failures twice: immediately, and with details at the end.
        let failures = text.split_once("\nFailures:").map_or("", |(_, failures)| failures);
        let failed =
            failures.split('×').skip(1).map(|case| case.split("\n\n").next().unwrap_or(case).to_owned()).collect();
        Some(Self { cases, passed, failed })
    }
}

async fn run_h2spec(port: u16) -> Report {
    let binary = weft_testkit::program_from("WEFT_H2SPEC", "scripts/h2spec.sh");
    let port = port.to_string();
    // Seconds to wait for a response in each case.
    let timeout = ["--timeout", "5"];
    let output = Command::new(binary).args(["--strict", "--host", "127.0.0.1", "--port", &port]).args(timeout).output();
    let output = output.await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    Report::read(&text).unwrap_or_else(|| panic!("{text}\n{}", String::from_utf8_lossy(&output.stderr)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs h2spec: make nightly"]
async fn the_upstream_listener_conforms_to_http2() {
    let paths = Paths::start().await;
    let application = Backend::http("api").await;
    let own = [Own(2), Own(2)];
    for path in
        [paths.to(application.port, Protocol::Http2, &own).await, paths.to_undeclared(application.port, &own).await]
    {
        let works = async || http2_at_once(path.port, 1, Vec::new()).await.is_ok_and(|all| all[0].status == 200);
        until("the service answers", 5 * SECOND, &works).await;
        let report = run_h2spec(path.port).await;
        assert_eq!(report.cases, report.passed + report.failed.len(), "expected all cases to run: {report:#?}");
        let wrong: Vec<_> = report.failed.iter().filter(|case| !case.contains(EXPECTED_FAILURE)).collect();
        assert!(wrong.is_empty(), "{}: {wrong:#?}", path.service);
        assert!(works().await, "the listener must still work after the tests");
    }
}
