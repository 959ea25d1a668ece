//! The clock was nine hours fast, and is corrected. The logged time stays ahead.

use std::fs;

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Mailbox, pass};
use serde_json::json;

use crate::people::inbox::{enter, fill_in, new_code, web};
use crate::{DOMAIN, JOE, NAME, PASSWORD, add_account, apart};

#[test]
#[ignore = "needs ops/test"]
fn new_links_work_after_a_fast_clock_was_corrected() {
    apart(|| {
        let sandbox = Sandbox::start(1, DOMAIN, Mailbox::new().address());
        add_account(&sandbox);
        let token = sandbox.operator_token("n1", "panel", &["--scope", "read,sign-in"]);
        let browser = web(&sandbox, "n1");
        let panel = web(&sandbox, "n1").with_token(&token);
        let signs_in_by_link = || {
            let path = format!("/api/v1/operator/accounts/{NAME}/sign-in-link");
            let link = panel.post(&path, &json!({})).json();
            let url = link["url"].as_str().unwrap_or_else(|| panic!("{link}"));
            let (_, code) = url.split_once("code=").expect("a code");
            browser
                .send_form("/enter", &[("code", code)])
                .cookie()
                .is_some()
        };
        pass(&sandbox, "9h");
        assert!(signs_in_by_link());

        fs::write(sandbox.folder().expect("a folder").join("clock"), "0").expect("a file");
        // A round begins with a look at the clock.
        assert!(
            sandbox
                .node("n1")
                .get("/sandbox/round")
                .is_ok_and(|page| page.is_ok)
        );
        assert!(signs_in_by_link(), "it counts as older than the last one");
        let admin = browser.clone().sign_in(NAME, PASSWORD);
        fill_in(&admin, "/d/example.test/inboxes", &[("do", "on")]);
        let for_eight_hours = new_code(&admin, "joe");
        assert!(enter(&browser, JOE, &for_eight_hours, 1).is_some());
    });
}
