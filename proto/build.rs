//! Compiles `conclave/v1/*.proto` with protox, so that no system `protoc` is needed. Also lists the
//! schema's fields and methods, which `tests/contract.rs` checks for breaking changes.

use std::path::PathBuf;

use protox::prost_reflect::DescriptorPool;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const FILES: [&str; 5] = [
        "conclave/v1/storage.proto",
        "conclave/v1/peer.proto",
        "conclave/v1/promotion.proto",
        "conclave/v1/split.proto",
        "conclave/v1/client.proto",
    ];
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    let directory = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    std::fs::write(directory.join("contract.txt"), contract(&pool))?;
    let mut client = protox::Compiler::new(["."])?;
    client.include_imports(true).open_file("conclave/v1/client.proto")?;
    std::fs::write(directory.join("client.bin"), client.encode_file_descriptor_set())?;
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        // A stream has one large start message and many smaller chunks.
        .boxed("conclave.v1.SnapshotPart.part.start")
        // They carry a client's token and values in plaintext.
        .skip_debug(["conclave.v1.ForwardedRequest", "conclave.v1.ForwardedReply"])
        .compile_fds(descriptors)?;
    Ok(())
}

/// One line for each field, enum value and method.
fn contract(pool: &DescriptorPool) -> String {
    let mut lines = Vec::new();
    for field in pool.all_messages().flat_map(|message| message.fields().collect::<Vec<_>>()) {
        let label = if field.is_list() {
            "repeated "
        } else if field.supports_presence() && field.kind().as_message().is_none() {
            "optional "
        } else {
            ""
        };
        let (name, number, kind) = (field.full_name(), field.number(), field.kind());
        lines.push(format!("{name} = {number}: {label}{kind:?}\n"));
    }
    for value in pool.all_enums().flat_map(|all| all.values().collect::<Vec<_>>()) {
        lines.push(format!("{} = {}\n", value.full_name(), value.number()));
    }
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let (name, input, output) = (method.full_name(), method.input(), method.output());
        let stream = |streams| if streams { "stream " } else { "" };
        let request = format!("{}{}", stream(method.is_client_streaming()), input.full_name());
        let response = format!("{}{}", stream(method.is_server_streaming()), output.full_name());
        lines.push(format!("{name}: {request} -> {response}\n"));
    }
    lines.sort();
    lines.concat()
}
