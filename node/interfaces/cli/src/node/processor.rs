//! The instructions that the processor must have. RocksDB is compiled for them (`ops/dev/rocksdb`), and the process
//! would crash without them.

use crate::failure::Failure;

/// Server processors from Intel have these since 2010, and from AMD since 2011.
#[cfg(target_arch = "x86_64")]
pub(crate) fn check() -> Result<(), Failure> {
    if std::arch::is_x86_feature_detected!("sse4.2")
        && std::arch::is_x86_feature_detected!("pclmulqdq")
    {
        return Ok(());
    }
    Err(Failure::new(
        "this processor is too old for holdfast",
        "it has no SSE4.2 or no PCLMULQDQ, which the checksums need",
    )
    .fix("use a processor made since 2011, or a virtual machine whose processor type is not \"kvm64\" or \"qemu64\""))
}

/// On other processors, RocksDB checks for itself.
#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn check() -> Result<(), Failure> {
    Ok(())
}
