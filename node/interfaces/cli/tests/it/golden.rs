//! Pinned texts: a change of what operators read must also change these files.

use std::fs;
use std::path::Path;

/// Compares a text with a file. With `BLESS=1`, writes the text into the file instead. Read the change before you
/// commit it.
pub(crate) fn assert_as_in(file: &str, said: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/it")
        .join(file);
    if std::env::var_os("BLESS").is_some() {
        fs::write(&file, said).expect("written");
        return;
    }
    let pinned = fs::read_to_string(&file).unwrap_or_default();
    let mut lines = said.lines().zip(pinned.lines()).enumerate();
    let differs = lines.find(|(_, (said, pinned))| said != pinned);
    if let Some((at, (said, pinned))) = differs {
        panic!(
            "{}:{}: pinned is\n{pinned}\nand said was\n{said}",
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
