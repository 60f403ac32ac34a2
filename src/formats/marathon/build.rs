//! Compiles `proto/marathon.proto` to Rust without `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../../../proto/marathon.proto");
    let descriptors = protox::compile(["../../../proto/marathon.proto"], ["../../../proto"])?;
    prost_build::Config::new().bytes(["."]).compile_fds(descriptors)?;
    Ok(())
}
