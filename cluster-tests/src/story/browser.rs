//! A browser without a screen, controlled over WebDriver (W3C): Debian's Chromium and its driver.

use std::cell::RefCell;
use std::fs;
use std::io::{BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::Reply;
use crate::harness::{PATIENCE, free_port, wait_for, wait_without_failing};

/// Without these, each window starts processes for an address bar and for extensions, which no test sees.
const NO_EXTRAS: [&str; 4] = [
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,InitialWebUI,WebUIReloadButton,\
     PreloadTopChromeWebUI,SpareRendererForSitePerProcess,RenderDocument,OptimizationHints,Translate",
    "--disable-extensions",
    "--disable-component-update",
    "--disable-component-extensions-with-background-pages",
];

/// The folder for pictures of pages, to look at after the tests.
fn pictures() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = target.unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../target"));
    target.join("pictures")
}

/// The script of axe-core, which finds what keeps people with disabilities from using a page.
fn axe() -> String {
    let home = || Path::new(&std::env::var_os("HOME").unwrap_or_default()).join(".cache");
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from);
    fs::read_to_string(cache.join("holdfast/axe-core/axe.min.js"))
        .expect("axe-core: `ops/set-up stories` installs it")
}

pub struct Browser {
    driver: Child,
    port: u16,
    /// Further arguments for each window.
    arguments: Vec<String>,
}

/// A window of the browser with its own cookies.
pub struct Page<'a> {
    browser: &'a Browser,
    session: String,
    barriers_found: RefCell<Vec<String>>,
}

impl Browser {
    pub fn start() -> Self {
        let port = free_port();
        let driver = Command::new("chromedriver")
            .arg(format!("--port={port}"))
            // The reader's clock differs from that of the nodes.
            .env("TZ", "Europe/Berlin")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("chromedriver starts: `ops/set-up stories` installs it");
        let browser = Self {
            driver,
            port,
            arguments: Vec::new(),
        };
        wait_for("chromedriver", || {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
        });
        browser
    }

    /// Its windows find this host of the test at this address.
    #[must_use]
    pub fn with_host(mut self, host: &str, address: IpAddr) -> Self {
        let rule = format!("--host-resolver-rules=MAP {host} {address}");
        self.arguments = vec![rule, "--no-proxy-server".to_owned()];
        self
    }

    /// Opens a new window, with width and height in pixels.
    pub fn open(&self, (width, height): (u32, u32), scripts: bool) -> Page<'_> {
        let size = format!("--window-size={width},{height}");
        let mut arguments = vec![
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--hide-scrollbars",
            "--disable-dev-shm-usage",
            &size,
        ];
        arguments.extend(NO_EXTRAS);
        arguments.extend(self.arguments.iter().map(String::as_str));
        let mut options = json!({"args": arguments});
        if !scripts {
            options["prefs"] = json!({"profile.managed_default_content_settings.javascript": 2});
        }
        let wanted = json!({
            "acceptInsecureCerts": true, "goog:chromeOptions": options,
            // The page may still be loading. `expect` waits for its text.
            "pageLoadStrategy": "none",
        });
        let begun = self.ask(
            "POST",
            "/session",
            &json!({"capabilities": {"alwaysMatch": wanted}}),
        );
        let session = begun["sessionId"].as_str().expect("a window").to_owned();
        Page {
            browser: self,
            session,
            barriers_found: RefCell::default(),
        }
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Value {
        let answer = self.try_ask(method, path, body);
        assert!(answer["error"].is_null(), "{method} {path}: {answer}");
        answer
    }

    fn try_ask(&self, method: &str, path: &str, body: &Value) -> Value {
        let text = if method == "POST" {
            body.to_string()
        } else {
            String::new()
        };
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).expect("the driver");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost:{}\r\nContent-Type: application/json\r\n\
             Connection: close\r\nContent-Length: {}\r\n\r\n{text}",
            self.port,
            text.len()
        );
        stream
            .write_all(request.as_bytes())
            .expect("the driver listens");
        let mut stream = BufReader::new(stream);
        let reply = Reply::read_head(&mut stream).expect("the driver answers");
        // The driver keeps the connection open in any case, so the length shows where the answer ends.
        let length = reply.header("content-length").expect("a length");
        let mut body = vec![0; length.parse().expect("a number")];
        stream.read_exact(&mut body).expect("the driver answers");
        let answer: Value = serde_json::from_str(&String::from_utf8_lossy(&body)).expect("JSON");
        answer["value"].clone()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        drop(self.driver.kill());
        drop(self.driver.wait());
    }
}

impl Drop for Page<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            // Keeps a picture of the page as it is instead of the expected one. The driver may be gone too.
            drop(catch_unwind(AssertUnwindSafe(|| self.picture_of_failure())));
        }
        let path = format!("/session/{}", self.session);
        self.browser.try_ask("DELETE", &path, &Value::Null);
        let barriers = self.barriers_found.take();
        for barrier in &barriers {
            eprintln!("{barrier}");
        }
        assert!(
            barriers.is_empty() || thread::panicking(),
            "pages have these barriers"
        );
    }
}

impl Page<'_> {
    fn post(&self, what: &str, body: &Value) -> Value {
        let path = format!("/session/{}/{what}", self.session);
        self.browser.ask("POST", &path, body)
    }

    fn get(&self, what: &str) -> Value {
        let path = format!("/session/{}/{what}", self.session);
        self.browser.ask("GET", &path, &Value::Null)
    }

    /// Presses the button with this text. Does not wait for the next page, because that page never ends.
    pub fn press_and_go_on(&self, text: &str) {
        let script = "const text = arguments[0]; \
            const buttons = [...document.querySelectorAll('button')]; \
            const button = buttons.find((button) => button.textContent.trim() === text); \
            setTimeout(() => button.click(), 0);";
        self.post("execute/sync", &json!({"script": script, "args": [text]}));
    }

    /// Returns when the old page is gone. The new one may still be loading.
    pub fn go(&self, url: &str) {
        self.send_command("Page.navigate", &json!({"url": url}));
    }

    pub fn url(&self) -> String {
        self.get("url").as_str().unwrap_or_default().to_owned()
    }

    /// All visible text.
    pub fn text(&self) -> String {
        let path = format!("/session/{}/element", self.session);
        let wanted = json!({"using": "css selector", "value": "body"});
        let found = self.browser.try_ask("POST", &path, &wanted);
        let Some(id) = id(&found) else {
            return String::new();
        };
        let path = format!("/session/{}/element/{id}/text", self.session);
        // The page may have changed in the meantime.
        let text = self.browser.try_ask("GET", &path, &Value::Null);
        text.as_str().unwrap_or_default().to_owned()
    }

    /// The text of the element that a CSS selector finds.
    pub fn read(&self, what: &str) -> String {
        let text = self.get(&format!("element/{}/text", self.find(what)));
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Types into the field that a CSS selector finds.
    pub fn fill(&self, field: &str, text: &str) {
        let element = self.find(field);
        self.post(&format!("element/{element}/clear"), &json!({}));
        self.post(&format!("element/{element}/value"), &json!({"text": text}));
    }

    pub fn click(&self, what: &str) {
        let element = self.find(what);
        self.post(&format!("element/{element}/click"), &json!({}));
    }

    /// Follows the first link whose text has this part.
    pub fn follow(&self, text: &str) {
        let element = self.find_by("partial link text", text);
        self.post(&format!("element/{element}/click"), &json!({}));
    }

    /// Follows a link to a file. Returns the name and the content that the browser saves.
    pub fn download(&self, link: &str) -> (String, Vec<u8>) {
        let folder = tempfile::tempdir().expect("a folder");
        let behaviour = json!({"behavior": "allow", "downloadPath": folder.path()});
        self.send_command("Browser.setDownloadBehavior", &behaviour);
        self.follow(link);
        wait_for("a download", || {
            let file = fs::read_dir(folder.path()).ok()?.next()?.ok()?;
            let name = file.file_name().into_string().ok()?;
            let is_complete = !name.ends_with(".crdownload") && !name.starts_with(".org.");
            Some((name, fs::read(file.path()).ok()?))
                .filter(|(_, it)| is_complete && !it.is_empty())
        })
    }

    /// Waits until the page's first frame shows the text. Returns all of its text.
    pub fn expect_in_frame(&self, text: &str) -> String {
        let frame = json!({"element-6066-11e4-a52e-4f735466cecf": self.find("iframe")});
        self.post("frame", &json!({"id": frame}));
        self.expect(text);
        let all = self.text();
        self.post("frame/parent", &json!({}));
        all
    }

    /// Runs a script in the page, and returns what it returns. The window must allow scripts.
    pub fn run(&self, script: &str) -> Value {
        self.post("execute/sync", &json!({"script": script, "args": []}))
    }

    /// Pastes the clipboard into the field that a CSS selector finds. Returns the field's value.
    pub fn paste(&self, field: &str) -> String {
        const CONTROL_V: &str = "\u{e009}v";
        self.fill(field, CONTROL_V);
        let value = self.get(&format!("element/{}/property/value", self.find(field)));
        value.as_str().unwrap_or_default().to_owned()
    }

    /// Presses the button with this text.
    pub fn press(&self, text: &str) {
        let wanted = format!("//button[normalize-space()='{text}']");
        let element = self.find_by("xpath", &wanted);
        self.post(&format!("element/{element}/click"), &json!({}));
    }

    fn find(&self, selector: &str) -> String {
        self.find_by("css selector", selector)
    }

    /// Waits for the element, because the page may still be loading.
    fn find_by(&self, using: &str, value: &str) -> String {
        let path = format!("/session/{}/element", self.session);
        let wanted = json!({"using": using, "value": value});
        wait_for(value, || {
            id(&self.browser.try_ask("POST", &path, &wanted)).map(str::to_owned)
        })
    }

    /// Waits until the page shows the text.
    ///
    /// # Panics
    /// The text does not appear. The message has the text of the page.
    pub fn expect(&self, text: &str) {
        let says_it = wait_without_failing(|| self.text().contains(text).then_some(()).ok_or(()));
        assert!(
            says_it.is_some(),
            "{} does not say {text:?}, but:\n{}",
            self.url(),
            self.text()
        );
    }

    /// Loads a page that does not update itself, until it shows the text.
    pub fn reload_until(&self, url: &str, text: &str) {
        wait_for(text, || {
            self.go(url);
            self.expect("Sign out");
            self.text().contains(text).then_some(())
        });
    }

    /// What the page's security policy has blocked, and failed scripts. A good page has none. Failed requests to a
    /// killed node do not count.
    pub fn complaints(&self) -> Vec<String> {
        let log = self.post("se/log", &json!({"type": "browser"}));
        let entries = log.as_array().cloned().unwrap_or_default();
        let text = |entry: &Value| entry["message"].as_str().unwrap_or_default().to_owned();
        let faults = ["Content Security Policy", "Uncaught"];
        let is_fault = |text: &String| faults.iter().any(|fault| text.contains(fault));
        entries.iter().map(text).filter(is_fault).collect()
    }

    /// Writes a picture whose name is the name of the test.
    fn picture_of_failure(&self) {
        let test = thread::current()
            .name()
            .unwrap_or("test")
            .replace("::", "-");
        let name = format!(
            "failed-{test}-{}",
            &self.session[..8.min(self.session.len())]
        );
        self.picture(&name);
        eprintln!("the page is in {}", pictures().join(name).display());
    }

    /// Writes a picture of the page.
    pub fn picture(&self, name: &str) {
        write_picture(name, &self.get("screenshot"));
    }

    /// Writes a picture of the page from its top to its end.
    pub fn whole_picture(&self, name: &str) {
        let whole = json!({"captureBeyondViewport": true, "optimizeForSpeed": true});
        write_picture(
            name,
            &self.send_command("Page.captureScreenshot", &whole)["data"],
        );
    }

    /// Takes pictures of the page on these screens, dark and light. It stays light, on the last screen.
    ///
    /// [Barriers](Self::barriers) fail the test when the window closes, so that one run shows those of all pages.
    pub fn look(&self, name: &str, screens: [(u32, u32); 2]) {
        let mut found = Vec::new();
        for screen @ (width, height) in screens {
            let device = if width < height { "phone" } else { "laptop" };
            for scheme in ["dark", "light"] {
                self.imitate(screen, scheme == "dark");
                let name = format!("{name}-{device}-{scheme}");
                self.whole_picture(&name);
                found.extend(self.barriers().iter().map(|it| format!("{name}: {it}")));
            }
        }
        self.barriers_found.borrow_mut().extend(found);
    }

    /// Shows the page as a device with this screen does.
    pub fn imitate(&self, (width, height): (u32, u32), is_dark: bool) {
        let screen =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.send_command("Emulation.setDeviceMetricsOverride", &screen);
        let scheme = if is_dark { "dark" } else { "light" };
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.send_command("Emulation.setEmulatedMedia", &media);
    }

    /// The findings of axe-core, and elements that are wider than the screen. The window must allow scripts.
    pub fn barriers(&self) -> Vec<String> {
        if self.run("return window.axe === undefined") == true {
            self.run(&axe());
        }
        // In closed details, Chromium can report the size that an element had on the previous screen. So their
        // content is measured while they are open.
        let found = self.run(
            "const isCut = (it) => it.checkVisibility() && it.getBoundingClientRect().right > innerWidth;
            const cutNow = () => [...document.querySelectorAll('body *')].filter(isCut);
            const [cutAtFirst, closed] = [cutNow(), document.querySelectorAll('details:not([open])')];
            for (const details of closed) details.open = true;
            const cut = [...new Set([...cutAtFirst, ...cutNow()])].slice(0, 3);
            for (const details of closed) details.open = false;
            return axe.run({resultTypes: ['violations']}).then((result) => [
                ...result.violations.flatMap((rule) =>
                    rule.nodes.map((node) => `${rule.id} at ${node.html}: ${node.failureSummary}`)),
                ...cut.map((it) => `beyond the screen: ${it.outerHTML.slice(0, 100)}`),
            ]);",
        );
        serde_json::from_value(found).expect("a list of findings")
    }

    /// Sends a command of Chromium's own protocol.
    fn send_command(&self, command: &str, parameters: &Value) -> Value {
        self.post(
            "goog/cdp/execute",
            &json!({"cmd": command, "params": parameters}),
        )
    }
}

/// `taken`: a PNG file in base64.
fn write_picture(name: &str, taken: &Value) {
    let bytes = STANDARD
        .decode(taken.as_str().unwrap_or_default())
        .unwrap_or_default();
    assert!(bytes.starts_with(b"\x89PNG"), "no picture");
    fs::create_dir_all(pictures()).expect("a folder");
    fs::write(pictures().join(format!("{name}.png")), bytes).expect("a picture");
}

/// The id of an element in WebDriver's format.
fn id(found: &Value) -> Option<&str> {
    found.get("element-6066-11e4-a52e-4f735466cecf")?.as_str()
}
