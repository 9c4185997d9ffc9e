//! A mock agent that sends scripted responses in order and records the requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crate::script::Exchange;

pub(crate) struct MockAgent {
    address: SocketAddr,
    ended: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Exchange>>,
}

impl MockAgent {
    /// Starts a mock agent that sends these responses. Further requests get status 599.
    pub(crate) fn start(answers: Vec<Exchange>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let ended = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&ended);
        let thread = std::thread::spawn(move || serve(&listener, answers, &seen));
        Self { address, ended, thread }
    }

    pub(crate) fn address(&self) -> String {
        self.address.to_string()
    }

    /// Stops the agent, and returns the recorded requests and the unused responses.
    pub(crate) fn finish(self) -> Vec<Exchange> {
        self.ended.store(true, Ordering::SeqCst);
        // `serve` checks `ended` only after it has accepted a connection, so open one.
        drop(TcpStream::connect(self.address));
        self.thread.join().unwrap()
    }
}

fn serve(listener: &TcpListener, answers: Vec<Exchange>, ended: &AtomicBool) -> Vec<Exchange> {
    let mut answers = answers.into_iter();
    let mut exchanges = Vec::new();
    for stream in listener.incoming() {
        if ended.load(Ordering::SeqCst) {
            break;
        }
        let mut stream = stream.unwrap();
        let request = read(&stream);
        // The mock has not joined with a token, and scripts leave out the question for that.
        if request.starts_with("GET /v1/agent/service-tokens") {
            stream.write_all(b"HTTP/1.1 404 x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").unwrap();
            continue;
        }
        let unwritten =
            || Exchange { answer: "599 the script has no response for this request".to_owned(), ..Exchange::default() };
        let Exchange { headers, answer, .. } = answers.next().unwrap_or_else(unwritten);
        let (status, body) = answer.split_once(' ').unwrap_or((&answer, ""));
        let more: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let length = body.len();
        let head = format!("HTTP/1.1 {status} x\r\n{more}Content-Length: {length}\r\nConnection: close\r\n\r\n");
        stream.write_all(format!("{head}{body}").as_bytes()).unwrap();
        exchanges.push(Exchange { request, headers, answer });
    }
    exchanges.extend(
        answers.map(|answer| Exchange { request: "(no request was sent for this response)".to_owned(), ..answer }),
    );
    exchanges
}

/// Reads a command's HTTP request and formats it in one line.
fn read(stream: &TcpStream) -> String {
    let mut reader = BufReader::new(stream);
    let mut head = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        let line = line.trim_end().to_owned();
        if line.is_empty() {
            break;
        }
        head.push(line);
    }
    let header = |name: &str| {
        let found =
            head.iter().filter_map(|line| line.split_once(": ")).find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.to_owned())
    };
    let length = header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    let target = head[0].trim_end_matches(" HTTP/1.1").to_owned();
    let token = header("x-consul-token").map(|token| format!(" (token {token})")).unwrap_or_default();
    let proof = header("authorization").map(|proof| format!(" (authorization {proof})")).unwrap_or_default();
    let body = String::from_utf8_lossy(&body).into_owned();
    format!("{target}{token}{proof} {body}").trim_end().to_owned()
}
