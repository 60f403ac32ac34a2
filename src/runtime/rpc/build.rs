//! Compiles `proto/orch.proto` to Rust without `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../../../proto/orch.proto");
    let descriptors = protox::compile(["../../../proto/orch.proto"], ["../../../proto"])?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    Ok(())
}
