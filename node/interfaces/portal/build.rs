//! Lists the runbooks, so that the console has each of them compiled in.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    const FOLDER: &str = "../../../ops/runbooks";
    println!("cargo::rerun-if-changed={FOLDER}");
    let mut rows = Vec::new();
    for entry in fs::read_dir(FOLDER)? {
        let file = entry?.file_name();
        if let Some(name) = file.to_str().and_then(|file| file.strip_suffix(".md")) {
            let path = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/{FOLDER}/{name}.md")"#);
            rows.push(format!("({name:?}, include_str!({path})),\n"));
        }
    }
    rows.sort();
    let list = Path::new(&env::var("OUT_DIR")?).join("runbooks.rs");
    Ok(fs::write(list, format!("&[{}]", rows.concat()))?)
}
