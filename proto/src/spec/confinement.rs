//! What holds for one user's request in one project, and the names of images that follow from it.
//!
//! An image that such a request builds or sends gets a name that only this project can use, so it changes nothing for
//! others, whatever the compose file calls it.

use std::collections::{BTreeMap, BTreeSet};

use hoist_toolbox::json::digest;
use serde::{Deserialize, Serialize};

use super::{ProjectRole, ProjectRule, SentFiles, UserRights, pushed_path};
use crate::label;

/// Never belongs to a registry.
const RESERVED_DOMAIN: &str = "hoist.invalid";

/// The limits of a user who may deploy a project, and is neither an admin nor trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confinement {
    pub project: String,
    /// The entry of the rules that errors name.
    pub entry: String,
    pub limits: ProjectRule,
    pub rights: UserRights,
    /// The present and the earlier domains of the cluster's own registry.
    pub registry_domains: BTreeSet<String>,
    /// The other projects that exist now.
    pub other_projects: BTreeSet<String>,
}

/// What a node checks itself for a confined project's container, because only it can resolve names and links.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fence {
    pub project: String,
    /// The paths below which it may mount, without following a link.
    pub mounts: Vec<String>,
}

/// A setting that the access rules do not allow, with the rule that would.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NotAllowed(pub String);

impl NotAllowed {
    /// Returns whether the last line of a project's progress is such a refusal. That line is only text.
    pub fn is_reported_in(message: &str) -> bool {
        message.contains(" of the access rules")
    }
}

impl Confinement {
    pub fn fence(&self) -> Box<Fence> {
        let mounts = self.limits.mountable().map(|(path, _)| path.to_owned()).collect();
        Box::new(Fence { project: self.project.clone(), mounts })
    }

    /// Refuses what only a trusted project may have.
    pub fn needs_trust(&self, what: &str) -> NotAllowed {
        NotAllowed(format!(
            "{what} is not allowed: it needs trusted: true in projects.{} of the access rules, which equals root",
            self.entry
        ))
    }

    /// Refuses what a list of the project's rule would allow.
    pub fn needs_listing(&self, what: &str, key: &str, value: &str) -> NotAllowed {
        NotAllowed(format!(
            "{what} is not allowed: an admin can add {value} to projects.{}.{key} of the access rules",
            self.entry
        ))
    }

    /// Refuses what the compose file has to say in another way.
    pub fn needs_change(&self, what: &str, change: &str) -> NotAllowed {
        NotAllowed(format!("{what} is not allowed by projects.{} of the access rules: {change}", self.entry))
    }

    /// Returns the name under which this project's own image is stored.
    pub fn own_image(&self, name: &str) -> String {
        project_image_name(&self.project, name)
    }

    /// Checks that the project may use an image of this name, and returns it in a form that is no id.
    ///
    /// # Errors
    /// Refuses ids, and the names of other projects' images.
    pub fn check_image_name(&self, name: &str) -> Result<String, NotAllowed> {
        let lower = name.to_ascii_lowercase();
        let is_hex = lower.bytes().all(|byte| byte.is_ascii_hexdigit());
        if lower.starts_with("sha256:") || is_hex && name.len() == 64 || name.contains("{{") {
            return Err(self.needs_trust(&format!("image {name}, which is not a name,")));
        }

        let is_foreign = match pushed_path(&self.registry_domains, &lower) {
            Some(path) => !self.rights.may_in(ProjectRole::Deploy, path.split('/').next()),
            None => lower.contains(RESERVED_DOMAIN) && !is_project_image(&self.project, name),
        };
        if is_foreign && !self.lists_image(name) {
            return Err(self.foreign_image(name));
        }

        // A name such as `db` would also be the beginning of an id.
        Ok(if is_hex { format!("{name}:latest") } else { name.to_owned() })
    }

    /// Checks an image that a node has under a name that [`Self::check_image_name`] has accepted.
    ///
    /// # Errors
    /// Refuses one that was built for another project. A public image may have such a label too, of a project elsewhere.
    pub fn check_image(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        is_pulled: bool,
    ) -> Result<(), NotAllowed> {
        if let Some(key) = labels.keys().find(|key| key.starts_with("hoist.")) {
            return Err(self.needs_trust(&format!("image {name}, which has the reserved label {key},")));
        }

        let is_pushed = pushed_path(&self.registry_domains, name).is_some();
        let Some(owner) = labels.get(label::PROJECT).filter(|_| !is_pushed && !self.lists_image(name)) else {
            return Ok(());
        };
        let is_of_other =
            !self.rights.may(ProjectRole::Deploy, owner) && (!is_pulled || self.other_projects.contains(owner));
        if is_of_other { Err(self.foreign_image(name)) } else { Ok(()) }
    }

    fn lists_image(&self, name: &str) -> bool {
        self.limits.lists_external(name) || self.limits.lists_external(repository(name))
    }

    fn foreign_image(&self, name: &str) -> NotAllowed {
        self.needs_listing(&format!("image {name} of another project"), "external", repository(name))
    }
}

fn repository(name: &str) -> &str {
    let name = name.split('@').next().unwrap_or(name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(repository, _)| repository)
}

/// Returns a project as a part of an image's name, whose rules are narrower. No project has a dot.
fn project_segment(project: &str) -> String {
    let is_plain = project.len() <= 64 && project.split(['-', '_']).all(|word| !word.is_empty());
    if is_plain { format!("project-{project}") } else { format!("project.{}", &digest(&project)[..32]) }
}

fn is_project_image(project: &str, name: &str) -> bool {
    let segment = project_segment(project);
    match name.strip_prefix(SentFiles::REPOSITORY).and_then(|rest| rest.strip_prefix(':')) {
        Some(tag) => tag.split_once('.').is_some_and(|(_, owner)| owner == segment),
        None => name.starts_with(&format!("{RESERVED_DOMAIN}/{segment}/")),
    }
}

/// Whose an image is, as far as its name shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageOwner {
    /// It was built, sent or pushed for this project.
    Project(String),
    /// It was sent for the jobs of the user with this id.
    User(u32),
    /// An id, a template or another of Hoist's own names, which may stand for anybody's image.
    Unknown,
    Nobody,
}

impl ImageOwner {
    pub fn of(name: &str, registry_domains: &BTreeSet<String>) -> Self {
        let lower = name.to_ascii_lowercase();
        let is_hex = lower.bytes().all(|byte| byte.is_ascii_hexdigit());
        if lower.starts_with("sha256:") || is_hex && name.len() == 64 || name.contains("{{") {
            return Self::Unknown;
        }

        if let Some(path) = pushed_path(registry_domains, &lower) {
            return Self::Project(path.split('/').next().unwrap_or(path).to_owned());
        }
        if !lower.contains(RESERVED_DOMAIN) {
            return Self::Nobody;
        }
        if let Some(uid) = super::private_image_owner(name) {
            return Self::User(uid);
        }

        let mut segments = name.split(['/', '.']).filter_map(|segment| segment.strip_prefix("project-"));
        let project = segments.find(|project| is_project_image(project, name));
        project.map_or(Self::Unknown, |project| Self::Project(project.to_owned()))
    }
}

/// Returns the name under which a project's own image is stored.
pub fn project_image_name(project: &str, name: &str) -> String {
    if is_project_image(project, name) {
        return name.to_owned();
    }

    // Nodes know sent files by their repository.
    let segment = project_segment(project);
    if let Some(tag) = name.strip_prefix(SentFiles::REPOSITORY).and_then(|rest| rest.strip_prefix(':')) {
        return format!("{}:{}.{segment}", SentFiles::REPOSITORY, tag.replace('.', "_"));
    }

    let path = repository(name);
    let short = path.strip_prefix("docker.io/").map_or(path, |rest| rest.strip_prefix("library/").unwrap_or(rest));
    format!("{RESERVED_DOMAIN}/{segment}/{}{}", short.replace(':', "__").to_ascii_lowercase(), &name[path.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shop() -> Confinement {
        Confinement {
            project: "shop".into(),
            entry: "shop".into(),
            limits: ProjectRule { external: vec!["hub:2378/base/os".into()], ..ProjectRule::default() },
            rights: UserRights::default(),
            registry_domains: ["hub:2378".to_owned()].into(),
            other_projects: ["billing".to_owned()].into(),
        }
    }

    #[test]
    fn own_images_have_names_that_no_other_project_gets() {
        let shop = shop();
        assert_eq!(shop.own_image("docker.io/library/postgres:16"), "hoist.invalid/project-shop/postgres:16");
        assert_eq!(shop.own_image("Host:5000/a"), "hoist.invalid/project-shop/host__5000/a");
        assert_eq!(shop.own_image("hoist.invalid/files:ab"), "hoist.invalid/files:ab.project-shop");

        for name in ["web", "hoist.invalid/files:ab", "hoist.invalid/files:ab.project-shop_a"] {
            let own = shop.own_image(name);
            assert_eq!(shop.own_image(&own), own);
            assert_eq!(shop.check_image_name(&own), Ok(own));
            assert!(shop.check_image_name(&project_image_name("shop_a", name)).is_err());
        }
    }

    #[test]
    fn ids_and_the_names_of_others_are_refused() {
        let shop = shop();
        for name in ["sha256:ab", &"a".repeat(64), "docker.io/hoist.invalid/user-7/a", "HUB:2378/billing/api:1"] {
            assert!(shop.check_image_name(name).is_err(), "{name}");
        }
        assert_eq!(shop.check_image_name("db").unwrap(), "db:latest");
        assert!(shop.check_image_name("hub:2378/base/os:1").is_ok());

        let of = |project: &str| BTreeMap::from([(label::PROJECT.to_owned(), project.to_owned())]);
        assert!(shop.check_image("api", &of("billing"), true).is_err());
        assert!(shop.check_image("api", &of("gone"), false).is_err());
        assert!(shop.check_image("api", &of("elsewhere"), true).is_ok());
    }

    #[test]
    fn the_name_of_an_image_shows_its_owner() {
        let owner = |name: &str| ImageOwner::of(name, &["hub:2378".to_owned()].into());

        for name in ["hoist.invalid/project-shop/web:1", "hoist.invalid/files:ab.project-shop", "HUB:2378/shop/web"] {
            assert_eq!(owner(name), ImageOwner::Project("shop".into()), "{name}");
        }
        for name in ["sha256:ab", "hoist.invalid/files:ab", "docker.io/hoist.invalid/project-shop/web", "{{.Node.ID}}"]
        {
            assert_eq!(owner(name), ImageOwner::Unknown, "{name}");
        }
        assert_eq!(owner("hoist.invalid/user-7/project-shop:1"), ImageOwner::User(7));
        assert_eq!(owner("other:2378/shop/web"), ImageOwner::Nobody);
    }
}
