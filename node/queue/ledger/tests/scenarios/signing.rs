//! The question about a domain's keys.

use holdfast_ledger::query;

use crate::Stage;
use crate::words::{domain, since};

impl Stage {
    pub(crate) fn signing_answers(&self, words: &[&str]) -> Option<Vec<String>> {
        let ["keys", name] = words else {
            return None;
        };
        let keys = query::signing_keys(&self.kv, &domain(name)).unwrap();
        let private = query::private_key(&self.kv, &domain(name)).unwrap();
        let active = private.map(|key| format!("{} signs with {:?}", key.selector, key.pkcs8));
        let waiting = keys.waiting.iter().map(|key| match keys.ready_at() {
            Some(at) => format!("{} may sign from {}", key.selector, since(at)),
            None => format!("{} waits for the DNS", key.selector),
        });
        let retired = keys.retired.iter().map(|key| {
            let until = since(key.needed_until.unwrap());
            format!("{} is needed until {until}", key.selector)
        });
        Some(active.into_iter().chain(waiting).chain(retired).collect())
    }
}
