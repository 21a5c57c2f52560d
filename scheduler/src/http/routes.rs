//! A router that knows its routes, so that a test can compare them with what
//! the OpenAPI document says.

use axum::Router;
use axum::handler::Handler;
use axum::routing::{MethodRouter, delete, get, post};

use etcd_api::routes::Method;

use super::ApiState;

/// Routes, while they are being put together.
pub(super) struct Routes {
    router: Router<ApiState>,
    known: Vec<(Method, String)>,
}

impl Routes {
    pub(super) fn new() -> Self {
        Routes {
            router: Router::new(),
            known: Vec::new(),
        }
    }

    /// Answers GET, and HEAD with it.
    pub(super) fn get<T: 'static>(
        self,
        path: &str,
        handler: impl Handler<T, ApiState>,
    ) -> Self {
        self.on(Method::Get, path, get(handler))
    }

    /// Answers POST.
    pub(super) fn post<T: 'static>(
        self,
        path: &str,
        handler: impl Handler<T, ApiState>,
    ) -> Self {
        self.on(Method::Post, path, post(handler))
    }

    /// Answers DELETE.
    pub(super) fn delete<T: 'static>(
        self,
        path: &str,
        handler: impl Handler<T, ApiState>,
    ) -> Self {
        self.on(Method::Delete, path, delete(handler))
    }

    /// Answers a method, beside what is answered there already.
    pub(super) fn on(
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
    pub(super) fn merge(mut self, others: Routes) -> Self {
        self.known.extend(others.known);
        self.router = self.router.merge(others.router);
        self
    }

    /// Every method and path.
    pub(super) fn known(&self) -> &[(Method, String)] {
        &self.known
    }

    pub(super) fn into_router(self) -> Router<ApiState> {
        self.router
    }
}
