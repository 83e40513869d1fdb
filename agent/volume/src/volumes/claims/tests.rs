use std::assert_matches;
use std::fs;

use hoist_proto::{
    id::ServiceId,
    spec::{ClaimHolders, ClaimScope, DeletionCause, VolumeSpec},
};

use super::*;
use crate::PruneOptions;

struct Node {
    root: tempfile::TempDir,
    store: VolumeStore,
    claimant: Claim,
}

impl Node {
    fn new() -> Self {
        let root = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = VolumeStore::open(root.path()).unwrap();
        let owner = ClaimOwner { service_name: "shop_db".into(), slot: 1 };
        let claimant = Claim {
            owner,
            service: ServiceId::random(),
            project: None,
            data: vec![],
            earlier: vec![],
            generation: None,
        };
        Self { root, store, claimant }
    }

    fn reopen(&mut self) {
        self.store = VolumeStore::open(self.root.path()).unwrap();
    }

    /// Returns the mount of a new volume with a file, which the service has claimed.
    fn written_volume(&self, name: &str) -> Mount {
        let volume = self.store.create(VolumeSpec { name: name.into(), ..VolumeSpec::default() }).unwrap();
        fs::write(volume.mountpoint.join("rows"), "kept").unwrap();

        let mount = Mount { source: Some(volume.name), target: "/data".into(), ..Mount::default() };
        self.store.record_claim(self.claimant.clone(), std::slice::from_ref(&mount)).keep();
        mount
    }

    fn absence(&self, mount: &Mount) -> Option<Absence> {
        match self.store.check_claimed_data(Some(&self.claimant), std::slice::from_ref(mount), |_| false) {
            Ok(()) => None,
            Err(Error::Missing { absence, .. }) => Some(absence),
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_claimed_volume_is_neither_created_again_nor_mistaken_for_a_new_one() {
    let mut node = Node::new();
    let mount = node.written_volume("data");
    let spec = || VolumeSpec { name: "data".into(), ..VolumeSpec::default() };
    let volumes = node.root.path().join("volumes");
    let disk = node.root.path().join("disk");

    fs::rename(&volumes, &disk).unwrap();
    node.reopen();
    assert_eq!(node.absence(&mount), Some(Absence::NoVolume));
    assert_matches!(node.store.ensure(spec()), Err(Error::Missing { .. }));

    node.store.create(spec()).unwrap();
    assert_eq!(node.absence(&mount), Some(Absence::OtherVolume));

    fs::rename(&volumes, node.root.path().join("covered")).unwrap();
    fs::rename(&disk, &volumes).unwrap();
    assert_eq!(node.absence(&mount), None);
}

#[test]
fn a_claimed_directory_may_be_emptied_or_copied_but_not_be_gone() {
    let mut node = Node::new();
    let directory = node.root.path().join("directory");
    let source = Some(directory.display().to_string());
    let mount = Mount { kind: MountKind::Bind, source, target: "/data".into(), ..Mount::default() };
    fs::create_dir(&directory).unwrap();
    node.store.record_claim(node.claimant.clone(), std::slice::from_ref(&mount)).keep();
    assert_eq!(node.absence(&mount), None);

    fs::rename(&directory, node.root.path().join("elsewhere")).unwrap();
    assert_eq!(node.absence(&mount), Some(Absence::Deleted));
    fs::create_dir(&directory).unwrap();
    assert_eq!(node.absence(&mount), Some(Absence::Deleted));
    fs::write(directory.join("rows"), "restored").unwrap();
    assert_eq!(node.absence(&mount), None);

    // After `down`, the service has another id.
    fs::remove_dir_all(&directory).unwrap();
    node.claimant.service = ServiceId::random();
    assert_eq!(node.absence(&mount), None);
}

#[test]
fn another_service_does_not_create_a_claimed_directory_again() {
    let node = Node::new();
    let directory = node.root.path().join("directory");
    let mounts = [Mount { kind: MountKind::Bind, source: Some(directory.display().to_string()), ..Mount::default() }];
    fs::create_dir(&directory).unwrap();
    node.store.record_claim(node.claimant.clone(), &mounts).keep();
    fs::remove_dir(&directory).unwrap();

    let owner = ClaimOwner { service_name: "blog_web".into(), slot: 1 };
    let other = Claim { owner, service: ServiceId::random(), ..node.claimant.clone() };
    let check = |has_container| node.store.check_claimed_data(Some(&other), &mounts, |_| has_container);
    assert_matches!(check(true), Err(Error::Missing { .. }));
    check(false).unwrap();
}

#[test]
fn a_start_that_fails_claims_nothing() {
    let node = Node::new();
    let source = Some(node.root.path().display().to_string());
    let mount = Mount { kind: MountKind::Bind, source, target: "/data".into(), ..Mount::default() };

    let pending = node.store.record_claim(node.claimant.clone(), &[mount]);
    assert_eq!(node.store.claims().len(), 1);
    drop(pending);
    assert_eq!(node.store.claims(), []);
}

#[test]
fn a_prune_keeps_a_volume_while_the_service_that_claims_it_exists() {
    let node = Node::new();
    let name = node.written_volume("").source.unwrap();
    let prune = |holders| node.store.prune(&PruneOptions { holders, ..PruneOptions::default() }).unwrap();
    let with_scope = |scope| ClaimHolders::Services([(node.claimant.service.clone(), scope)].into());

    for holders in [ClaimHolders::Unknown, with_scope(ClaimScope::Everything)] {
        assert_eq!(prune(holders).claimed[&name], "shop_db");
    }
    assert_eq!(prune(with_scope(ClaimScope::NamedVolumes)).removed, [name]);
    assert_eq!(node.store.claims(), []);
}

#[test]
fn an_anonymous_volume_comes_back_from_the_trash_with_its_claim() {
    let mut node = Node::new();
    let name = node.written_volume("").source.unwrap();
    let claims = node.store.claims();

    node.store.delete(&name, DeletionCause::Down, &ClaimHolders::none()).unwrap();
    node.reopen();
    assert_eq!((node.store.list(), node.store.claims()), (vec![], vec![]));

    let volume = node.store.undelete(&name, None).unwrap();
    assert_eq!(fs::read_to_string(volume.mountpoint.join("rows")).unwrap(), "kept");
    assert!(volume.anonymous);
    assert_eq!(node.store.claims(), claims);
}

#[test]
fn an_anonymous_volume_from_the_trash_does_not_displace_its_successor() {
    let node = Node::new();
    let deleted = node.written_volume("").source.unwrap();
    node.store.delete(&deleted, DeletionCause::Down, &ClaimHolders::none()).unwrap();
    node.written_volume("");
    let claims = node.store.claims();

    assert_matches!(node.store.undelete(&deleted, None), Err(Error::Superseded { .. }));
    node.store.undelete(&deleted, Some(VolumeSpec { name: "before".into(), ..VolumeSpec::default() })).unwrap();
    assert_eq!(node.store.claims(), claims);
}
