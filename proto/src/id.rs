//! Identifiers, with one type for each kind.
//!
//! Engine objects (containers, networks, images) have ids of 64 hexadecimal digits, as in Docker; cluster objects
//! (services, tasks, nodes) have ids of 25 characters in base 36, as in Swarm.

use std::{
    borrow::Borrow,
    cell::RefCell,
    fmt,
    hash::{Hash, Hasher},
    str::FromStr,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The error for a string that is not an identifier of the expected kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a {kind} id: expected {expected}")]
pub struct InvalidId {
    text: String,
    kind: &'static str,
    expected: &'static str,
}

thread_local! {
    /// The source of this thread's ids in a simulation.
    static SEEDED_ID_RNG: RefCell<Option<fastrand::Rng>> = const { RefCell::new(None) };
}

/// Derives the ids that this thread generates from a seed, so that a simulation is reproducible; with `None` they are
/// unpredictable again. Seeded ids must never leave the process.
pub fn set_thread_seed(seed: Option<u64>) {
    SEEDED_ID_RNG.set(seed.map(fastrand::Rng::with_seed));
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let foreseen =
        SEEDED_ID_RNG.with_borrow_mut(|sequence| sequence.as_mut().map(|rng| rng.fill(&mut bytes)).is_some());
    if foreseen {
        return bytes;
    }
    hoist_toolbox::random()
}

/// Returns a random number that is almost certainly unique.
pub fn number() -> u64 {
    u64::from_be_bytes(random())
}

/// The number of characters in a cluster object's id.
const CLUSTER_ID_LEN: usize = 25;

/// The text of a cluster object's id. It is stored inside the record, as there are many ids in many tables.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Base36([u8; CLUSTER_ID_LEN]);

impl Base36 {
    fn random() -> Self {
        const BASE36_DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
        let mut number = u128::from_be_bytes(random());
        Self(std::array::from_fn(|_| {
            let digit = BASE36_DIGITS[(number % 36) as usize];
            number /= 36;
            digit
        }))
    }

    fn read(text: &str) -> Option<Self> {
        let bytes: [u8; CLUSTER_ID_LEN] = text.as_bytes().try_into().ok()?;
        bytes.iter().all(|b| b.is_ascii_digit() || b.is_ascii_lowercase()).then_some(Self(bytes))
    }

    fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("digits and lower-case letters are UTF-8")
    }
}

/// The text of an engine object's id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Hex64(String);

impl Hex64 {
    fn random() -> Self {
        Self(hoist_toolbox::hex(&random::<32>()))
    }

    fn read(text: &str) -> Option<Self> {
        let valid = text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        valid.then(|| Self(text.to_owned()))
    }

    fn as_str(&self) -> &str {
        &self.0
    }
}

macro_rules! id_type {
    ($(#[$doc:meta])* $name:ident, $kind:literal, $expected:literal, $form:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name($form);

        impl $name {
            /// Generates an id that no other object has.
            pub fn random() -> Self {
                Self($form::random())
            }

            /// Returns the whole id.
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }

            /// Returns the first twelve characters, as lists show them.
            pub fn short(&self) -> &str {
                let text = self.as_str();
                text.get(..12).unwrap_or(text)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;
            fn from_str(text: &str) -> Result<Self, InvalidId> {
                let read = $form::read(text).map(Self);
                read.ok_or_else(|| InvalidId { text: text.to_owned(), kind: $kind, expected: $expected })
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($name)).field(&self.as_str()).finish()
            }
        }

        // Hashes like the text, so that maps can be searched by text.
        impl Hash for $name {
            fn hash<H: Hasher>(&self, state: &mut H) {
                self.as_str().hash(state);
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                self.as_str()
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                self.as_str()
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

id_type!(
    /// A container of one node's engine.
    ContainerId,
    "container",
    "64 lower-case hexadecimal digits",
    Hex64
);
id_type!(
    /// A process that was started in a running container, in addition to its first one.
    ExecId,
    "exec",
    "64 lower-case hexadecimal digits",
    Hex64
);
id_type!(
    /// A network, in the engine and in the cluster alike.
    NetworkId,
    "network",
    "64 lower-case hexadecimal digits",
    Hex64
);
id_type!(
    /// A container's connection to a network.
    EndpointId,
    "endpoint",
    "64 lower-case hexadecimal digits",
    Hex64
);
id_type!(
    /// A service of the cluster.
    ServiceId,
    "service",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// One instance of a service.
    TaskId,
    "task",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A machine of the cluster.
    NodeId,
    "node",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A cluster.
    ClusterId,
    "cluster",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A secret's record.
    SecretId,
    "secret",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A config's record.
    ConfigId,
    "config",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A volume's record in the cluster.
    VolumeId,
    "volume",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// The managers' record of a claim.
    ClaimId,
    "claim",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A backup, restore, drill or check.
    BackupJobId,
    "backup job",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// The record of how such jobs have ended.
    BackupReportId,
    "backup report",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A user's token. The id is no secret.
    TokenId,
    "token",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// The record of a manifest in the cluster's registry.
    ManifestId,
    "manifest",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A queued, running or finished job.
    JobId,
    "job",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A container's connection to a network of the cluster, when the container does not belong to a task.
    AttachmentId,
    "attachment",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// The certificate of a routed host.
    CertificateId,
    "certificate",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// A revision of a project.
    RevisionId,
    "revision",
    "25 digits and lower-case letters",
    Base36
);
id_type!(
    /// One agent's session with a dispatcher.
    SessionId,
    "session",
    "25 digits and lower-case letters",
    Base36
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_ids_on_current_thread_only() {
        let draw = || {
            set_thread_seed(Some(7));
            let ids = (TaskId::random(), ContainerId::random());
            set_thread_seed(None);
            ids
        };
        assert_eq!(draw(), draw());
        set_thread_seed(Some(7));
        assert_ne!(std::thread::spawn(TaskId::random).join().unwrap(), TaskId::random());
    }

    #[test]
    fn a_random_id_parses_as_its_own_kind() {
        let container = ContainerId::random();
        assert_eq!(container.as_str().parse(), Ok(container.clone()));
        assert_eq!(container.short().len(), 12);
        let task = TaskId::random();
        assert_eq!(task.as_str().parse(), Ok(task.clone()));
        assert_ne!(task, TaskId::random());
    }

    #[test]
    fn id_serializes_and_hashes_as_its_string() {
        let task = TaskId::random();
        let json = serde_json::to_string(&task).unwrap();
        assert_eq!(json, format!("\"{task}\""));
        assert_eq!(serde_json::from_str::<TaskId>(&json).unwrap(), task);
        assert_eq!(format!("{task:?}"), format!("TaskId(\"{task}\")"));
        assert!(serde_json::from_str::<TaskId>("\"x\"").unwrap_err().to_string().contains("is not a task id"));
        let map = std::collections::HashMap::from([(task.clone(), 1)]);
        assert_eq!(map.get(task.as_str()), Some(&1));
        assert_eq!(size_of::<Option<TaskId>>(), 26, "the id is stored inline");
    }

    #[test]
    fn id_of_wrong_kind_is_rejected_naming_expected_kind() {
        let err = "xyz".parse::<ContainerId>().unwrap_err();
        assert_eq!(err.to_string(), "\"xyz\" is not a container id: expected 64 lower-case hexadecimal digits");
    }
}
