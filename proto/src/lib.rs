//! The protobuf messages of the on-disk formats, the peer protocol and the client API, and the
//! error codes with their HTTP status, gRPC status and retry rule.
//!
//! This crate defines data, not behavior. A field's tag is never changed or reused.

mod error_code;

pub use conclave_codes::{Notice, Reason};
pub use error_code::{ErrorCode, Retry};

/// The encoded `FileDescriptorSet` of the client API, for gRPC reflection.
pub const CLIENT_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/client.bin"));

/// Protobuf messages and services of `conclave/v1/*.proto`, as prost and tonic generate them.
///
/// The messages that carry a client's token and values in plaintext have no `Debug`:
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_proto::v1::ForwardedRequest>();
/// ```
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_proto::v1::ForwardedReply>();
/// ```
/// ```
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_proto::v1::ForwardRequest>();
/// ```
#[expect(missing_docs, reason = "the comments of the .proto files are the documentation")]
#[expect(clippy::allow_attributes_without_reason, reason = "generated code")]
#[expect(clippy::too_many_lines, reason = "generated code")]
pub mod v1 {
    tonic::include_proto!("conclave.v1");
}
