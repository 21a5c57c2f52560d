//! Where a request is sent, who may send it, and which responses the OpenAPI document lists for it.

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::Problem;
use crate::keys::KeyLine;

/// An HTTP method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// A GET route also answers HEAD requests.
    Get,
    Post,
    Put,
    Delete,
}

impl Method {
    /// Returns the method in lower case, as OpenAPI writes it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Method::Get => "get",
            Method::Post => "post",
            Method::Put => "put",
            Method::Delete => "delete",
        }
    }

    /// Parses the method of an HTTP request. HEAD maps to GET, and an unsupported method to `None`.
    #[must_use]
    pub fn from_http_method(method: &str) -> Option<Self> {
        match method {
            "GET" | "HEAD" => Some(Method::Get),
            "POST" => Some(Method::Post),
            "PUT" => Some(Method::Put),
            "DELETE" => Some(Method::Delete),
            _ => None,
        }
    }
}

/// The access level that a route requires and that a token grants. Each scope includes the scopes
/// declared before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// No token is needed.
    Public,
    /// Allows reading the service's status.
    Read,
    /// Allows operating the service: controlling plans and pods, and creating backups.
    Operate,
    /// Allows changing options, and reading or deleting the data of all etcd clients.
    Write,
}

/// The static definition of an API endpoint.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub method: Method,
    /// The path, with `{name}` for a parameter.
    pub path: &'static str,
    /// The scope that a client needs.
    pub scope: Scope,
    /// The type of the request body, or `None` if the route takes no body.
    pub body: Option<Content>,
    /// The documented responses, apart from the errors that all routes share.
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

    /// Whether `name` is a path parameter of this route, and not a query parameter.
    #[must_use]
    pub fn has_path_parameter(&self, name: &str) -> bool {
        self.path.contains(&format!("{{{name}}}"))
    }
}

/// A response that the OpenAPI document lists for a route.
#[derive(Clone, Copy, Debug)]
pub struct Response {
    /// The HTTP status code, or `default` for every status that is not listed.
    pub status: &'static str,
    pub description: &'static str,
    /// The body types that the response can have. Empty if it has no body.
    pub bodies: &'static [Content],
}

/// The type of a request or response body.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// JSON with this schema.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Newline-delimited JSON, in which each line has this schema.
    Lines(fn(&mut SchemaGenerator) -> Schema),
    Text,
    /// A body without a schema, of the given media type.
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

/// Describes an error response whose body is a [`Problem`], which has a machine-readable code.
pub(crate) const fn problem(status: &'static str, description: &'static str) -> Response {
    json::<Problem>(status, description)
}

pub(crate) const fn text(status: &'static str, description: &'static str) -> Response {
    response(status, description, &[Content::Text])
}

/// Describes an error response that is plain text for errors that the DC/OS SDK also has, and a
/// [`Problem`] for all others.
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

pub(super) const NAME_LIST_RESPONSES: &[Response] =
    &[json::<Vec<String>>("200", "The names, sorted.")];

pub(super) const SINGLE_ITEM_LIST_RESPONSE: Response =
    json::<Vec<String>>("200", "A list with one entry.");

pub(super) const BACKUP_NOT_FOUND: Response = problem("404", "There is no such backup.");

pub(super) const BACKUP_STORE_UNAVAILABLE: Response =
    problem("503", "The store does not answer, or refuses it.");

pub(super) const KEY_LINES_RESPONSE: Response = response(
    "200",
    "One object in each line. The answer is complete only if the last one is `end`.",
    &[Content::Lines(SchemaGenerator::subschema_for::<KeyLine>)],
);
