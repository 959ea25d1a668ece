//! A customer's programs use tokens. Each token allows exactly what it says, at every node.

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Web, offer, send};
use serde_json::{Value, json};

use crate::{BOB, DOMAIN, JOE, NAME, add_account, apart, subjects, wait_until_queued};

/// Creates a token for the account. Returns it and its id.
fn token(sandbox: &Sandbox, scope: &str) -> (String, String) {
    let add = ["account", "token", "add", NAME, "--scope", scope];
    let made = sandbox.must("n1", &add);
    let text = |name: &str| made[name].as_str().expect("text").to_owned();
    (text("token"), text("id"))
}

fn program(sandbox: &Sandbox, node: &str, token: &str) -> Web {
    Web::new(sandbox.node(node).portal.expect("a portal")).with_token(token)
}

#[test]
#[ignore = "needs ops/test"]
fn programs_do_what_their_tokens_say_and_no_more_at_any_node() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let others = mailbox.address().to_string();
        sandbox.set_up("n1", &["domain", "add", "other.test", "--primary", &others]);
        for subject in ["one", "two"] {
            assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, subject).code, 250);
        }
        let (reader, reader_id) = token(&sandbox, "read");
        let (starter, _) = token(&sandbox, "deliver");
        let (full_token, _) = token(&sandbox, "read,mail,settings");
        let of = |what: &str| format!("/api/v1/domains/{DOMAIN}{what}");

        // Without a valid token, or for another account's domains, a request learns nothing.
        let stranger = Web::new(sandbox.node("n2").portal.expect("a portal"));
        assert_eq!(stranger.get(&of("")).code, 401);
        let guessed = program(&sandbox, "n2", "holdfast_guessed");
        assert_eq!(guessed.get(&of("")).code, 401);
        let reads = |node: &str| program(&sandbox, node, &reader);
        let known = wait_for("the token at another node", || {
            let known = reads("n3").get("/api/v1/domains");
            (known.code == 200).then(|| known.json())
        });
        assert_eq!(
            known["domains"].as_array().map(Vec::len),
            Some(1),
            "{known}"
        );
        assert_eq!(known["domains"][0]["queued"], 2, "{known}");
        assert_eq!(reads("n3").get("/api/v1/domains/other.test").code, 404);

        // A token for reading allows nothing else.
        for (path, order) in [
            (of("/deliver"), json!({})),
            (of("/mail"), json!({"how": "delete", "ids": ["x"]})),
            (of("/recipients"), json!({"add": ["joe"]})),
        ] {
            assert_eq!(reads("n2").post(&path, &order).code, 403, "{path}");
        }
        // A token for starting deliveries does not allow reading.
        assert_eq!(
            program(&sandbox, "n2", &starter).get(&of("/mail")).code,
            403
        );

        // The list has useful details, and can be searched.
        let list = |q: &str| -> Vec<Value> {
            let found = reads("n2")
                .get(&of(&format!("/mail?state=queued&q={q}")))
                .json();
            found["mail"].as_array().expect("a list").clone()
        };
        let all = wait_for("when it is tried next", || {
            let all = list("");
            let is_known = all.len() == 2 && all[0]["next_try_at"].is_string();
            is_known.then_some(all)
        });
        assert_eq!(all[0]["subject"], "one", "{all:?}");
        let two = list("TWO");
        assert_eq!(two.len(), 1, "{two:?}");
        assert_eq!(two[0]["to"][0], JOE);
        assert!(list("three").is_empty());

        // A filter that is not known is refused: what is listed may be deleted next.
        for query in ["state=kept", "stat=refused", "limit=many", "after=x"] {
            let refused = reads("n2").get(&of(&format!("/mail?{query}")));
            assert_eq!(refused.code, 422, "{query}: {refused:?}");
            assert_eq!(refused.json()["code"], "invalid", "{query}");
        }
        for word in ["on_hold", "deleted", "refused"] {
            let found = reads("n2").get(&of(&format!("/mail?state={word}")));
            assert_eq!(found.json()["mail"], json!([]), "{word}");
        }
        assert_eq!(reads("n2").get("/api/v1/").json()["code"], "not_found");
        let wrong_method = reads("n2").post(&of(""), &json!({}));
        assert_eq!(wrong_method.json()["code"], "method_not_allowed");
        let state = reads("n2").get("/api/v1/domains/Example.TEST").json();
        assert_eq!(state["state"], "holding", "{state}");
        assert_eq!(state["queued"], 2, "{state}");
        assert_eq!(state["given_back"], 0, "{state}");
        assert!(state["given_back_since"].is_string(), "{state}");
        assert!(state["oldest_at"].is_string(), "{state}");

        // A message is put on hold at a node that is then killed. The others know it.
        let full_access = program(&sandbox, "n1", &full_token);
        let order = json!({"how": "hold", "ids": [two[0]["id"]]});
        assert_eq!(full_access.post(&of("/mail"), &order).json()["messages"], 1);
        let listed = json!({"add": ["joe"], "mode": "listed"});
        assert_eq!(full_access.post(&of("/recipients"), &listed).code, 200);
        sandbox.kill("n1");
        wait_for("the list at another node", || {
            let answer = offer(sandbox.node("n2").smtp, BOB, "missing@example.test", 100);
            (answer.code == 451).then_some(())
        });

        mailbox.come_up();
        let started = program(&sandbox, "n2", &starter).post(&of("/deliver"), &json!({}));
        assert_eq!(started.code, 200, "{started:?}");
        let outcome = &started.json()["outcome"];
        assert!(
            outcome == "delivered" || outcome == "delivering",
            "{started:?}"
        );
        assert_eq!(subjects(&mailbox.wait_for(1)), ["one"]);
        let full_access = program(&sandbox, "n3", &full_token);
        let order = json!({"how": "release", "ids": [two[0]["id"]]});
        assert_eq!(full_access.post(&of("/mail"), &order).json()["messages"], 1);
        assert_eq!(subjects(&mailbox.wait_for(2)), ["one", "two"]);

        // A removed token is invalid at every node.
        sandbox.must("n2", &["account", "token", "remove", NAME, &reader_id]);
        for node in ["n2", "n3"] {
            wait_for("the token's end", || {
                (program(&sandbox, node, &reader).get(&of("")).code == 401).then_some(())
            });
        }
        wait_until_queued(&sandbox, "n2", 0);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn guesses_at_two_nodes_lock_an_account_at_all_of_them() {
    apart(|| {
        let mailbox = Mailbox::new();
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let file = sandbox.folder().expect("a folder").join("password");
        let password = fs::read_to_string(file).expect("a password");
        let attempt = |node: &str, password: &str| {
            let web = Web::new(sandbox.node(node).portal.expect("a portal"));
            web.send_form("/sign-in", &[("name", NAME), ("password", password)])
                .code
        };
        let works = |node: &str| {
            wait_for("the account", || {
                (attempt(node, &password) == 303).then_some(())
            });
        };
        works("n3");
        for node in ["n1", "n2", "n1", "n2", "n1"] {
            assert_eq!(attempt(node, "guessed"), 401);
        }
        // Now even the right token is invalid, at every node.
        for node in ["n3", "n1"] {
            assert_eq!(attempt(node, &password), 401, "{node}");
        }
        sandbox.must("n2", &["account", "unlock", NAME]);
        works("n3");
    });
}
