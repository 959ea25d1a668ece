//! No code is compiled again and again, and plain `cargo test` starts no cluster.

use crate::{files, read, sources};

/// Each crate that awaits an `async fn` compiles it again, with all that it awaits. A function that returns a
/// `BoxFuture` is compiled once, in its own crate and at that crate's level of optimization.
const EXPORTED_ASYNC_LINES_MAX: usize = 20;

#[test]
fn a_large_async_function_leaves_its_crate_as_a_boxed_future() {
    let mut faults = Vec::new();
    for (path, _) in sources("node") {
        // No release has the simulated machine.
        if path.ends_with("/simulated.rs") {
            continue;
        }
        for name in large_async_functions(&read(&path)) {
            faults.push(format!("{path}: let `{name}` return a BoxFuture"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn only_large_exported_functions_without_type_parameters_need_a_box() {
    let is_found = |head: &str, lines| {
        let text = format!("{head} {{\n{}}}\n", "    step().await;\n".repeat(lines));
        large_async_functions(&text) == ["run"]
    };
    assert!(is_found("pub async fn run(a: u8)", 21));
    assert!(is_found("pub async fn run<'a>(\n    a: &'a u8,\n)", 21));
    assert!(!is_found("pub async fn run(a: u8)", 20));
    assert!(!is_found("pub(crate) async fn run(a: u8)", 21));
    assert!(!is_found("pub async fn run<T>(a: T)", 21));
    assert!(!is_found("pub async fn run(a: impl Copy)", 21));
}

/// Generic functions are left out: their caller compiles them, with or without a box.
fn large_async_functions(text: &str) -> Vec<&str> {
    let found = text
        .match_indices("pub async fn ")
        .filter_map(|(at, words)| {
            let indent = text[..at].rsplit('\n').next()?;
            let (head, rest) = text[at + words.len()..].split_once("{\n")?;
            let (body, _) = rest.split_once(&format!("\n{indent}}}\n"))?;
            let (name, _) = head.split_once('(')?;
            let is_generic = name.contains(char::is_uppercase) || head.contains("impl ");
            let is_large = body.lines().count() > EXPORTED_ASYNC_LINES_MAX;
            name.split('<').next().filter(|_| is_large && !is_generic)
        });
    found.collect()
}

#[test]
fn a_change_to_the_cluster_compiles_no_test_of_a_pure_crate() {
    let folders = crate::PURE.iter().map(|(folder, _)| *folder);
    for folder in folders.chain(["node/tests/fuzz"]) {
        let manifest = read(&format!("{folder}/Cargo.toml"));
        for name in ["holdfast-cluster", "holdfast-fixtures"] {
            assert!(!manifest.contains(name), "{folder} depends on {name}");
        }
    }
}

#[test]
fn plain_cargo_names_the_tests_with_real_nodes_and_leaves_them_out() {
    for program in ["it", "stories", "programs"] {
        let paths = files(&format!("cluster-tests/tests/{program}"));
        for path in paths.iter().filter(|path| path.ends_with(".rs")) {
            assert!(
                !read(path).contains("#[test]\nfn "),
                "a test in {path} must say what it needs, at least #[ignore = \"needs ops/test\"]"
            );
        }
    }
}
