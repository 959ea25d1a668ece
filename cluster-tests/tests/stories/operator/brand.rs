//! Customers see their provider, in the portal and in every message.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Browser, Hook, Mailbox, Web};

use crate::customer::portal::{LAPTOP, PHONE};
use crate::{DOMAIN, JOE, add_account, apart, portal, sign_in};

/// An orange square, as a PNG file.
const LOGO: &str =
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAIAAACQd1PeAAAADElEQVR4nGP4v4oBAARVAaqO6A7OAAAAAElFTkSuQmCC";

#[test]
#[ignore = "needs ops/test"]
fn the_portal_and_all_messages_have_the_providers_name_logo_colour_and_contact() {
    apart(|| {
        let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        world.come_up();
        let sandbox = Sandbox::start_with(
            3,
            DOMAIN,
            primary.address(),
            &["--relay", &world.address().to_string()],
        );
        add_account(&sandbox);
        let logo = sandbox.folder().expect("a folder").join("logo.png");
        fs::write(&logo, STANDARD.decode(LOGO).expect("base64")).expect("a file");
        sandbox.must(
            "n1",
            &[
                "brand",
                "--name",
                "Sun & <Sons>",
                "--logo",
                logo.to_str().expect("a path"),
            ],
        );
        // Text in this colour could not be read on white.
        sandbox.must(
            "n2",
            &["brand", "--colour", "#ffaa00", "--contact", "help@sun.test"],
        );

        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        sign_in(&page, &portal(&sandbox, "n2"));
        for (name, size, is_dark) in [("laptop", LAPTOP, false), ("phone", PHONE, true)] {
            page.imitate(size, is_dark);
            page.expect("Sun & <Sons>");
            page.expect("help@sun.test");
            page.picture(&format!("brand-{name}"));
            assert_eq!(page.barriers(), [""; 0], "{name}");
        }
        assert_eq!(page.complaints(), [""; 0]);
        for path in ["/sign-in", "/no-such-page"] {
            let text = Web::new(sandbox.node("n2").portal.expect("a portal"))
                .get(path)
                .body;
            assert!(
                text.contains("/logo?") && !text.contains("Holdfast"),
                "{text}"
            );
        }

        sandbox.must(
            "n2",
            &["notify", "add", "ann@home.test", "--domain", DOMAIN],
        );
        sandbox.must(
            "n2",
            &["domain", "setup", DOMAIN, "--for", "postfix", "--test", JOE],
        );
        for mail in [world.wait_for(1), primary.wait_for(1)].concat() {
            for part in [
                "From: \"Sun & <Sons>\"",
                "help@sun.test",
                "Content-Type: image/png",
                "text/html",
            ] {
                assert!(mail.text.contains(part), "{part}: {}", mail.text);
            }
        }
        let hook = Hook::at(std::net::Ipv4Addr::LOCALHOST.into());
        let target = [&hook.url("/"), "--domain", DOMAIN];
        sandbox.must(
            "n2",
            &[
                &["notify", "add"],
                &target[..],
                &["--private-addresses", "allow"],
            ]
            .concat(),
        );
        sandbox.must("n2", &[&["notify", "test"], &target[..]].concat());
        hook.wait_for("/", "Sun & <Sons>, help@sun.test");
    });
}
