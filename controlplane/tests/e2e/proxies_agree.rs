//! The same requests and responses go directly, through Envoys, and through weft's own proxies. The own proxies equal one
//! of the two others, or the manual's page on that proxy names the difference.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use weft_testkit::Program::{Envoy, Own};
use weft_testkit::{Backend, Failure, Http1, Paths, Protocol, SECOND, repository, serve, until};

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
const GET: &str = "GET / HTTP/1.1\r\nhost: api\r\n\r\n";
/// In a request, the client waits here for a response head. In a response, the server closes the connection here.
const PAUSE: char = '\u{1}';
/// At the beginning of a response: the server sends it before it has read the body.
const EARLY: char = '\u{2}';

/// The cases in which passing a request on as it is would defeat the rules of the proxy.
const AS_ENVOY: [&str; 3] = ["dot segments", "a dot segment with a parameter", "a null byte"];

/// Headers that proxies add or replace, and those of the framing.
const IGNORED: [&str; 8] =
    ["x-request-id", "x-forwarded-", "x-envoy-", "date", "server", "connection", "content-length", "transfer-encoding"];

/// The name of each case, its request, and its response.
fn cases() -> Vec<(&'static str, String, String)> {
    let get = |target: &str| format!("GET {target} HTTP/1.1\r\nhost: api\r\n\r\n");
    let with = |lines: &str, body: &str| format!("POST / HTTP/1.1\r\nhost: api\r\n{lines}\r\n\r\n{body}");
    let chunked = "transfer-encoding: chunked";
    let requests = [
        ("a plain request", GET.to_owned()),
        ("a percent sign alone", get("/100%")),
        ("percent signs without digits", get("/a%zz/%%20?b=%")),
        ("an escape inside an escape", get("/%%32e")),
        ("dot segments", get("/a/../b//c")),
        ("a dot segment with a parameter", get("/a/b/..;x/c")),
        ("a null byte", get("/a%00")),
        ("a vertical bar", get("/a|b")),
        ("UTF-8 in the path", get("/é")),
        ("UTF-8 in the query", get("/?q=é")),
        ("a fragment", get("/a#b")),
        ("a URL with a port", get("http://api:80/x")),
        ("a URL of another host", get("http://other/x")),
        ("a URL without a path", get("http://api?x")),
        ("a URL with a user", get("http://me@api/x")),
        ("an asterisk", GET.replace("GET /", "OPTIONS *")),
        ("a new method", GET.replace("GET", "QUERY")),
        ("HTTP/1.0", GET.replace("1.1", "1.0")),
        ("an empty host", GET.replace("api", "")),
        ("UTF-8 in the host", GET.replace("api", "bücher")),
        ("no host", GET.replace("host", "x-other")),
        ("an empty header", with("x-empty:\r\nx-space:  a  b \r\ncontent-length: 0", "")),
        ("a folded header", with("x-folded: a\r\n b\r\ncontent-length: 0", "")),
        ("lines without CR", GET.replace('\r', "")),
        ("two lengths", with("content-length: 1\r\ncontent-length: 2", "ab")),
        ("a length and chunks", with(&format!("content-length: 3\r\n{chunked}"), "1\r\na\r\n0\r\n\r\n")),
        ("a header of 50 KiB", with(&format!("x-long: {}\r\ncontent-length: 0", "a".repeat(50 << 10)), "")),
        ("a header of 200 KiB", with(&format!("x-long: {}\r\ncontent-length: 0", "a".repeat(200 << 10)), "")),
        ("chunks with extensions", with(chunked, "1;a=b\r\nx\r\n2\r\nyz\r\n0\r\n\r\n")),
        ("chunks without content", with(chunked, "0\r\n\r\n")),
        ("an invalid chunk", with(chunked, "x\r\n")),
        ("request trailers", with(&format!("{chunked}\r\ntrailer: x-sum"), "1\r\na\r\n0\r\nx-sum: 1\r\n\r\n")),
        ("a client that takes trailers", with("te: trailers\r\ncontent-length: 0", "")),
        ("an upgrade to HTTP/2", with("connection: upgrade\r\nupgrade: h2c\r\ncontent-length: 0", "")),
    ];
    let long_trailer =
        format!("HTTP/1.1 200 OK\r\n{chunked}\r\n\r\n1\r\na\r\n0\r\nx: {}\r\n\r\n", "a".repeat(10 << 10));
    let long_head = |kib: usize| OK.replace("OK\r\n", &format!("OK\r\nx-long: {}\r\n", "a".repeat(kib << 10)));
    let responses = [
        ("early hints", format!("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n{OK}")),
        ("no content with a length", "HTTP/1.1 204 No Content\r\ncontent-length: 0\r\n\r\n".to_owned()),
        ("no content with a length above 0", "HTTP/1.1 204 No Content\r\ncontent-length: 5\r\n\r\n".to_owned()),
        ("a folded response header", OK.replace("OK\r\n", "OK\r\nx-folded: a\r\n b\r\n")),
        ("two spaces before the status", OK.replace(" 200", "  200")),
        ("not modified with a length", "HTTP/1.1 304 Not Modified\r\ncontent-length: 9\r\n\r\n".to_owned()),
        ("a body until the end", format!("HTTP/1.0 200 OK\r\n\r\nall{PAUSE}")),
        ("a body that is cut", format!("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\npart{PAUSE}")),
        ("chunks that are cut", format!("HTTP/1.1 200 OK\r\n{chunked}\r\n\r\n1\r\na\r\n{PAUSE}")),
        ("no response", PAUSE.to_string()),
        ("two cookies", OK.replace("OK\r\n", "OK\r\nset-cookie: a=b\r\nset-cookie: c=d\r\n")),
        ("an unknown status", OK.replace("200 OK", "599")),
        ("a response with lines without CR", OK.replace('\r', "")),
        ("a response trailer of 10 KiB", long_trailer),
        ("a response head of 50 KiB", long_head(50)),
        ("a response head of 200 KiB", long_head(200)),
    ];
    let expecting = with("expect: 100-continue\r\ncontent-length: 2", &format!("{PAUSE}ab"));
    let refusal = format!("{EARLY}HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n");
    let both = [
        ("a server that sends no 100", expecting.clone(), OK.to_owned()),
        ("a server that refuses an expected body", expecting, refusal.clone()),
        ("an early response", with("content-length: 2", &format!("{PAUSE}ab")), refusal),
        ("HEAD", GET.replace("GET", "HEAD"), OK.replace("ok", "")),
    ];
    let requests = requests.map(|(name, request)| (name, request, OK.to_owned()));
    let responses = responses.map(|(name, response)| (name, GET.to_owned(), response));
    requests.into_iter().chain(responses).chain(both).collect()
}

type Reader = BufReader<TcpStream>;

async fn line(stream: &mut Reader) -> io::Result<String> {
    let mut line = String::new();
    match stream.read_line(&mut line).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line.trim_end().to_owned()),
    }
}

/// The lines up to the next empty one, with names in lower case and long values as their length.
async fn lines(stream: &mut Reader) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    while let line = line(stream).await?
        && !line.is_empty()
    {
        lines.push(match line.split_once(':') {
            Some((name, value)) if value.len() > 100 => format!("{name}: {} bytes", value.len()),
            Some((name, value)) => format!("{}: {}", name.to_lowercase(), value.trim()),
            None => line,
        });
    }
    Ok(lines)
}

fn value<'a>(headers: &'a [String], name: &str) -> Option<&'a str> {
    headers.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// The body of a message with these headers and its trailers. `is_endless`: it needs no length.
async fn body(stream: &mut Reader, headers: &[String], is_endless: bool) -> io::Result<String> {
    let mut body = Vec::new();
    if value(headers, "transfer-encoding").is_some() {
        let size = |line: String| usize::from_str_radix(line.split(';').next().unwrap(), 16).map_err(io::Error::other);
        while let size @ 1.. = size(line(stream).await?)? {
            let mut chunk = vec![0; size + 2];
            stream.read_exact(&mut chunk).await?;
            body.extend(&chunk[..size]);
        }
        body.extend(lines(stream).await?.concat().bytes());
    } else if let Some(length) = value(headers, "content-length") {
        body.resize(length.parse().map_err(io::Error::other)?, 0);
        stream.read_exact(&mut body).await?;
    } else if is_endless {
        stream.read_to_end(&mut body).await?;
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

fn shown(headers: &[String]) -> Vec<&String> {
    let is_shown = |line: &&String| !line.starts_with("x-case") && !IGNORED.iter().any(|name| line.starts_with(name));
    let mut shown = Vec::from_iter(headers.iter().filter(is_shown));
    shown.sort();
    shown
}

/// What the server has received, by the header `x-case`: the number of the case, and the client's port.
type Received = Arc<Mutex<HashMap<String, String>>>;

async fn application(stream: TcpStream, responses: Arc<Vec<String>>, received: Received) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let first = line(&mut stream).await?;
        let headers = lines(&mut stream).await?;
        let case = value(&headers, "x-case").unwrap().to_owned();
        let response = &responses[case.split(' ').next().unwrap().parse::<usize>().unwrap()];
        let is_early = response.starts_with(EARLY);
        let has_length = ["content-length", "transfer-encoding"].iter().any(|name| value(&headers, name).is_some());
        if first.starts_with("POST") && !has_length {
            return stream.write_all(b"HTTP/1.1 411 Length Required\r\ncontent-length: 0\r\n\r\n").await;
        }
        let content = if is_early { String::new() } else { body(&mut stream, &headers, false).await? };
        received.lock().unwrap().insert(case, format!("{first} {:?} {content:?}", shown(&headers)));
        stream.write_all(response.replace([PAUSE, EARLY], "").as_bytes()).await?;
        if is_early {
            body(&mut stream, &headers, false).await?;
        }
        if response.ends_with(PAUSE) {
            return Ok(());
        }
    }
}

/// Sends a request, and describes the responses. `is_served` tells whether the application has made them.
async fn responses(port: u16, request: &str, is_served: impl Fn() -> bool) -> io::Result<String> {
    let mut stream = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await?);
    let (first, mut rest) = request.split_once(PAUSE).unwrap_or((request, ""));
    // A proxy may refuse the request before its end.
    let _ = stream.write_all(first.as_bytes()).await;
    let mut seen = String::new();
    loop {
        let status = line(&mut stream).await?[9..12].to_owned();
        let headers = lines(&mut stream).await?;
        if status == "100" {
            stream.write_all(std::mem::take(&mut rest).as_bytes()).await?;
        } else if status.starts_with('1') {
            seen += &format!("{status} {:?} ", shown(&headers));
        } else if !is_served() || matches!(status.as_str(), "502" | "503") {
            return Ok(status);
        } else {
            let has_body = !request.starts_with("HEAD") && !matches!(status.as_str(), "204" | "304");
            let content = if has_body { body(&mut stream, &headers, true).await? } else { String::new() };
            // A client with a part of its request left has to know whether it can use the connection again.
            let end = value(&headers, "connection").filter(|_| !rest.is_empty());
            return Ok(format!("{seen}{status} {:?} {content:?} {end:?}", shown(&headers)));
        }
    }
}

#[tokio::test]
async fn requests_and_responses_pass_as_directly_or_as_through_envoy() {
    let paths = Paths::start().await;
    let cases = cases();
    let received = Received::default();
    let all = Arc::new(Vec::from_iter(cases.iter().map(|case| case.2.clone())));
    let kept = Arc::clone(&received);
    let direct = serve(move |stream| application(stream, Arc::clone(&all), Arc::clone(&kept))).await;
    let through = async |pair| paths.to(direct, Protocol::Http, &pair).await;
    let running = [through([Envoy, Envoy]).await, through([Own(1), Own(1)]).await];
    let page = std::fs::read_to_string(repository().join("docs/book/reference/proxy.md")).unwrap().to_lowercase();
    let table = page.split("## differences from envoy").nth(1).unwrap().split("\n## ").next().unwrap();
    let mut wrong = Vec::new();
    for (number, (name, request, _)) in cases.iter().enumerate() {
        let observe = async |port: u16| {
            let case = format!("{number} {port}");
            let end = if request.contains('\r') { "\r\n" } else { "\n" };
            let request = request.replacen(end, &format!("{end}x-case: {case}{end}"), 1);
            let at_server = || received.lock().unwrap().get(&case).cloned();
            // A client that calls directly waits in vain for a 100 that the server does not send.
            let patience = if port == direct && request.contains("expect") { SECOND } else { 30 * SECOND };
            let at_client = timeout(patience, responses(port, &request, || at_server().is_some())).await;
            format!("{:?} -> {:?}", at_server(), at_client.map(|seen| seen.map_err(|_| "cut")))
        };
        let directly = observe(direct).await;
        let envoy = observe(running[0].port).await;
        let own = observe(running[1].port).await;
        let is_named = table.contains(&format!("| {} |", name.to_lowercase()));
        if ((own == directly && !AS_ENVOY.contains(name)) || own == envoy) == is_named || own.contains("Elapsed") {
            wrong.push(format!(
                "{name} (in the manual: {is_named})\n  direct {directly}\n  Envoy  {envoy}\n  own    {own}"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn a_user_reaches_the_same_instance_through_both_proxies() {
    let paths = Paths::start().await;
    let service = paths.service(Protocol::Http).await;
    let mut instances = Vec::new();
    for name in ["a", "b", "c"] {
        let backend = Backend::http(name).await;
        instances.push((paths.instance(&service, backend.port, &Own(1)).await, backend));
    }
    let callers = [paths.caller(&service, &Envoy).await, paths.caller(&service, &Own(1)).await];
    let field = |field: &str, name: &str| json!({ "Field": field, "FieldValue": name });
    let all =
        json!([field("cookie", "id"), field("query_parameter", "q"), { "SourceIP": true }, field("header", "x-user")]);
    let one = json!([field("header", "x-user")]);
    let cases =
        [("ring_hash", &one, "abc"), ("maglev", &all, "abc"), ("ring_hash", &all, "abc"), ("maglev", &one, "ab")];
    for (policy, hashed, wanted) in cases {
        let balancer = json!({ "Policy": policy, "HashPolicies": hashed });
        let entry = json!({ "Kind": "service-resolver", "Name": service, "LoadBalancer": balancer });
        assert_eq!(paths.agent.send("PUT", "/v1/config?enforced=30s", entry.to_string()).await.status, 200);
        let mut reached = Vec::new();
        for (caller, port) in &callers {
            let mut client = Http1::to(*port);
            let mut names = String::new();
            if !wanted.contains('c') {
                instances[2].1.fail(Failure::Status);
                until("the failing instance is ejected", 30 * SECOND, async || {
                    client.get("/").await.unwrap();
                    caller.sum_of_stats("ejections_active").await > 0
                })
                .await;
            }
            for user in 0..60 {
                let name = format!("user-{user}");
                let cookie = format!("id=\"{user}\"");
                let headers = [("x-user", name.as_str()), ("cookie", &cookie), ("x-user", "second")];
                let reply = client.send("GET", &format!("/?q=a%20{user}"), &headers[..=user % 3]).await.unwrap();
                names.push_str(&reply.text()[..1]);
            }
            reached.push(names);
        }
        assert_eq!(reached[0], reached[1], "{balancer}");
        assert!(wanted.chars().all(|name| reached[0].contains(name)), "{reached:?}");
    }
}
