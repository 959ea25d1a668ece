//! Compiles `report.proto`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../report.proto");
    Ok(prost_build::Config::new()
        .extern_path(".holdfast.ledger.v1", "::holdfast_proto::ledger")
        .compile_fds(protox::compile(["report.proto"], [".."])?)?)
}
