//! What nodes say to each other: the messages and the service of `cluster.proto`.

include!(concat!(env!("OUT_DIR"), "/holdfast.cluster.v1.rs"));
