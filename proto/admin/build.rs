//! Compiles `admin.proto`, and lists the role of each call.

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;

fn main() -> Result<(), Box<dyn Error>> {
    for file in ["ledger.proto", "report.proto", "admin.proto"] {
        println!("cargo:rerun-if-changed=../{file}");
    }
    let files = protox::compile(["admin.proto"], [".."])?;
    let mut builder = tonic_prost_build::configure().bytes(".");
    let reports = files.file.iter().filter(|it| it.name() == "report.proto");
    for name in reports.flat_map(|it| &it.message_type).map(|it| it.name()) {
        let path = format!("::holdfast_report_proto::{name}");
        builder = builder.extern_path(format!(".holdfast.admin.v1.{name}"), path);
    }
    builder
        .extern_path(".holdfast.ledger.v1", "::holdfast_proto::ledger")
        .compile_fds(files)?;
    let out = std::env::var("OUT_DIR")?;
    Ok(std::fs::write(Path::new(&out).join("roles.rs"), roles()?)?)
}

/// The name and the option `role` of each call of `admin.proto`, as a Rust array.
fn roles() -> Result<String, Box<dyn Error>> {
    let pool = protox::Compiler::new([".."])?
        .open_file("admin.proto")?
        .descriptor_pool();
    let option = pool.get_extension_by_name("holdfast.admin.v1.role");
    let option = option.ok_or("admin.proto defines no option `role`")?;
    let mut rows = String::new();
    for service in pool.services() {
        for call in service.methods() {
            let name = call.name();
            match call.options().get_extension(&option).as_enum_number() {
                Some(role @ 1..) => writeln!(rows, "({name:?}, {role}),")?,
                _ => return Err(format!("the rpc {name} needs `option (role)`").into()),
            }
        }
    }
    Ok(format!("[{rows}]"))
}
