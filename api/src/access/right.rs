//! What a route asks of a caller who is no admin, and how much of its answer they get.

use hoist_proto::spec::ProjectRole;

/// The right for one method of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Right {
    pub need: Need,
    pub filter: Filter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Admin,
    /// A name that is proved, whatever the rules say about it.
    Name,
    /// This role in any project. The filter, or the control plane, leaves out the other projects.
    AnyRole(ProjectRole),
    Role(ProjectRole, Subject),
}

/// What tells the project of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The first parameter of the path.
    Project,
    /// The parameter `project` of the query.
    Query,
    /// The header `hoist-project`. The handler must keep what it does within that project, by [`Confined`](super::Confined).
    Header,
    Container,
    /// A container in which the caller runs something or reads files, so it must not exceed the project's rule.
    Inside,
    /// A container that the caller starts, so it must not get what the queue or the project's rule has not counted.
    Started,
    /// A process that the same user has created.
    Exec,
    Volume,
    Network,
    /// The first segment after `/v2/`.
    Repository,
}

/// The form of an answer from which something has to be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filter {
    None,
    Info,
    Containers,
    Container,
    Events,
    Image,
    Volumes,
    Volume,
    Networks,
    Network,
    Projects,
    Project,
    ProjectContainers,
    ProjectEvents,
    Revisions,
    Routes,
    AccessLog,
}

pub const ADMIN: Right = Right { need: Need::Admin, filter: Filter::None };
pub const ANY_USER: Right = Right { need: Need::Name, ..ADMIN };
pub const ANY_ROLE: Right = Right { need: Need::AnyRole(ProjectRole::View), ..ADMIN };
pub const ANY_DEPLOYER: Right = Right { need: Need::AnyRole(ProjectRole::Deploy), ..ADMIN };

pub const fn view(subject: Subject) -> Right {
    Right { need: Need::Role(ProjectRole::View, subject), ..ADMIN }
}

pub const fn deploy(subject: Subject) -> Right {
    Right { need: Need::Role(ProjectRole::Deploy, subject), ..ADMIN }
}

impl Right {
    pub const fn filtered(self, filter: Filter) -> Self {
        Self { filter, ..self }
    }
}
