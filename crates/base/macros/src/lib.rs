//! [`macro@dyn_async`], for traits with `async` methods that are used as `dyn Trait`, and for
//! `async` functions that other crates call.
//!
//! The `async-trait` crate does the same job, but gives each reference its own lifetime and relates
//! them in a `where` clause. Under such a clause the compiler does not cache its proofs that a type
//! is `Send` (rust-lang/rust#87012), and repeating them took most of the engine's compile time.
//! This macro uses one lifetime and no clause. Traits of other crates still need `async-trait`.

use proc_macro::TokenStream;
use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, FnArg, ImplItem, Item, Lifetime, Pat, ReturnType, Signature, TraitItem, Type};
use syn::{parse_macro_input, parse_quote};

/// Makes an `async fn` return a boxed `Send` future. On a trait or an `impl` block, it applies to
/// every `async` method.
///
/// A plain `async fn` is compiled again in every crate that awaits it, at that crate's optimisation
/// level. So are the `async` functions that it calls. A boxed function is compiled once, in its own
/// crate.
///
/// The future owns every named argument until it ends, like the future of an `async fn`. An
/// argument whose pattern is `_` is dropped when the method is called.
///
/// ```
/// use holdfast_macros::dyn_async;
/// use std::sync::Arc;
/// use std::task::{Context, Poll, Waker};
///
/// #[dyn_async]
/// trait Measure: Sync {
///     async fn length(&self, text: &str, guard: Arc<()>) -> usize;
/// }
///
/// #[dyn_async]
/// impl Measure for usize {
///     async fn length(&self, text: &str, _guard: Arc<()>) -> usize {
///         self + text.len()
///     }
/// }
///
/// let guard = Arc::new(());
/// let measure: &dyn Measure = &1_usize;
/// let mut future = measure.length("abc", guard.clone());
/// assert_eq!(Arc::strong_count(&guard), 2);
/// assert_eq!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(4));
/// assert_eq!(Arc::strong_count(&guard), 1);
/// ```
#[proc_macro_attribute]
pub fn dyn_async(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as Item);
    match &mut item {
        Item::Trait(definition) => {
            for member in &mut definition.items {
                if let TraitItem::Fn(method) = member {
                    box_method(&mut method.sig, method.default.as_mut());
                }
            }
        }
        Item::Impl(implementation) => {
            for member in &mut implementation.items {
                if let ImplItem::Fn(method) = member {
                    box_method(&mut method.sig, Some(&mut method.block));
                }
            }
        }
        Item::Fn(function) => box_method(&mut function.sig, Some(&mut function.block)),
        other => {
            let error = syn::Error::new_spanned(other, "expected a function, trait or impl block");
            return error.to_compile_error().into();
        }
    }
    item.into_token_stream().into()
}

/// Rewrites one method, if it is `async`.
fn box_method(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    let mut lifetimes = NameLifetimes { found: false };
    lifetimes.visit_signature_mut(signature);
    let lifetime: Lifetime = if lifetimes.found {
        signature.generics.params.insert(0, parse_quote!('call));
        parse_quote!('call)
    } else {
        parse_quote!('static)
    };
    let output: Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    signature.output = parse_quote! {
        -> ::std::pin::Pin<Box<dyn ::std::future::Future<Output = #output> + Send + #lifetime>>
    };
    let Some(body) = body else { return };
    let arguments = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Receiver(receiver) => Some(receiver.self_token.to_token_stream()),
        FnArg::Typed(typed) => match &*typed.pat {
            Pat::Ident(name) => Some(name.ident.to_token_stream()),
            _ => None,
        },
    });
    let statements = &body.stmts;
    body.stmts = parse_quote! {
        Box::pin(async move {
            // Mentioning each argument makes the `async move` block capture the whole argument,
            // even if the body does not use it.
            #(let _ = &#arguments;)*
            // This fixes the block's type, so that the body's results are coerced to it.
            if let Some(output) = None::<#output> {
                return output;
            }
            #(#statements)*
        })
    };
}

/// Replaces the elided lifetimes of a signature with `'call`, except those inside `Fn(...)`.
struct NameLifetimes {
    found: bool,
}

impl VisitMut for NameLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let Some((_, lifetime)) = &mut receiver.reference {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('call);
            self.found = true;
        }
    }

    /// The references in `Fn(&T)` have lifetimes of their own.
    fn visit_parenthesized_generic_arguments_mut(
        &mut self,
        _: &mut syn::ParenthesizedGenericArguments,
    ) {
    }
}
