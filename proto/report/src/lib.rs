//! The result types of the operators' reports: the messages of `report.proto`.

include!(concat!(env!("OUT_DIR"), "/holdfast.admin.v1.rs"));
