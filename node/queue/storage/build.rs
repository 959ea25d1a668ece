//! Refuses a RocksDB that `ops/dev/rocksdb` compiled from other sources than those in Cargo.lock, because cargo does
//! not compare them.

use std::path::Path;

fn main() -> Result<(), String> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    // Not set if cargo compiles RocksDB itself.
    let Ok(library) = std::env::var("ROCKSDB_LIB_DIR") else {
        return Ok(());
    };
    let sources = std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").map_err(|e| e.to_string())?;
    let name = |path: &str| {
        Path::new(path)
            .file_name()
            .map(|name| name.to_string_lossy().into_owned())
    };
    let (built, wanted) = (
        name(&library).unwrap_or_default(),
        name(&sources).unwrap_or_default(),
    );
    // A library from another source is not checked.
    if built.starts_with("librocksdb-sys-") && !built.starts_with(&format!("{wanted}-")) {
        return Err(format!(
            "{library} was compiled from other sources than {wanted}: run ops/set-up, then build again"
        ));
    }
    Ok(())
}
