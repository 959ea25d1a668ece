//! The end of the story in `second_factor.rs`. The portal has one name, with the addresses of all nodes. A browser stays
//! signed in while they fail, and signs out at the last one.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Page, Zone};

use super::portal::{LAPTOP, PHONE};
use crate::people::inbox::{fill_in, new_code, web};
use crate::{DOMAIN, JOE, NAME, PASSWORD, sign_in};

const HOST: &str = "portal.holdfast.test";
const NAME_SERVER: &str = "127.0.0.53";
const ADDRESSES: [(&str, &str); 3] = [
    ("n1", "127.0.0.11"),
    ("n2", "127.0.0.12"),
    ("n3", "127.0.0.13"),
];

const SMALL_PHONE: (u32, u32) = (375, 667);
const DRAFT: &str = "Half a thought";

fn must(program: &str, arguments: &str) {
    let status = Command::new(program).args(arguments.split(' ')).status();
    assert!(status.expect(program).success(), "{program} {arguments}");
}

/// Windows that open from now on ask this server.
fn publish_addresses(sandbox: &Sandbox) -> Zone {
    let server = format!("{NAME_SERVER}:53").parse().expect("an address");
    let zone = Zone::at(server, Duration::from_secs(3600));
    let records = ADDRESSES.map(|(_, address)| format!("{HOST}. A {address}"));
    zone.says(&records.join("\n"));
    let file = sandbox.folder().expect("a folder").join("resolv.conf");
    fs::write(&file, format!("nameserver {NAME_SERVER}\n")).expect("a file");
    must(
        "mount",
        &format!("--bind {} /etc/resolv.conf", file.display()),
    );
    zone
}

/// Until this is called, the address refuses connections.
fn open_port_443(sandbox: &Sandbox, (node, address): (&str, &str)) {
    let portal = sandbox.node(node).portal.expect("a portal");
    let rule = format!("-t nat -A OUTPUT -p tcp -d {address} --dport 443 -j DNAT --to {portal}");
    must("iptables", &rule);
}

/// Its address is silent from now on. That of a node that is only killed refuses connections.
fn lose_machine(sandbox: &mut Sandbox, node: &str) {
    let port = sandbox.node(node).portal.expect("a portal").port();
    sandbox.kill(node);
    must(
        "iptables",
        &format!("-A INPUT -p tcp --dport {port} -j DROP"),
    );
}

pub(super) fn stay_and_sign_out(sandbox: &mut Sandbox, browser: &Browser) {
    let file = sandbox.folder().expect("a folder").join("password");
    let file = file.to_str().expect("a path");
    sandbox.must(
        "n1",
        &["account", "password", NAME, "--password-file", file],
    );
    let admin = web(sandbox, "n1").sign_in(NAME, PASSWORD);
    fill_in(&admin, &format!("/d/{DOMAIN}/inboxes"), &[("do", "on")]);
    let code = new_code(&admin, "joe");

    // The browser can only choose the node that fails first.
    let _zone = publish_addresses(sandbox);
    let [first, second, last] = ADDRESSES;
    open_port_443(sandbox, first);
    let (page, at) = (browser.open(PHONE, true), format!("https://{HOST}"));
    sign_in(&page, &at);
    ask_for_a_link(&page, &at);
    open_port_443(sandbox, second);
    open_port_443(sandbox, last);
    lose_machine(sandbox, first.0);
    page.go(&format!("{at}/account"));
    page.expect("API tokens");
    page.go(&format!("{at}/inbox/enter?address={JOE}&code={code}"));
    page.expect("Code from your link");
    page.press("Open my inbox");
    page.follow("Write");
    page.fill("textarea[name=text]", DRAFT);
    wait_for("the draft", || has_draft(&page).then_some(()));

    sandbox.kill(second.0);
    leave_the_inbox(&page, &at);
    page.go(&format!("{at}/account"));
    page.expect("API tokens");
    sign_out_quickly(&page, "Sign out", "in this browser only");
    page.look("signed-out-without-quorum", [LAPTOP, PHONE]);
    page.go(&format!("{at}/account"));
    page.expect("Forgot password?");
    assert_eq!(page.complaints(), [""; 0]);
}

fn ask_for_a_link(page: &Page<'_>, at: &str) {
    page.go(&format!("{at}/inbox/enter"));
    page.expect("Mail me a link");
    page.imitate(SMALL_PHONE, false);
    let is_in_view = "const button = document.querySelector('[formaction$=link]'); \
        return button.getBoundingClientRect().bottom <= innerHeight";
    assert_eq!(page.run(is_in_view), true);
    page.fill("input[name=address]", "nobody@example.test");
    page.press("Mail me a link");
    page.expect("No new link comes while 3 that you have asked for are unused");
    page.look("inbox-link-requested", [LAPTOP, PHONE]);
}

fn has_draft(page: &Page<'_>) -> bool {
    let stored = page.run("return JSON.stringify(localStorage)");
    stored.to_string().contains(DRAFT)
}

fn leave_the_inbox(page: &Page<'_>, at: &str) {
    const BUTTON: &str = "Sign out and revoke my link";
    page.press("Sign out");
    page.expect("Sign out?");
    // A sign-out that fails keeps the draft.
    page.run("document.querySelector('main [name=key]').value = 'of an earlier sign-in'");
    page.press(BUTTON);
    page.expect("Nothing was changed");
    assert!(has_draft(page));

    sign_out_quickly(page, BUTTON, "could not revoke the session");
    wait_for("no draft", || (!has_draft(page)).then_some(()));
    page.look("inbox-signed-out", [LAPTOP, PHONE]);
    page.go(&format!("{at}/inbox"));
    page.expect("Open my inbox");
}

fn sign_out_quickly(page: &Page<'_>, button: &str, warning: &str) {
    let begun = Instant::now();
    page.press(button);
    page.expect(warning);
    assert!(begun.elapsed() < Duration::from_secs(15));
}
