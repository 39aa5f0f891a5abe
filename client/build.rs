//! Generates the messages of version 0.2.0 from their frozen `.proto` files, and their conversions to and from the
//! current messages of `cairn-proto` (decision 44).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs};

use protox::prost_reflect::{FieldDescriptor, MessageDescriptor, OneofDescriptor};

const FROZEN: &str = "src/legacy/proto";
/// The Rust modules that contain the frozen and the current packages.
const OLD: &str = "crate::legacy";
const NEW: &str = "cairn_proto";

/// These messages and their parts pass through the library's calls. The others need no conversion.
const CONVERTED: [&str; 17] = [
    "fs.v1.Answer",
    "fs.v1.Cred",
    "fs.v1.Mutation",
    "fs.v1.Outcome",
    "fs.v1.Query",
    "control.v1.BalanceReply",
    "control.v1.BalanceRequest",
    "control.v1.EndSessionRequest",
    "control.v1.ForgetDatanodeRequest",
    "control.v1.GetLeaderReply",
    "control.v1.MembershipReply",
    "control.v1.MembershipRequest",
    "control.v1.ScrubReply",
    "control.v1.ScrubRequest",
    "control.v1.SetDatanodeRequest",
    "data.v1.ListReplicasReply",
    "data.v1.StatReplicaReply",
];

/// Methods of the namenode that have another name on the wire.
const WIRE_NAMES: [(&str, &str); 4] = [
    ("ClientStream", "Converse"),
    ("DatanodeStream", "Attend"),
    ("GetLeader", "WhoLeads"),
    ("QueryDashboard", "Look"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={FROZEN}");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut compiler = protox::Compiler::new([FROZEN])?;
    compiler.include_source_info(true).open_files(["fs.proto", "control.proto", "data.proto"])?;
    // These options determine public types, so they are frozen too.
    tonic_prost_build::configure()
        .bytes(".")
        .boxed(".cairn.fs.v1.ClusterStatus.work")
        .boxed(".cairn.fs.v1.ClusterStatus.compaction")
        .boxed(".cairn.fs.v1.Mutation.op.change_authority")
        .boxed(".cairn.fs.v1.Outcome.result.delegated_tree")
        .compile_fds(compiler.file_descriptor_set())?;

    let control = out.join("cairn.control.v1.rs");
    let mut code = fs::read_to_string(&control)?;
    for (name, on_wire) in WIRE_NAMES {
        code = code.replace(&format!(".Namenode/{name}\""), &format!(".Namenode/{on_wire}\""));
    }
    fs::write(control, code)?;

    let (pool, mut messages) = (compiler.descriptor_pool(), BTreeMap::new());
    for name in CONVERTED {
        collect(&pool.get_message_by_name(&format!("cairn.{name}")).ok_or(name)?, &mut messages);
    }
    Ok(fs::write(out.join("conversions.rs"), messages.values().map(convert_message).collect::<String>())?)
}

/// Adds a message and all messages that it contains.
fn collect(message: &MessageDescriptor, found: &mut BTreeMap<String, MessageDescriptor>) {
    if found.insert(message.full_name().to_owned(), message.clone()).is_none() {
        for part in message.fields().filter_map(|field| field.kind().as_message().cloned()) {
            collect(&part, found);
        }
    }
}

/// Returns the oneofs, without those that represent `optional` fields.
fn oneofs(message: &MessageDescriptor) -> impl Iterator<Item = OneofDescriptor> {
    message.oneofs().filter(|oneof| !oneof.is_synthetic())
}

/// Whether the current form of a message can contain a variant that the frozen one lacks.
fn is_fallible(message: &MessageDescriptor) -> bool {
    oneofs(message).next().is_some()
        || message.fields().any(|field| field.kind().as_message().is_some_and(is_fallible))
}

/// Returns the calls that convert a field to its current and to its frozen type. Scalars and bytes are moved.
fn calls(field: &FieldDescriptor) -> (&'static str, &'static str) {
    match field.kind().as_message() {
        None => ("", ""),
        Some(message) if is_fallible(message) => (".convert()", ".try_convert()?"),
        Some(_) => (".convert()", ".convert()"),
    }
}

fn convert_message(message: &MessageDescriptor) -> String {
    let package = message.package_name().split('.').nth(1).expect("a package is cairn.NAME.v1");
    let (mut code, mut new, mut old) = (String::new(), String::new(), String::new());
    let mut add = |name: &str, (to_new, to_old): (&str, &str)| {
        new += &format!("{name}: self.{name}{to_new}, ");
        old += &format!("{name}: self.{name}{to_old}, ");
    };
    for field in message.fields().filter(|field| field.containing_oneof().is_none_or(|of| of.is_synthetic()))
    {
        add(field.name(), calls(&field));
    }
    for oneof in oneofs(message) {
        add(oneof.name(), (".convert()", ".try_convert()?"));
        let path = format!("{package}::{}::{}", snake_case(message.name()), camel_case(oneof.name()));
        code += &convert_oneof(&oneof, &path);
    }
    let path = format!("{package}::{}", message.name());
    let new = format!("{NEW}::{path} {{ {new}..Default::default() }}");
    code + &implementations(&path, &new, &format!("{OLD}::{path} {{ {old}}}"), is_fallible(message))
}

fn convert_oneof(oneof: &OneofDescriptor, path: &str) -> String {
    let (mut new, mut old) = (String::new(), String::new());
    for field in oneof.fields() {
        let (variant, (to_new, to_old)) = (camel_case(field.name()), calls(&field));
        new += &format!("Self::{variant}(value) => {NEW}::{path}::{variant}(value{to_new}),\n");
        old += &format!("Self::{variant}(value) => {OLD}::{path}::{variant}(value{to_old}),\n");
    }
    old += &format!("_ => return Err(unknown_variant({path:?})),");
    implementations(path, &format!("match self {{\n{new}}}"), &format!("match self {{\n{old}}}"), true)
}

/// Returns both conversions of a type. `inline` keeps the compiler from generating code for unused ones.
fn implementations(path: &str, to_new: &str, to_old: &str, is_fallible: bool) -> String {
    let (old, new) = (format!("{OLD}::{path}"), format!("{NEW}::{path}"));
    let infallible = |from: &str, to: &str, body: &str| {
        format!("impl Convert<{to}> for {from} {{\n#[inline] fn convert(self) -> {to} {{ {body} }}\n}}\n")
    };
    let back = match is_fallible {
        true => format!(
            "impl TryConvert<{old}> for {new} {{\n\
             #[inline] fn try_convert(self) -> crate::Result<{old}> {{ Ok({to_old}) }}\n}}\n"
        ),
        false => infallible(&new, &old, to_old),
    };
    infallible(&old, &new, to_new) + &back
}

fn camel_case(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
