//! The check for barriers, on which the stories with pages rely.

use holdfast_cluster_tests::story::Browser;

use crate::apart;
use crate::customer::portal::{LAPTOP, PHONE};

#[test]
#[ignore = "needs ops/test"]
fn closed_details_count_as_beyond_the_screen_only_if_their_content_is() {
    apart(|| {
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let beyond_the_screen = || -> Vec<String> {
            let element = |it: &String| it.strip_prefix("beyond the screen: ").map(str::to_owned);
            page.barriers().iter().filter_map(element).collect()
        };
        page.go(
            "data:text/html,<details><summary>Rules</summary><ul><li>fits</li></ul>\
             <p style='width: 600px'>wide</p></details>",
        );
        page.expect("Rules");
        assert_eq!(beyond_the_screen(), [""; 0]);

        page.imitate(PHONE, false);
        // As a live page does.
        page.run("document.querySelector('li').firstChild.nodeValue = 'fits still'");
        page.picture("closed-details");
        assert_eq!(beyond_the_screen(), [r#"<p style="width: 600px">wide</p>"#]);
        assert_eq!(
            page.run("return document.querySelector('details').open"),
            false
        );
    });
}
