//! Compiles `cluster.proto`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../cluster.proto");
    let files = protox::compile(["cluster.proto"], [".."])?;
    Ok(tonic_prost_build::configure()
        .bytes(".")
        .compile_fds(files)?)
}
