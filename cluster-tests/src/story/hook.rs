//! A receiver of webhooks. It checks signatures with the reference library of Standard Webhooks.
//!
//! The path decides the answer: `/hangs` gives none, `/moved` redirects to `/new`, `/shaky` fails at the first request
//! with each id and is slow at the others, and any other path accepts.

use std::io::{self, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;
use standardwebhooks::Webhook;

use super::http_server;
use crate::harness::wait_for;

/// Long enough for a node to die before it has the answer.
const SLOW: Duration = Duration::from_millis(700);

#[derive(Clone, Debug)]
pub struct Request {
    pub at: Instant,
    pub path: String,
    pub id: String,
    pub body: String,
    /// With a secret that the receiver has got.
    pub is_signed: bool,
}

impl Request {
    /// `Null`: the body is no JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

#[derive(Default)]
struct Inside {
    secrets: Vec<Webhook>,
    requests: Vec<Request>,
}

/// It stops listening when it is dropped.
pub struct Hook {
    address: SocketAddr,
    inside: Arc<Mutex<Inside>>,
}

impl Hook {
    pub fn at(address: IpAddr) -> Self {
        let listener = TcpListener::bind((address, 0)).expect("a port");
        let address = listener.local_addr().expect("an address");
        let inside: Arc<Mutex<Inside>> = Arc::default();
        http_server::listen(listener, Arc::downgrade(&inside), |stream, inside| {
            // A node may die at any time.
            drop(thread::spawn(move || serve(&stream, &inside)));
        });
        Self { address, inside }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub fn trust(&self, secret: &str) {
        self.inside
            .lock()
            .secrets
            .push(Webhook::new(secret).expect("a secret"));
    }

    pub fn requests(&self, path: &str) -> Vec<Request> {
        let all = &self.inside.lock().requests;
        all.iter().filter(|it| it.path == path).cloned().collect()
    }

    /// The first request to this path that has this text.
    pub fn wait_for(&self, path: &str, text: &str) -> Request {
        wait_for(&format!("{text:?} at {path}"), || {
            self.requests(path)
                .into_iter()
                .find(|it| it.body.contains(text))
        })
    }
}

fn serve(mut stream: &TcpStream, inside: &Mutex<Inside>) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    let (path, headers, body) = http_server::read_request(&mut BufReader::new(stream))?;
    let id = headers
        .get("webhook-id")
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default()
        .to_owned();
    let mut known = inside.lock();
    let is_signed = known
        .secrets
        .iter()
        .any(|secret| secret.verify(body.as_bytes(), &headers).is_ok());
    let is_new = !known
        .requests
        .iter()
        .any(|it| it.id == id && it.path == path);
    known.requests.push(Request {
        at: Instant::now(),
        path: path.clone(),
        id,
        body,
        is_signed,
    });
    drop(known);
    let answer = match path.as_str() {
        "/hangs" => return stream.read(&mut [0]).map(drop),
        "/moved" => "307 Temporary Redirect\r\nlocation: /new",
        "/gone" => "410 Gone",
        "/busy" => "429 Too Many Requests\r\nretry-after: 7200",
        "/shaky" if is_new => "503 Service Unavailable",
        "/shaky" => {
            thread::sleep(SLOW);
            "200 OK"
        }
        _ => "200 OK",
    };
    stream.write_all(http_server::answer("1.1", answer, "").as_bytes())
}
