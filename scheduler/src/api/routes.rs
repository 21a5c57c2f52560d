//! A router that knows its routes, so that a test can compare them with what
//! the OpenAPI document says.

use axum::Router;
use axum::handler::Handler;
use axum::routing::{MethodRouter, delete, get, post};

use etcd_api::routes::Method;

use super::ApiState;

/// Routes, while they are being put together.
pub(crate) struct Routes {
    router: Router<ApiState>,
    known: Vec<(Method, String)>,
}

impl Routes {
    pub(crate) fn new() -> Self {
        Routes {
            router: Router::new(),
            known: Vec::new(),
        }
    }

    /// Answers GET, and HEAD with it.
    pub(crate) fn get<T: 'static>(
        self,
        path: &str,
        handler: impl Handler<T, ApiState>,
    ) -> Self {
        self.on(Method::Get, path, get(handler))
    }

    /// Answers POST.
    pub(crate) fn post<T: 'static>(
        self,
        path: &str,
        handler: impl Handler<T, ApiState>,
    ) -> Self {
        self.on(Method::Post, path, post(handler))
    }

    /// Answers DELETE.
    pub(crate) fn delete<T: 'static>(
        self,
        path: &str,
        handler: impl Handler<T, ApiState>,
    ) -> Self {
        self.on(Method::Delete, path, delete(handler))
    }

    /// Answers a method, beside what is answered there already.
    pub(crate) fn on(
        mut self,
        method: Method,
        path: &str,
        handler: MethodRouter<ApiState>,
    ) -> Self {
        self.known.push((method, path.to_owned()));
        self.router = self.router.route(path, handler);
        self
    }

    /// These and those.
    pub(crate) fn merge(mut self, others: Routes) -> Self {
        self.known.extend(others.known);
        self.router = self.router.merge(others.router);
        self
    }

    /// Every method and path.
    #[cfg(test)]
    pub(crate) fn known(&self) -> &[(Method, String)] {
        &self.known
    }

    pub(crate) fn into_router(self) -> Router<ApiState> {
        self.router
    }
}
