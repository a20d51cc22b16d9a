//! Compiles the protocol files without `protoc`: protox parses them, prost and tonic write Rust.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    // The protocol gains calls. With default stubs, an implementation of its trait keeps compiling.
    compile(&["../../proto/tfplugin6.proto"], true)?;
    compile(&["../../proto/go_plugin.proto", "../../proto/grpc_health.proto"], false)
}

fn compile(files: &[&str], has_default_stubs: bool) -> Result<(), Box<dyn Error>> {
    for file in files {
        println!("cargo::rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["../../proto"])?;
    tonic_prost_build::configure()
        .build_client(true)
        .build_server(true)
        .build_transport(false)
        .generate_default_stubs(has_default_stubs)
        .bytes(".")
        .compile_fds(descriptors)?;
    Ok(())
}
