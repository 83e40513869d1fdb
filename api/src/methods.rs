//! axum's `get`, `post` and so on, for handlers behind one type.
//!
//! axum wraps a handler in a dozen generic layers. The compiler would generate them for every route, and check for each
//! layer again that the handler's future is `Send`.

use std::sync::Arc;

use axum::{
    extract::Request,
    handler::Handler,
    response::Response,
    routing::{self, MethodRouter},
};
use hoist_toolbox::task::Boxed;

/// A handler of any type.
#[derive(Clone)]
struct Any<S>(Arc<dyn Fn(Request, S) -> Boxed<Response> + Send + Sync>);

impl<S> Any<S> {
    fn of<T>(handler: impl Handler<T, S>) -> Self {
        Self(Arc::new(move |request, state| Box::pin(handler.clone().call(request, state))))
    }
}

impl<S: Clone + 'static> Handler<Any<()>, S> for Any<S> {
    type Future = Boxed<Response>;

    fn call(self, request: Request, state: S) -> Self::Future {
        self.0(request, state)
    }
}

macro_rules! methods {
    ($($method:ident)*) => {$(
        #[doc = concat!("As [`routing::", stringify!($method), "`].")]
        pub fn $method<T, S: Clone + Send + Sync + 'static>(
            handler: impl Handler<T, S>,
        ) -> MethodRouter<S> {
            routing::$method(Any::of(handler))
        }
    )*};
}

methods!(any delete get head post put);

macro_rules! more {
    ($($name:ident $method:ident)*) => {
        /// Adds a further method to a path.
        pub trait More<S> {
            $(fn $name<T>(self, handler: impl Handler<T, S>) -> Self;)*
        }

        impl<S: Clone + Send + Sync + 'static> More<S> for MethodRouter<S> {
            $(fn $name<T>(self, handler: impl Handler<T, S>) -> Self {
                self.$method(Any::of(handler))
            })*
        }
    };
}

more!(or_delete delete or_get get or_head head or_post post or_put put);
