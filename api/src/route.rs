//! One line of the table of routes: a path, the node that answers it, and who may ask.

use axum::{http::Method, routing::MethodRouter};

use crate::{
    ApiState,
    access::right::{ADMIN, Right},
    proxy::{
        ContainerLocator::{ByExec, InBody, InPath},
        RouteTarget,
    },
};

/// One path of the API.
pub struct ApiRoute {
    pub path: &'static str,
    /// The node that answers.
    pub place: RouteTarget,
    /// Whether workers may also send the request to a manager, and unprivileged users to any node. Requests about
    /// containers are only allowed if these belong to jobs.
    pub for_workers: bool,
    pub methods: MethodRouterFactory,
    get: Right,
    post: Right,
    put: Right,
    patch: Right,
    delete: Right,
}

type MethodRouterFactory = fn() -> MethodRouter<ApiState>;

/// Returns a route that is answered by the node that receives the request.
pub const fn here(path: &'static str, methods: MethodRouterFactory) -> ApiRoute {
    ApiRoute {
        path,
        place: RouteTarget::Here,
        for_workers: false,
        methods,
        get: ADMIN,
        post: ADMIN,
        put: ADMIN,
        patch: ADMIN,
        delete: ADMIN,
    }
}

/// Returns a route that is answered by the node that runs the container in the path.
pub const fn container(path: &'static str, methods: MethodRouterFactory) -> ApiRoute {
    ApiRoute { place: RouteTarget::ContainersNode(InPath), ..here(path, methods) }
}

/// Returns a route that is answered by the node that runs the process in the path, which must exist already.
pub const fn process(path: &'static str, methods: MethodRouterFactory) -> ApiRoute {
    ApiRoute { place: RouteTarget::ContainersNode(ByExec), ..here(path, methods) }
}

/// Returns a route that is answered by the node that runs the container in the body.
pub const fn container_in_body(path: &'static str, methods: MethodRouterFactory) -> ApiRoute {
    ApiRoute { place: RouteTarget::ContainersNode(InBody), ..here(path, methods) }
}

/// Returns a route that is answered by the cluster's leader, except for reads.
pub const fn leader(path: &'static str, methods: MethodRouterFactory) -> ApiRoute {
    ApiRoute { place: RouteTarget::Leader, ..here(path, methods) }
}

/// Returns a route that is answered by the leader for networks that span the cluster, and here for a node's own.
pub const fn network(path: &'static str, methods: MethodRouterFactory) -> ApiRoute {
    ApiRoute { place: RouteTarget::LeaderIfSpanning, ..here(path, methods) }
}

impl ApiRoute {
    pub const fn for_workers(self) -> Self {
        Self { for_workers: true, ..self }
    }

    /// Opens `GET` and `HEAD`. A method that is not opened is for admins.
    pub const fn on_get(self, get: Right) -> Self {
        Self { get, ..self }
    }

    pub const fn on_post(self, post: Right) -> Self {
        Self { post, ..self }
    }

    pub const fn on_put(self, put: Right) -> Self {
        Self { put, ..self }
    }

    pub const fn on_delete(self, delete: Right) -> Self {
        Self { delete, ..self }
    }

    pub const fn on_any(self, right: Right) -> Self {
        Self { get: right, post: right, put: right, patch: right, delete: right, ..self }
    }

    pub fn right(&self, method: &Method) -> Right {
        match *method {
            Method::GET | Method::HEAD => self.get,
            Method::POST => self.post,
            Method::PUT => self.put,
            Method::PATCH => self.patch,
            Method::DELETE => self.delete,
            _ => ADMIN,
        }
    }

    /// Returns whether clients send it first, whatever they go on to do.
    pub fn is_handshake(&self) -> bool {
        matches!(self.path, "/_ping" | "/version")
    }
}
