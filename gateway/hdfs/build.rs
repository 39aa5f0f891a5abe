//! Compiles the `.proto` files in pure Rust: no `protoc` is needed to build.

fn main() {
    println!("cargo:rerun-if-changed=proto");
    let files = ["rpc.proto", "hdfs.proto", "namenode.proto", "datatransfer.proto"];
    let descriptors = protox::compile(files, ["proto"]).expect("the .proto files compile");
    prost_build::Config::new()
        .bytes(["."])
        .compile_fds(descriptors)
        .expect("code is generated from the descriptors");
}
