//! Pinned texts: a change of what operators read must also change these files.

use std::fs;

use crate::alone::repository;

/// Compares a text with a file. With `BLESS=1`, writes the text into the file instead. Read the change before you
/// commit it.
pub(crate) fn assert_as_in(file: &str, said: &str) {
    assert_as_in_repository(&format!("node/interfaces/cli/tests/it/{file}"), said);
}

/// The same, for a path from the root of the repository.
pub(crate) fn assert_as_in_repository(file: &str, said: &str) {
    let file = repository().join(file);
    if std::env::var_os("BLESS").is_some() {
        fs::write(&file, said).expect("written");
        return;
    }
    let pinned = fs::read_to_string(&file).unwrap_or_default();
    let mut lines = said.lines().zip(pinned.lines()).enumerate();
    let differs = lines.find(|(_, (said, pinned))| said != pinned);
    if let Some((at, (said, pinned))) = differs {
        panic!(
            "{}:{}: pinned is\n{pinned}\nand said was\n{said}\nBLESS=1 writes the file anew",
            file.display(),
            at + 1
        );
    }
    assert_eq!(
        said.lines().count(),
        pinned.lines().count(),
        "lines of {}",
        file.display()
    );
}
