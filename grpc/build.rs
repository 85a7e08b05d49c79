//! Generates the messages and the client from the schema in `proto/`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let schema = protox::compile(["service.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::Codec")
        .build_server(false)
        .compile_fds(schema)?;
    println!("cargo::rerun-if-changed=proto");
    Ok(())
}
