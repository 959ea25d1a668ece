//! A client of a node's portal over HTTPS, from any address of this machine, with `openssl s_client`.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::process::ChildStdout;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use serde_json::Value;

use super::secure::{Ended, Secure};

/// The cookie that takes the confirmation of a form to the next page.
const CONFIRMATION: &str = "__Host-holdfast-done=";

/// A client.
#[derive(Clone, Debug)]
pub struct Web {
    to: SocketAddr,
    from: Option<IpAddr>,
    /// The request line with the client's credentials.
    who: String,
}

/// The answer.
#[derive(Clone, Debug)]
pub struct Reply {
    pub code: u16,
    pub head: String,
    pub body: String,
}

impl Reply {
    /// Reads up to the body, which stays empty.
    pub(super) fn read_head(from: &mut impl BufRead) -> io::Result<Self> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &line(from)?;
        }
        let code = head.split(' ').nth(1).unwrap_or_default();
        Ok(Self {
            code: code.parse().map_err(io::Error::other)?,
            head: head.trim_end().to_owned(),
            body: String::new(),
        })
    }

    /// The value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = headers.find(|(found, _)| found.eq_ignore_ascii_case(name))?;
        Some(value.trim())
    }

    fn cookies(&self) -> impl Iterator<Item = &str> {
        let headers = self.head.lines().filter_map(|line| line.split_once(':'));
        let cookies = headers.filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
        cookies.filter_map(|(_, value)| value.trim().split(';').next())
    }

    /// The cookie that the answer sets, apart from a confirmation: `NAME=VALUE`.
    pub fn cookie(&self) -> Option<&str> {
        self.cookies().find(|it| !it.starts_with(CONFIRMATION))
    }

    /// The cookie with the confirmation. Its value is empty if the answer deletes it.
    pub fn confirmation(&self) -> Option<&str> {
        self.cookies().find(|it| it.starts_with(CONFIRMATION))
    }

    /// The text of the page's confirmation or error. Empty: it has none.
    pub fn outcome(&self) -> String {
        let (_, rest) = self.body.split_once("id=\"outcome\"").unwrap_or_default();
        let mut texts = rest.split('<').filter_map(|tag| tag.split_once('>'));
        let text = texts.find_map(|(_, text)| Some(text.trim()).filter(|it| !it.is_empty()));
        unescaped(text.unwrap_or_default())
    }

    /// The value of the page's first field with this name.
    ///
    /// # Errors
    /// The page has none.
    pub fn field(&self, name: &str) -> Result<String, String> {
        let found = self.body.split_once(&format!("name=\"{name}\" value=\""));
        let value = found.and_then(|(_, rest)| rest.split('"').next());
        let value = value.ok_or_else(|| format!("no field {name}: {self:?}"))?;
        Ok(unescaped(value))
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("no JSON: {self:?}"))
    }
}

/// Undoes the escaping of a template.
pub fn unescaped(html: &str) -> String {
    let unescape =
        |text: String, sign: u8| text.replace(&format!("&#{sign};"), &char::from(sign).to_string());
    b"\"'<>&".iter().copied().fold(html.to_owned(), unescape)
}

/// A page that stays open until this is dropped.
pub struct OpenPage {
    _client: Ended,
    said: Arc<Mutex<String>>,
}

impl OpenPage {
    /// The text that has arrived so far.
    pub fn text(&self) -> String {
        let said = self.said.lock();
        said.clone()
    }
}

impl Web {
    /// A client without credentials.
    pub fn new(to: SocketAddr) -> Self {
        Self {
            to,
            from: None,
            who: String::new(),
        }
    }

    /// Connects from this address of the machine.
    #[must_use]
    pub fn from(self, address: IpAddr) -> Self {
        Self {
            from: Some(address),
            ..self
        }
    }

    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        Self {
            who: format!("Authorization: Bearer {token}\r\n"),
            ..self
        }
    }

    /// `cookie`: `NAME=VALUE`.
    #[must_use]
    pub fn with_cookie(self, cookie: &str) -> Self {
        Self {
            who: format!("Cookie: {cookie}\r\n"),
            ..self
        }
    }

    /// The same browser, when a page of another site makes the request.
    #[must_use]
    pub fn on_another_site(mut self) -> Self {
        self.who += "Origin: https://other.test\r\nSec-Fetch-Site: cross-site\r\n";
        self
    }

    /// The same browser, when its page at `path` makes the request.
    #[must_use]
    pub fn on_page(&self, path: &str) -> Self {
        let (mut web, to) = (self.clone(), self.to);
        web.who += &format!("Referer: https://{to}{path}\r\nSec-Fetch-Site: same-origin\r\n");
        web
    }

    /// Signs in, as a browser does.
    #[must_use]
    pub fn sign_in(self, name: &str, password: &str) -> Self {
        self.try_sign_in(name, password)
            .unwrap_or_else(|why| panic!("{why}"))
    }

    pub(crate) fn try_sign_in(self, name: &str, password: &str) -> Result<Self, String> {
        let reply = self.try_send_form("/sign-in", &[("name", name), ("password", password)])?;
        let cookie = reply.cookie();
        Ok(self.with_cookie(cookie.ok_or_else(|| format!("no session: {reply:?}"))?))
    }

    pub fn get(&self, path: &str) -> Reply {
        self.send("GET", path, "", "")
    }

    pub fn post(&self, path: &str, body: &Value) -> Reply {
        self.send("POST", path, "application/json", &body.to_string())
    }

    /// A request with any method.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> Reply {
        self.send(method, path, "application/json", &body.to_string())
    }

    pub fn send_form(&self, path: &str, fields: &[(&str, &str)]) -> Reply {
        self.send("POST", path, FORM, &encoded(fields))
    }

    /// Sends a form, and returns the page that the browser shows next.
    pub fn submit(&self, path: &str, fields: &[(&str, &str)]) -> Reply {
        self.follow(&self.send_form(path, fields))
    }

    /// Follows a redirect, with the cookies that it sets. Any other reply is returned as it is.
    pub fn follow(&self, reply: &Reply) -> Reply {
        let Some(to) = reply.header("location") else {
            return reply.clone();
        };
        // The first cookie with a name counts.
        let cookies = reply.cookies().map(|it| format!("Cookie: {it}\r\n"));
        let web = Self {
            who: String::from_iter(cookies) + &self.who,
            ..self.clone()
        };
        web.get(to.split('#').next().unwrap_or_default())
    }

    /// Uploads a table of a domain's people, and saves the proposal. People who are missing in it are removed.
    ///
    /// # Errors
    /// The list is not saved, or that is not known.
    pub fn import_people(&self, domain: &str, table: &str) -> Result<(), String> {
        self.import_people_with(domain, table, &[])
    }

    /// Like [`Self::import_people`], with answers to the questions of the preview.
    ///
    /// # Errors
    /// The same.
    pub fn import_people_with(
        &self,
        domain: &str,
        table: &str,
        answers: &[(&str, &str)],
    ) -> Result<(), String> {
        let path = format!("/d/{domain}/inboxes/people");
        let key = self.try_send("GET", &path, "", "")?.field("key")?;
        let (before, after) = around_file(&[("key", &key), ("do", "propose")], "people.csv");
        let proposal = self.try_send("POST", &path, MULTIPART, &(before + table + after))?;
        let fields = [
            ("do", "save"),
            ("key", &key),
            ("version", &proposal.field("version")?),
            ("list", &proposal.field("list")?),
            ("remove_missing", "yes"),
        ];
        match self.try_send_form(&path, &[&fields, answers].concat())? {
            saved if saved.code == 303 && saved.confirmation().is_some() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    /// Presses a button on the page at `page`, and keeps the answer from `path` open.
    pub fn press_and_stay(&self, page: &str, path: &str) -> OpenPage {
        let key = self.get(page).field("key").expect("a form");
        let request = self.request("POST", path, FORM, &encoded(&[("key", &key)]));
        let (client, mut lines) = self.ask(&request);
        let said: Arc<Mutex<String>> = Arc::default();
        let heard = said.clone();
        thread::spawn(move || {
            let mut line = String::new();
            while lines.read_line(&mut line).is_ok_and(|length| length > 0) {
                let mut heard = heard.lock();
                heard.push_str(&line);
                line.clear();
            }
        });
        OpenPage {
            _client: client,
            said,
        }
    }

    /// Announces a form of this length, and sends only `sent` bytes of it.
    pub(crate) fn announce(&self, path: &str, bytes: usize, sent: usize) -> OpenPage {
        let head = self.request("POST", path, FORM, "");
        let head = head.replace("Content-Length: 0", &format!("Content-Length: {bytes}"));
        let (client, _) = self.ask(&(head + &"a".repeat(sent)));
        OpenPage {
            _client: client,
            said: Arc::default(),
        }
    }

    pub(crate) fn try_send_form(
        &self,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Result<Reply, String> {
        self.try_send("POST", path, FORM, &encoded(fields))
    }

    fn send(&self, method: &str, path: &str, kind: &str, body: &str) -> Reply {
        self.try_send(method, path, kind, body)
            .unwrap_or_else(|why| panic!("{why}"))
    }

    /// For a node that may be down.
    pub(crate) fn try_send(
        &self,
        method: &str,
        path: &str,
        kind: &str,
        body: &str,
    ) -> Result<Reply, String> {
        let (_client, mut lines) = self.ask(&self.request(method, path, kind, body));
        let mut reply = Reply::read_head(&mut lines)
            .map_err(|why| format!("{method} {path}: no answer: {why}"))?;
        lines.read_to_string(&mut reply.body).expect("an answer");
        Ok(reply)
    }

    /// Uses HTTP/1.0, where the end of the connection is the end of the answer.
    fn request(&self, method: &str, path: &str, kind: &str, body: &str) -> String {
        let to = self.to;
        let who = &self.who;
        let length = body.len();
        format!(
            "{method} {path} HTTP/1.0\r\nHost: {to}\r\n{who}Content-Type: {kind}\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        )
    }

    fn ask(&self, request: &str) -> (Ended, BufReader<ChildStdout>) {
        let mut session = Secure::open(self.from, self.to, &[]);
        // Without a connection there is no answer either.
        drop(session.out.write_all(request.as_bytes()));
        (session.client, session.lines)
    }
}

pub(super) fn line(from: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    match from.read_line(&mut line)? {
        0 => Err(ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}

pub(super) const FORM: &str = "application/x-www-form-urlencoded";
pub(crate) const MULTIPART: &str = "multipart/form-data; boundary=between-the-fields";

/// What a [`MULTIPART`] form has before and after the content of its file.
pub(crate) fn around_file(fields: &[(&str, &str)], file_name: &str) -> (String, &'static str) {
    const PART: &str = "--between-the-fields\r\nContent-Disposition: form-data; name=";
    let field = |(name, value): &(&str, &str)| format!("{PART}\"{name}\"\r\n\r\n{value}\r\n");
    let fields = String::from_iter(fields.iter().map(field));
    let before = format!("{fields}{PART}\"file\"; filename=\"{file_name}\"\r\n\r\n");
    (before, "\r\n--between-the-fields--\r\n")
}

pub(super) fn encoded(fields: &[(&str, &str)]) -> String {
    let escape = |text: &str| -> String {
        text.bytes()
            .map(|byte| match byte {
                b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => char::from(byte).to_string(),
                _ => format!("%{byte:02X}"),
            })
            .collect()
    };
    let pairs: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("{}={}", escape(name), escape(value)))
        .collect();
    pairs.join("&")
}
