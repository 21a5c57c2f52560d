//! A router that takes each handler's method and path from the type of its request.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use etcd_api::requests::{ApiRequest, Method, Route};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::{ApiState, Authorized};

/// Routes, while they are being put together.
pub(crate) struct Routes {
    router: Router<ApiState>,
    known: Vec<(Method, &'static str)>,
}

impl Routes {
    pub(crate) fn new() -> Self {
        Routes {
            router: Router::new(),
            known: Vec::new(),
        }
    }

    /// Adds a handler, whose first parameter is its [`Authorized`] request.
    pub(crate) fn add<T: HandlerParameters>(
        self,
        handler: impl Handler<T, ApiState>,
    ) -> Self {
        let call = move |request, state| handler.clone().call(request, state).boxed();
        self.add_boxed(&T::Request::ROUTE, BoxedHandler(Arc::new(call)))
    }

    fn add_boxed(mut self, route: &Route, handler: BoxedHandler) -> Self {
        let filter = match route.method {
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
            Method::Put => MethodFilter::PUT,
            Method::Delete => MethodFilter::DELETE,
        };
        self.known.push((route.method, route.path));
        self.router = self.router.route(route.path, on(filter, handler));
        self
    }

    /// Adds the routes of another module.
    pub(crate) fn merge(mut self, others: Routes) -> Self {
        self.known.extend(others.known);
        self.router = self.router.merge(others.router);
        self
    }

    /// Every method and path.
    #[cfg(test)]
    pub(crate) fn known(&self) -> &[(Method, &'static str)] {
        &self.known
    }

    pub(crate) fn into_router(self) -> Router<ApiState> {
        self.router
    }
}

/// Gives all handlers one type. axum's layers are generic, and compiling them for each handler took a
/// quarter of this crate's build.
#[derive(Clone)]
struct BoxedHandler(Arc<dyn Fn(Request, ApiState) -> ResponseFuture + Send + Sync>);

type ResponseFuture = BoxFuture<'static, Response>;

impl Handler<(), ApiState> for BoxedHandler {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: ApiState) -> ResponseFuture {
        (self.0)(request, state)
    }
}

/// The parameters of a handler as axum lists them: a marker, and then the extractors.
pub(crate) trait HandlerParameters: 'static {
    type Request: ApiRequest;
}

macro_rules! handler_parameters {
    ($($other:ident),*) => {
        impl<M: 'static, R: ApiRequest + 'static, $($other: 'static),*> HandlerParameters
            for (M, Authorized<R>, $($other),*)
        {
            type Request = R;
        }
    };
}

handler_parameters!();
handler_parameters!(A);
handler_parameters!(A, B);
handler_parameters!(A, B, C);
handler_parameters!(A, B, C, D);
handler_parameters!(A, B, C, D, E);
