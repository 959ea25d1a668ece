//! libFuzzer calls the target that the variable `HOLDFAST_FUZZ_TARGET` names; see `ops/dev/fuzz`.
#![no_main]

#[path = "../../../../queue/cluster/src/fuzz.rs"]
mod fuzz;
#[path = "../../tests/cost/lists.rs"]
mod lists;
mod membership;
#[allow(dead_code, reason = "the targets need a part of it")]
mod raft;

use std::sync::LazyLock;
use std::time::Instant;

use holdfast_fuzz::cost::PARSERS;

use libfuzzer_sys::fuzz_target;

type Target = Box<dyn Fn(&[u8]) + Send + Sync>;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("HOLDFAST_FUZZ_TARGET").unwrap_or_default();
    let mut all = PARSERS.iter().chain([&lists::LISTS]);
    if let Some(parsers) = all.find(|it| it.name == name) {
        return Box::new(|recipe| {
            parsers.check_memory(recipe, |read| allocation_counter::measure(read).bytes_max);
            parsers.check_time(recipe, |read| {
                let begun = Instant::now();
                read();
                begun.elapsed()
            });
        });
    }
    Box::new(match name.as_str() {
        "logged" => fuzz::logged,
        "snapshot" => fuzz::snapshot,
        _ => {
            let target = holdfast_fuzz::TARGETS.iter().find(|t| t.name == name);
            target.expect("HOLDFAST_FUZZ_TARGET names a target").run
        }
    })
});

fuzz_target!(|data: &[u8]| TARGET(data));
