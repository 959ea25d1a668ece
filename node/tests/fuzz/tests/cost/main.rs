//! No parser needs more memory than some times its input.

mod lists;

use std::path::Path;

use holdfast_fuzz::cost::PARSERS;

const MUTATIONS: u64 = 40;

#[test]
fn the_memory_of_every_parser_is_bounded_by_its_input() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    for parsers in PARSERS.iter().chain([&lists::LISTS]) {
        for recipe in parsers.recipes(&corpus, MUTATIONS) {
            parsers.check_memory(&recipe, |read| allocation_counter::measure(read).bytes_max);
        }
    }
}
