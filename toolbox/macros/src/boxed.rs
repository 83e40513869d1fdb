//! The attribute `boxed`.
//!
//! The crates async-trait and async-recursion do the same, but give each function bounds on its lifetimes. With such
//! bounds the compiler cannot cache its results, and proves again for every function that the whole engine is `Send`.
//! Here all borrowed arguments get one lifetime, which needs no bounds.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{
    Block, FnArg, ImplItemFn, Item, ItemFn, Lifetime, ParenthesizedGenericArguments, Pat, Receiver, ReceiverKind,
    ReturnType, Signature, TraitItemFn, TypeReference, parse_quote,
    visit_mut::{self, VisitMut},
};

pub fn expand(mut item: Item, is_send: bool) -> TokenStream {
    AsyncFnRewriter { is_send }.visit_item_mut(&mut item);
    quote!(#item)
}

/// Rewrites a function, or those of a trait or an implementation. Functions inside of bodies stay as they are.
struct AsyncFnRewriter {
    is_send: bool,
}

impl VisitMut for AsyncFnRewriter {
    fn visit_item_fn_mut(&mut self, function: &mut ItemFn) {
        rewrite(&mut function.sig, Some(&mut function.block), self.is_send);
    }

    fn visit_impl_item_fn_mut(&mut self, function: &mut ImplItemFn) {
        rewrite(&mut function.sig, Some(&mut function.block), self.is_send);
    }

    fn visit_trait_item_fn_mut(&mut self, function: &mut TraitItemFn) {
        rewrite(&mut function.sig, function.default.as_mut(), self.is_send);
    }
}

fn rewrite(signature: &mut Signature, body: Option<&mut Block>, is_send: bool) {
    if signature.asyncness.take().is_none() {
        return;
    }
    let mut borrows = ElidedLifetimeNamer(parse_quote!('future));
    for argument in &mut signature.inputs {
        borrows.visit_fn_arg_mut(argument);
    }
    borrows.visit_return_type_mut(&mut signature.output);
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    // A receiver that is taken by value may borrow too.
    if signature.receiver().is_some_and(|receiver| matches!(receiver.kind, ReceiverKind::Value)) {
        signature.generics.make_where_clause().predicates.push(parse_quote!(Self: 'future));
    }
    let send = is_send.then(|| quote!(+ Send));
    signature.generics.params.insert(0, parse_quote!('future));
    signature.output = parse_quote! {
        -> ::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> #send + 'future>>
    };
    let Some(body) = body else { return };
    let names = signature.inputs.iter().filter_map(|argument| match argument {
        FnArg::Receiver(Receiver { self_token, .. }) => Some(quote!(#self_token)),
        FnArg::Typed(argument) => match &*argument.pat {
            Pat::Ident(pattern) => Some(&pattern.ident).map(|name| quote!(#name)),
            _ => None,
        },
    });
    // The body is not parsed again, and keeps its spans for compiler diagnostics.
    let future = quote! {
        ::std::boxed::Box::pin(async move {
            // As in an async function, arguments that the body does not name live as long as the future.
            #(let _ = &#names;)*
            // An async block takes its type from the first `return`. Later ones and the last value convert to it.
            if let Some(never) = None::<#output> {
                return never;
            }
            #body
        })
    };
    body.stmts = vec![syn::Stmt::Expr(syn::Expr::Verbatim(future), None)];
}

/// Names the outermost lifetimes that a type leaves out. Those behind a reference are known to outlive it.
struct ElidedLifetimeNamer(Lifetime);

impl VisitMut for ElidedLifetimeNamer {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        match &mut receiver.kind {
            ReceiverKind::Reference(_, lifetime @ None, _) => *lifetime = Some(self.0.clone()),
            _ => visit_mut::visit_receiver_mut(self, receiver),
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.0.clone());
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.0.clone();
        }
    }

    /// The references in `Fn(&str)` have a lifetime of their own for each call.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {}
}
