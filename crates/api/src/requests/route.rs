//! Where a request is sent, who may send it, and which responses the OpenAPI document lists for it.

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::Problem;
use crate::keys::KeyLine;

/// An HTTP method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// GET. Its routes answer HEAD too.
    Get,
    /// POST.
    Post,
    /// PUT.
    Put,
    /// DELETE.
    Delete,
}

impl Method {
    /// As OpenAPI writes it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Method::Get => "get",
            Method::Post => "post",
            Method::Put => "put",
            Method::Delete => "delete",
        }
    }

    /// The method of the route that answers a request with this HTTP method.
    #[must_use]
    pub fn of_request(method: &str) -> Option<Self> {
        match method {
            "GET" | "HEAD" => Some(Method::Get),
            "POST" => Some(Method::Post),
            "PUT" => Some(Method::Put),
            "DELETE" => Some(Method::Delete),
            _ => None,
        }
    }
}

/// What a route requires, and what a token allows. Each scope includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// No token is needed.
    Public,
    /// Reading the service's status.
    Read,
    /// Running the service: plans, pods and new backups.
    Operate,
    /// Changing options, and reading or deleting the data of all clients.
    Write,
}

/// The fixed part of a request.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The method.
    pub method: Method,
    /// The path, with `{name}` for a parameter.
    pub path: &'static str,
    /// The scope that a client needs.
    pub scope: Scope,
    /// The body of the request, if it takes one.
    pub body: Option<Content>,
    /// Its responses, beside the errors that all routes share.
    pub responses: &'static [Response],
}

impl Route {
    pub(super) const fn get(
        path: &'static str,
        scope: Scope,
        responses: &'static [Response],
    ) -> Self {
        Route {
            method: Method::Get,
            path,
            scope,
            body: None,
            responses,
        }
    }

    pub(super) const fn post(
        path: &'static str,
        scope: Scope,
        responses: &'static [Response],
    ) -> Self {
        Route {
            method: Method::Post,
            ..Route::get(path, scope, responses)
        }
    }

    pub(super) const fn put(
        path: &'static str,
        scope: Scope,
        responses: &'static [Response],
    ) -> Self {
        Route {
            method: Method::Put,
            ..Route::get(path, scope, responses)
        }
    }

    pub(super) const fn delete(
        path: &'static str,
        scope: Scope,
        responses: &'static [Response],
    ) -> Self {
        Route {
            method: Method::Delete,
            ..Route::get(path, scope, responses)
        }
    }

    pub(super) const fn with_body(self, body: Content) -> Self {
        Route {
            body: Some(body),
            ..self
        }
    }

    /// Whether the parameter of this name is a part of the path, and not of the query.
    #[must_use]
    pub fn has_in_path(&self, name: &str) -> bool {
        self.path.contains(&format!("{{{name}}}"))
    }
}

/// A documented response.
#[derive(Clone, Copy, Debug)]
pub struct Response {
    /// The HTTP status, or `default` for all others.
    pub status: &'static str,
    /// What it means.
    pub description: &'static str,
    /// The bodies that it can have.
    pub bodies: &'static [Content],
}

/// The type of a body.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// JSON with this schema.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// One JSON object with this schema in each line.
    Lines(fn(&mut SchemaGenerator) -> Schema),
    /// Plain text.
    Text,
    /// Anything of this media type.
    Other(&'static str),
}

impl Content {
    pub(crate) const fn json<T: JsonSchema>() -> Self {
        Content::Json(SchemaGenerator::subschema_for::<T>)
    }
}

pub(crate) const fn response(
    status: &'static str,
    description: &'static str,
    bodies: &'static [Content],
) -> Response {
    Response {
        status,
        description,
        bodies,
    }
}

pub(crate) const fn json<T: JsonSchema>(
    status: &'static str,
    description: &'static str,
) -> Response {
    response(status, description, const { &[Content::json::<T>()] })
}

/// An error with a code for programs.
pub(crate) const fn problem(status: &'static str, description: &'static str) -> Response {
    json::<Problem>(status, description)
}

pub(crate) const fn text(status: &'static str, description: &'static str) -> Response {
    response(status, description, &[Content::Text])
}

/// An error that is plain text where the DC/OS SDK has it too, and a [`Problem`] otherwise.
pub(crate) const fn text_or_problem(
    status: &'static str,
    description: &'static str,
) -> Response {
    response(
        status,
        description,
        const { &[Content::Text, Content::json::<Problem>()] },
    )
}

pub(super) const BINARY: Content = Content::Other("application/octet-stream");

pub(super) const NAMES: &[Response] = &[json::<Vec<String>>("200", "The names, sorted.")];

pub(super) const LIST_OF_ONE: Response =
    json::<Vec<String>>("200", "A list with one entry.");

pub(super) const NO_BACKUP: Response = problem("404", "There is no such backup.");

pub(super) const NO_STORE: Response =
    problem("503", "The store does not answer, or refuses it.");

pub(super) const KEY_LINES: Response = response(
    "200",
    "One object in each line. The answer is complete only if the last one is `end`.",
    &[Content::Lines(SchemaGenerator::subschema_for::<KeyLine>)],
);
