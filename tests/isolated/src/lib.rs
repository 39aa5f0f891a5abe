//! The `#[test]` of `tests/cluster/`. `tests/cluster/isolation.rs` has the code that it calls.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Declares a test whose body runs through `crate::isolation::run`.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    assert!(arguments.is_empty(), "#[test] takes no arguments");
    let mut signature: Vec<TokenTree> = function.into_iter().collect();
    let body = signature.pop().expect("a function has a body");
    let name = signature.iter().skip_while(|token| token.to_string() != "fn").nth(1).expect("a function");

    let mut call_arguments = code(&format!("concat!(module_path!(), \"::{name}\"), ||"));
    call_arguments.extend([body]);
    let mut call = code("crate::isolation::run");
    call.extend([TokenTree::from(Group::new(Delimiter::Parenthesis, call_arguments))]);

    let mut test = code("#[::core::prelude::v1::test]");
    test.extend(signature);
    test.extend([TokenTree::from(Group::new(Delimiter::Brace, call))]);
    test
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("valid tokens")
}
