//! BuildKit's protocol, as far as clients need it to build Dockerfiles.
//!
//! - [`session`]: the connection over which a client offers files, secrets and credentials, and the daemon requests
//!   them.
//! - [`receive`] and [`send`]: transfer directories and files over a session. [`offers`]: credentials, secrets and ssh
//!   agents.
//! - [`content`]: caches in the client's directories. [`graph`]: results of builds as contexts of other builds.
//! - [`attributes`]: translates the attributes of the Dockerfile frontend into a request for the builder.
//! - [`status`]: the progress in the format that clients display. [`work`]: one build, from its files to its results.
//! - [`control`] and [`gateway`]: the services on `POST /grpc`. [`filter`]: filters of `du` and `prune`. [`history`]:
//!   the records of builds.
//! - [`trace`]: `POST /build` for clients that only use HTTP.
//!
//! Graphs that a client has created itself, and frontends other than Dockerfile's, are rejected with an error that
//! names them.

mod attributes;
mod content;
mod control;
mod filter;
mod gateway;
mod graph;
mod history;
mod offers;
mod receive;
mod send;
mod session;
mod solves;
mod status;
mod trace;
mod work;

/// The generated messages.
mod proto {
    #![allow(missing_docs, clippy::doc_markdown)]
    pub mod control {
        include!("proto/generated/moby.buildkit.v1.rs");
        // The generated code expects the other messages here.
        pub mod frontend {
            include!("proto/generated/moby.buildkit.v1.frontend.rs");
        }
    }
    pub use control::frontend as gateway;
    pub mod session {
        include!("proto/generated/moby.buildkit.session.rs");
    }
}

pub use control::grpc;
pub use session::{BuildkitSessions, session};
pub use solves::SolveRegistry;
pub use trace::build;
