//! The `#[test]` of `tests/cluster/`. `tests/cluster/support/isolation.rs` has the code that it calls.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Declares a test whose body runs through `crate::support::isolation::run`.
///
/// The test of the function `NAME` is `NAME::long_suite`, because the harness selects tests only by their names. With
/// `#[test(smoke)]` it is `NAME::smoke`, and so part of the quick suite.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let suite = match arguments.to_string().as_str() {
        "" => "long_suite",
        "smoke" => "smoke",
        other => panic!("#[test({other})] is unknown; write #[test] or #[test(smoke)]"),
    };

    let mut attributes: Vec<TokenTree> = item.into_iter().collect();
    let keyword = attributes.iter().position(|token| token.to_string() == "fn").expect("a function");
    let function = attributes.split_off(keyword);
    let name = function[1].to_string();

    // The harness reads attributes such as `#[ignore]` from the test, not from its body.
    let mut test = code("#[::core::prelude::v1::test]");
    test.extend(attributes);
    test.extend(code(&format!(
        "fn {suite}() {{ crate::support::isolation::run(concat!(module_path!(), \"::{suite}\"), super::{name}) }}"
    )));

    let mut items = TokenStream::from_iter(function);
    items.extend(code(&format!("mod {name}")));
    items.extend([TokenTree::from(Group::new(Delimiter::Brace, test))]);
    items
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("valid tokens")
}
