//! The operators' API: the messages and the service of `admin.proto`.

pub use holdfast_report_proto::*;
use prost::Message as _;
use tonic::metadata::MetadataValue;

include!(concat!(env!("OUT_DIR"), "/holdfast.admin.v1.rs"));

/// Each call, with the [`Role`](holdfast_proto::ledger::Role) that a remote operator needs for it.
pub const ROLES: &[(&str, i32)] = &include!(concat!(env!("OUT_DIR"), "/roles.rs"));

impl ErrorDetail {
    const KEY: &str = "holdfast-error-bin";

    pub fn from_status(status: &tonic::Status) -> Option<Self> {
        Self::decode(status.metadata().get_bin(Self::KEY)?.to_bytes().ok()?).ok()
    }

    pub fn attach_to(&self, status: &mut tonic::Status) {
        let value = MetadataValue::from_bytes(&self.encode_to_vec());
        status.metadata_mut().insert_bin(Self::KEY, value);
    }
}
