//! Compiles `ledger.proto` with protox, so that no `protoc` is needed to build.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=ledger.proto");
    let files = protox::compile(["ledger.proto"], ["."])?;
    Ok(prost_build::Config::new().bytes(["."]).compile_fds(files)?)
}
