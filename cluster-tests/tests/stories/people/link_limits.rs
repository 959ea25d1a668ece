//! A customer gives a hundred mailboxes one stranger's address, and has their links mailed.

use holdfast_cluster_tests::harness::{PREVIOUS_LEVEL, Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Reply, Web, pass_midnight};

use super::inbox::{between, confirm_address, web};
use crate::{DOMAIN, NAME, PASSWORD, add_account, apart};

const INBOXES: &str = "/d/example.test/inboxes";

const COLLEAGUES: usize = 400;
const BAITS: usize = 100;
const PER_ADDRESS: usize = 5;

fn press(admin: &Web, path: &str, fields: &[(&str, &str)]) -> Reply {
    let page = admin.get(path).body;
    let key = between(&page, "name=\"key\" value=\"", '"');
    admin.send_form(path, &[&[("key", key)], fields].concat())
}

fn save_private_addresses(admin: &Web, lines: &str) {
    let table = format!("Email,Private email\n{lines}");
    admin.import_people(DOMAIN, &table).expect("saved people");
}

/// A hundred mailboxes, each with another spelling of the stranger's address.
fn baits(name: &str) -> String {
    let line = |number| format!("{name}-{number}@{DOMAIN},Vic+{number}@Stranger.test\n");
    (0..BAITS).map(line).collect()
}

fn mail_links(admin: &Web) -> Reply {
    admin.follow(&press_mail_links(admin))
}

fn press_mail_links(admin: &Web) -> Reply {
    // Before the upgrade is finalized, addresses need no confirmation.
    let page = admin.get(&format!("{INBOXES}/unconfirmed"));
    if !page.body.contains("mail-unconfirmed") {
        return press(admin, INBOXES, &[("do", "mail"), ("hours", "0")]);
    }
    let version = page.field("version").expect("a form");
    press(
        admin,
        INBOXES,
        &[
            ("do", "mail-unconfirmed"),
            ("version", &version),
            ("hours", "0"),
        ],
    )
}

#[track_caller]
fn says(reply: &Reply, text: &str) {
    assert!(reply.body.contains(text), "no {text:?} in {reply:?}");
}

/// Confirms the private address, if the work mailbox has got a request.
fn confirm(sandbox: &Sandbox, primary: &Mailbox, mailbox: &str) {
    sandbox.wait_until_empty();
    let mut requests = primary.received().into_iter();
    if let Some(request) = requests.find(|it| it.to == [format!("{mailbox}@{DOMAIN}")]) {
        confirm_address(&web(sandbox, "n1"), &request);
    }
}

fn ask_for_link(sandbox: &Sandbox, mailbox: &str) {
    let address = format!("{mailbox}@{DOMAIN}");
    let asked = web(sandbox, "n1").send_form("/inbox/link", &[("address", &address)]);
    assert_eq!(asked.code, 303);
}

fn mail_links_to_a_stranger(options: &[&str]) {
    let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
    primary.come_up();
    world.come_up();
    let relay = world.address().to_string();
    let options = [&["--relay", &relay], options].concat();
    let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &options);
    pass_midnight(&sandbox);
    add_account(&sandbox);
    let admin = web(&sandbox, "n1").sign_in(NAME, PASSWORD);
    assert_eq!(press(&admin, INBOXES, &[("do", "on")]).code, 303);
    let colleagues =
        (0..COLLEAGUES).map(|number| format!("p{number}@{DOMAIN},p{number}@home.test\n"));
    save_private_addresses(&admin, &(baits("prize") + &String::from_iter(colleagues)));
    // In a pause, people can ask for links as in an outage.
    sandbox.wait_until_empty();
    sandbox.must("n1", &["domain", "pause", DOMAIN, "--for", "1h"]);

    // Nothing goes out for a suspended domain.
    sandbox.must("n1", &["domain", "suspend", DOMAIN]);
    let refused = mail_links(&admin);
    says(&refused, "class=\"result bad\"");
    says(&refused, "and 495 more: the domain is suspended");
    let notify = ["notify", "add", "vic@stranger.test", "--domain", DOMAIN];
    let refused = sandbox.ask("n1", &notify);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("suspended"),
        "{refused:?}"
    );

    // Afterwards the company gets all its links at once, and the stranger a few. The page names the others.
    sandbox.must("n1", &["domain", "resume", DOMAIN]);
    let mailed = mail_links(&admin);
    says(&mailed, "405 links are on the way");
    says(&mailed, "and 90 more: one address gets at most 5");
    assert_eq!(
        mailed.body.matches("\nprize-").count() + 1,
        BAITS - PER_ADDRESS
    );
    world.wait_for(COLLEAGUES + PER_ADDRESS);

    // New mailboxes bring no new links, also after all the old ones have gone.
    for verb in ["off", "on"] {
        assert_eq!(press(&admin, INBOXES, &[("do", verb)]).code, 303);
    }
    sandbox.must("n1", &["domain", "pause", DOMAIN, "--end"]);
    save_private_addresses(&admin, &baits("bonus"));
    sandbox.wait_until_empty();
    sandbox.must("n1", &["domain", "pause", DOMAIN, "--for", "1h"]);
    sandbox.settle();
    let refused = mail_links(&web(&sandbox, "n2").sign_in(NAME, PASSWORD));
    says(&refused, "and 95 more: one address gets at most 5");

    // The owner of the address can still ask for one.
    confirm(&sandbox, &primary, "bonus-0");
    sandbox.must("n1", &["domain", "suspend", DOMAIN]);
    ask_for_link(&sandbox, "bonus-0");
    wait_for("the refusal of the request", || {
        let log = sandbox.log("n1");
        log.contains("was not mailed").then_some(())
    });
    sandbox.must("n1", &["domain", "resume", DOMAIN]);
    ask_for_link(&sandbox, "bonus-0");
    world.wait_for(COLLEAGUES + PER_ADDRESS + 1);
    sandbox.wait_until_empty();
    let received = world.received();
    assert_eq!(received.len(), COLLEAGUES + PER_ADDRESS + 1);
    for mail in &received {
        assert_eq!(
            mail.subject(),
            format!("Your inbox at {DOMAIN}, for when its mail server is down")
        );
    }
}

#[test]
#[ignore = "needs ops/test"]
fn a_stranger_gets_a_few_links_and_none_from_a_suspended_customer() {
    apart(|| mail_links_to_a_stranger(&[]));
}

#[test]
#[ignore = "needs ops/test"]
fn before_the_upgrade_is_finalized_the_limits_hold_without_confirmations() {
    apart(|| mail_links_to_a_stranger(&["--level", &PREVIOUS_LEVEL.to_string()]));
}
