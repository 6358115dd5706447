//! Replaces `#[test]` in a build that runs only the ignored tests, so that the others cost no time for optimisation.

use proc_macro::{TokenStream, TokenTree};

/// Makes a function a test if it has `#[ignore]`. Any other function is dead code: it is checked, but not compiled.
#[proc_macro_attribute]
pub fn test(_arguments: TokenStream, function: TokenStream) -> TokenStream {
    let is_ignore = |token: TokenTree| match token {
        TokenTree::Group(attribute) => {
            matches!(attribute.stream().into_iter().next(), Some(TokenTree::Ident(name)) if name.to_string() == "ignore")
        }
        _ => false,
    };
    let attribute = match function.clone().into_iter().any(is_ignore) {
        true => "#[::core::prelude::v1::test]",
        false => "#[allow(dead_code, unused_attributes)]",
    };
    let attribute: TokenStream = attribute.parse().expect("it is valid Rust");
    attribute.into_iter().chain(function).collect()
}
