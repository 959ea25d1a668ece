//! The benchmark's command line. All steps share it, so their options must not have equal names.

use std::process::Command;

#[test]
fn the_step_commands_names_a_file_of_cases_that_it_cannot_read() {
    let ended = Command::new(env!("CARGO_BIN_EXE_holdfast-bench"))
        .args("--holdfast none --seed 1 --case-file missing.txt commands".split(' '))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(1), "{errors}");
    assert!(errors.contains("missing.txt"), "{errors}");
}
