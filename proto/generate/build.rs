//! Compiles the contracts with protox: no `protoc` is needed to build.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../holdfast");
    let descriptors = protox::compile(["holdfast/fabric/v1/fabric.proto"], [".."])?;
    // Byte fields are views of the received message, not copies of it.
    let mut build = tonic_prost_build::configure().bytes(".");
    // Rare and large: each of a thousand results in a message would take their room.
    for reply in ["facts", "member", "scrub"] {
        build = build.boxed(format!(".holdfast.fabric.v1.DriveReply.reply.{reply}"));
    }
    build = build.boxed(".holdfast.fabric.v1.ExchangePart.content.read");
    build.compile_fds(descriptors)?;
    Ok(())
}
