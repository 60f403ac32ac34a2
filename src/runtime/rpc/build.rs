//! Compiles `proto/orch.proto` to Rust without `protoc`.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;

#[expect(clippy::disallowed_methods, reason = "a build script is not simulated")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../../../proto/orch.proto");
    let descriptors = protox::compile(["../../../proto/orch.proto"], ["../../../proto"])?;

    let services = descriptors.file.iter().flat_map(|file| &file.service);
    let methods = services.flat_map(|service| &service.method);
    let messages: BTreeSet<&str> =
        methods.flat_map(|method| [method.input_type(), method.output_type()]).collect();
    let mut list = Vec::new();
    for message in messages {
        writeln!(list, "call_message!({});", message.trim_start_matches(".orch.v1."))?;
    }
    std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("call_messages.rs"), list)?;

    let builder = tonic_prost_build::configure().bytes(".");
    builder.codec_path("crate::codec::MessageCodec").compile_fds(descriptors)?;
    Ok(())
}
