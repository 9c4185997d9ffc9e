//! Varies each parameter that the OpenAPI document declares.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::{Value, json};
use weft_testkit::{Reply, SECOND, try_until};

use super::cases::{Case, Cases, Request, Variation};
use super::outcome::Outcome;
use super::{Entrance, ROOT, Site, exceptions};

const UNKNOWN_TOKEN: &str = "33333333-3333-3333-3333-333333333333";

/// The time for which a blocking query waits.
const WAIT: Duration = Duration::from_millis(200);

/// A comparison is repeated, because a replica that catches up between its requests can hide the difference.
const ATTEMPTS: usize = 3;

/// Makes the names of created objects unique.
static SERIAL: AtomicU32 = AtomicU32::new(1);

/// An operation of the OpenAPI document.
struct Operation {
    verb: String,
    template: String,
    parameters: BTreeSet<String>,
    /// The cases that call it. There is at least one.
    cases: Vec<Case>,
}

struct Walk<'a> {
    site: &'a Site,
    entrance: Entrance<'a>,
    cases: &'a Cases,
}

#[tokio::test(flavor = "multi_thread")]
async fn each_parameter_of_each_endpoint_changes_the_result_or_is_refused() {
    let mut site = Site::start().await;
    let cases = Cases::read();
    let operations = operations(&site.agent.get("/v1/openapi.json").await, &cases.cases);
    exceptions::assert_known(|subject, name| {
        name.starts_with("--") || operations.iter().any(|it| it.name() == subject && it.parameters.contains(name))
    });

    for entrance in site.entrances().await {
        let faults = Walk { site: &site, entrance, cases: &cases }.run(&operations).await;
        assert!(faults.is_empty(), "{}:\n{}", entrance.role, faults.join("\n"));
    }

    // Issuing a certificate is a write, and a server drops one that nobody has asked for since its last renewal.
    site.cluster.servers[0].until(&format!("/v1/agent/connect/ca/leaf/web?token={ROOT}"), Value::is_object).await;

    // `stale` changes a result only if a server has no leader.
    site.cluster.servers[1].kill();
    site.cluster.servers[2].kill();
    let entrance = Entrance { role: "last server", agent: &site.cluster.servers[0] };
    entrance.agent.until("/v1/status/leader", |leader| leader == "").await;
    let faults = Walk { site: &site, entrance, cases: &cases }.run_without_leader(&operations).await;
    assert!(faults.is_empty(), "{}:\n{}", entrance.role, faults.join("\n"));
}

fn operations(document: &Value, cases: &[Case]) -> Vec<Operation> {
    let name = |parameter: &Value| {
        let shared = parameter["$ref"].as_str().and_then(|place| document.pointer(&place[1..]));
        let parameter = shared.unwrap_or(parameter);
        (parameter["in"] == "query" && parameter["deprecated"] != true)
            .then(|| parameter["name"].as_str().unwrap().to_owned())
    };

    let mut operations = Vec::new();
    for (template, verbs) in document["paths"].as_object().unwrap() {
        for (verb, operation) in verbs.as_object().unwrap() {
            let mut parameters =
                BTreeSet::from_iter(operation["parameters"].as_array().unwrap().iter().filter_map(name));
            // The document leaves out these two.
            parameters.insert("token".to_owned());
            if parameters.contains("ns") {
                parameters.insert("partition".to_owned());
            }
            let verb = verb.to_uppercase();
            operations.push(Operation { verb, template: template.clone(), parameters, cases: Vec::new() });
        }
    }

    for case in cases {
        let position = Operation::position_of(&case.request, &operations);
        operations[position].cases.push(case.clone());
    }
    for operation in &mut operations {
        operation.cases.push(operation.plain_case());
    }
    operations
}

impl Operation {
    fn name(&self) -> String {
        format!("{} {}", self.verb, self.template)
    }

    /// The operation that a request calls. A fixed segment of a path wins over a parameter.
    fn position_of(request: &Request, all: &[Self]) -> usize {
        let segments = || request.path().split('/');
        let fitting = all.iter().enumerate().filter(|(_, operation)| {
            let wanted = Vec::from_iter(operation.template.split('/'));
            let fits = |(found, wanted): (&str, &&str)| found == *wanted || wanted.starts_with('{');
            operation.verb == request.verb && segments().count() == wanted.len() && segments().zip(&wanted).all(fits)
        });
        let found = fitting.min_by_key(|(_, operation)| operation.template.matches('{').count());
        found.unwrap_or_else(|| panic!("no operation for {request:?}")).0
    }

    /// The case of an operation for which `cases.txt` has none. A write gets an unknown token, so that it cannot take effect.
    fn plain_case(&self) -> Case {
        let segments = self.template.split('/').map(|segment| match segment {
            "{node}" => segment,
            _ if segment.starts_with('{') => "web",
            _ => segment,
        });
        let request = Request::parse(&format!("{} {}", self.verb, Vec::from_iter(segments).join("/")));
        let request = if self.verb == "GET" { request } else { request.with(&format!("token={UNKNOWN_TOKEN}")) };
        Case { request, ..Case::default() }
    }
}

impl Walk<'_> {
    /// Returns the parameters that have no effect.
    async fn run(&self, operations: &[Operation]) -> Vec<String> {
        for request in &self.cases.objects {
            self.prepare(request, &Value::Null).await;
        }
        self.await_objects().await;

        let mut faults = Vec::new();
        let mut blocking = Vec::new();
        let mut notes = Vec::new();
        // The reads come first, while the objects are as they were created.
        let (reads, writes): (Vec<_>, Vec<_>) = operations.iter().partition(|operation| operation.verb == "GET");

        for operation in reads.into_iter().chain(writes) {
            let cases = &operation.cases;
            // The note comes first, because the audit log summarizes repeated failures.
            let mut names = Vec::from_iter(&operation.parameters);
            names.sort_by_key(|name| *name != "note");

            for name in names.into_iter().filter(|name| !exceptions::covers(&operation.name(), name)) {
                let own = cases.iter().find_map(|case| Some((case, case.variations.get(name)?)));
                let case = &cases[0];
                let result = match (own, name.as_str()) {
                    (Some((case, variation)), _) => self.compare(case, variation).await,
                    (None, "token") => self.is_refused(case, &format!("token={UNKNOWN_TOKEN}"), "ACL not found").await,
                    (None, "dc") => self.is_refused(case, "dc=nowhere", "path to datacenter").await,
                    (None, "partition") => self.is_refused(case, "partition=other", "partition").await,
                    (None, "pretty") => self.is_indented(case).await,
                    (None, "note") => self.send_note(case).await.map(|note| notes.push(note)),
                    (None, "index" | "wait") if operation.parameters.contains("index") => {
                        blocking.extend((name == "index").then(|| case.clone()));
                        Ok(())
                    }
                    (None, _) => match self.cases.usual.get(name) {
                        Some(variation) => self.compare(case, variation).await,
                        None => Err("cases.txt has no value for it".to_owned()),
                    },
                };
                faults.extend(result.err().map(|why| format!("{} ?{name}: {why}", operation.name())));
            }
        }

        faults
            .extend(join_all(blocking.iter().map(|case| self.blocks(case))).await.into_iter().filter_map(Result::err));
        faults.extend(self.await_notes(&notes).await.err());
        faults
    }

    /// Returns the reads that need a leader in spite of `stale`.
    async fn run_without_leader(&self, operations: &[Operation]) -> Vec<String> {
        let reads =
            operations.iter().filter(|operation| operation.verb == "GET" && operation.parameters.contains("stale"));
        let checks = reads.filter(|operation| !exceptions::covers(&operation.name(), "stale")).map(async |operation| {
            let request = operation.cases[0].request.with("stale");
            let reply = self.send(&request, &json!({"ID": UNKNOWN_TOKEN, "Name": "web", "ModifyIndex": 1})).await?;
            if reply.header("x-weft-error") == Some("no-leader") || reply.status >= 500 {
                return Err(format!("{} ?stale: {}", operation.name(), reply.text()));
            }
            Ok(())
        });
        join_all(checks).await.into_iter().filter_map(Result::err).collect()
    }

    /// Waits until the objects have reached the catalog and this datacenter.
    async fn await_objects(&self) {
        let agent = self.entrance.agent;
        let path = format!("/v1/health/node/{}?ns=*&token={ROOT}", agent.setup.name);
        agent.until(&path, |checks| checks.to_string().contains("last-object")).await;
    }

    /// Sends a request with two values of a parameter, and the first one again to learn what changes by itself.
    async fn compare(&self, case: &Case, variation: &Variation) -> Result<(), String> {
        let mut earlier = self.observe(case, &variation.first).await?;
        for _ in 0..ATTEMPTS {
            let varied = self.observe(case, &variation.second).await?;
            let later = self.observe(case, &variation.first).await?;
            if varied.differs_from(&earlier, &later) {
                return Ok(());
            }
            earlier = later;
        }
        Err(format!("{variation:?} gives {:?}", earlier.summary))
    }

    async fn observe(&self, case: &Case, added: &str) -> Result<Outcome, String> {
        let created = self.create(case).await;
        let mut outcome = Outcome::default();
        let reply = self.send(&case.request.with(added), &created).await?;
        outcome.add(&reply);

        let answer = serde_json::from_slice::<Value>(&reply.body).ok().filter(Value::is_object);
        for request in &case.after {
            let subject = if case.before.is_empty() { answer.as_ref().unwrap_or(&created) } else { &created };
            outcome.add(&self.send(request, subject).await?);
        }
        Ok(outcome)
    }

    async fn is_refused(&self, case: &Case, added: &str, reason: &str) -> Result<(), String> {
        let reply = self.send(&case.request.with(added), &self.create(case).await).await?;
        let text = reply.text();
        if reply.status >= 400 && text.contains(reason) { Ok(()) } else { Err(format!("{} {text:.160}", reply.status)) }
    }

    /// A response without a JSON document has nothing to indent.
    async fn is_indented(&self, case: &Case) -> Result<(), String> {
        let reply = self.send(&case.request.with("pretty"), &self.create(case).await).await?;
        let text = reply.text();
        let is_document = reply.header("content-type").is_some_and(|kind| kind.contains("json"));
        let has_parts = text.starts_with(['{', '[']) && text.trim().len() > 2;
        if is_document && has_parts && !text.contains("\n ") { Err(format!("{text:.160}")) } else { Ok(()) }
    }

    async fn send_note(&self, case: &Case) -> Result<String, String> {
        let path = case.request.path().replace(['{', '}'], "");
        let note = format!("{}:{path}:{}:end", case.request.verb, SERIAL.fetch_add(1, Ordering::Relaxed));
        self.send(&case.request.with(&format!("note={note}")), &self.create(case).await).await?;
        Ok(note)
    }

    async fn await_notes(&self, notes: &[String]) -> Result<(), String> {
        try_until(20 * SECOND, async || {
            let logs = self.site.audit_logs();
            let missing = Vec::from_iter(notes.iter().filter(|note| !logs.contains(*note)));
            if missing.is_empty() { Ok(()) } else { Err(format!("the audit logs lack the notes {missing:?}")) }
        })
        .await
    }

    /// Without `index` the query would end at once, and without `wait` only after minutes.
    async fn blocks(&self, case: &Case) -> Result<(), String> {
        let created = self.create(case).await;
        let request = case.request.with(&format!("index={}&wait={}ms", u32::MAX, WAIT.as_millis()));
        let begun = Instant::now();
        let reply = self.send(&request, &created).await?;
        if begun.elapsed() < WAIT {
            return Err(format!("GET {} does not block: {} {:.160}", request.target, reply.status, reply.text()));
        }
        Ok(())
    }

    /// Sends the requests that precede a case, and returns the last document among their answers.
    async fn create(&self, case: &Case) -> Value {
        let mut created = Value::Null;
        for request in &case.before {
            let answer = self.prepare(request, &created).await;
            if answer.is_object() {
                created = answer;
            }
        }
        created
    }

    async fn prepare(&self, request: &Request, created: &Value) -> Value {
        let reply = self.send(request, created).await.unwrap();
        assert_eq!(reply.status, 200, "{} {request:?}: {}", self.entrance.role, reply.text());
        serde_json::from_slice(&reply.body).unwrap_or_default()
    }

    /// Fills in the placeholders of a request, and sends it with the management token unless its query has another one.
    async fn send(&self, request: &Request, created: &Value) -> Result<Reply, String> {
        let agent = self.entrance.agent;
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed).to_string();
        let fill = |text: &str| {
            let mut text = text.replace("{node}", &agent.setup.name).replace("{serial}", &serial);
            for (name, value) in created.as_object().into_iter().flatten() {
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                text = text.replace(&format!("{{{name}}}"), &value);
            }
            text
        };

        let headers = [("x-consul-token", ROOT)];
        agent.api().send_with(&request.verb, &fill(&request.target), &headers, fill(&request.body).into()).await
    }
}
