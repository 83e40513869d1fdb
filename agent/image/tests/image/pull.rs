//! Pulls from a real registry, and pushes to it.

use std::assert_matches;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hoist_image::{
    Error, ImageListFilter, ImageRemoveOptions, LayerPhase, PruneOptions, PullEvent, PullOptions, PullPolicy,
    PushOptions, Reference, RegistryCredentials, RegistryOptions, RemovedItem, RetryPolicy, stored_credentials,
};

use crate::support::*;

fn quiet() -> Arc<dyn hoist_image::TransferProgress> {
    Arc::new(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_image_can_be_pulled_and_read_by_other_tools() {
    let registry = LocalRegistry::start();
    let name = registry.name("team/app:1");
    let made = publish(&name, &[("bin/hello", b"hi"), ("etc/conf", b"x=1")]).await;
    let inspected = sh(&format!("skopeo inspect --tls-verify=false docker://{name}"), registry.dir.path());
    let inspected: serde_json::Value = serde_json::from_str(&inspected).unwrap();

    let store = TempImageStore::new().await;
    let events: Arc<Mutex<Vec<PullEvent>>> = Arc::default();
    let sink = Arc::clone(&events);
    let image = store
        .images
        .pull(&name, PullOptions::default(), Arc::new(move |e| sink.lock().unwrap().push(e)))
        .await
        .unwrap();
    assert_eq!(image.id, made.id);
    assert_eq!(image.repo_tags, [name.familiar()]);
    assert_eq!(image.repo_digests, [format!("{}@{}", name.name(), inspected["Digest"].as_str().unwrap())]);
    assert_eq!(image.config.config.cmd.as_deref().unwrap(), ["/bin/sh"]);
    assert_eq!(fs_err::read(image.layer_dirs[0].join("bin/hello")).unwrap(), b"hi");
    let events = events.lock().unwrap().clone();
    let phases: Vec<LayerPhase> = events
        .iter()
        .filter_map(|e| if let PullEvent::Layer { phase, .. } = e { Some(*phase) } else { None })
        .collect();
    for phase in [
        LayerPhase::PullingFsLayer,
        LayerPhase::VerifyingChecksum,
        LayerPhase::DownloadComplete,
        LayerPhase::Extracting,
        LayerPhase::PullComplete,
    ] {
        assert!(phases.contains(&phase), "{phase:?} in {phases:?}");
    }
    let lines: Vec<&str> = events
        .iter()
        .filter_map(|e| if let PullEvent::Status { message, .. } = e { Some(message.as_str()) } else { None })
        .collect();
    assert_eq!(lines[0], "Pulling from team/app");
    assert!(
        lines[1].starts_with("Digest: sha256:") && lines[2].starts_with("Status: Downloaded newer image for"),
        "{lines:?}"
    );

    // Pulling by digest finds the same image again.
    let by_digest = Reference::parse(&image.repo_digests[0]).unwrap();
    assert_eq!(store.images.pull(&by_digest, PullOptions::default(), quiet()).await.unwrap().id, image.id);
    for text in [
        name.familiar(),
        image.id.to_string(),
        image.id.short().to_owned(),
        image.id.hex()[..4].to_owned(),
        image.repo_digests[0].clone(),
    ] {
        assert_eq!(store.images.get(&text).await.unwrap().id, image.id, "{text}");
    }
    let removed = store.images.remove(&name.familiar(), ImageRemoveOptions::default()).await.unwrap();
    assert_eq!(removed.len(), 4, "{removed:?}");
    assert_eq!(removed[0], RemovedItem::Untagged { name: name.familiar(), image: image.id.clone() });
    assert!(store.images.list(&ImageListFilter::default()).await.unwrap().is_empty());
    assert!(store.names("blobs/sha256").is_empty() && store.names("snapshots/l").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_image_and_unreachable_registry_give_different_errors() {
    let registry = LocalRegistry::start();
    let store = TempImageStore::new().await;
    let pull = |name: Reference| {
        let images = store.images.clone();
        async move { images.pull(&name, PullOptions::default(), quiet()).await.unwrap_err() }
    };
    let missing = pull(registry.name("no/such:1")).await;
    assert_matches!(missing, Error::NotAtRegistry { .. });
    assert!(missing.to_string().contains("no/such:1"));
    let nobody = pull(at(free_port(), "a:1")).await;
    assert!(matches!(nobody, Error::Unreachable { .. }) && nobody.to_string().contains("refused"), "{nobody}");
    let unknown = pull(Reference::parse("no-such-host.invalid/a:1").unwrap()).await;
    assert_matches!(unknown, Error::Unreachable { .. });
    let never = PullOptions { policy: PullPolicy::Never, ..Default::default() };
    assert_matches!(store.images.pull(&registry.name("x"), never, quiet()).await, Err(Error::NotFound(_)));
    assert_eq!(store.partial(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn basic_auth_works_with_given_and_stored_credentials() {
    let registry = LocalRegistry::with(TestRegistryOptions { htpasswd: Some(("me", "secret")), ..Default::default() });
    let name = registry.name("private:1");
    let auth = |password: &str| {
        Some(RegistryCredentials { username: "me".into(), password: password.into(), ..Default::default() })
    };
    publish_with(
        &name,
        &[("f", b"1")],
        PushOptions { auth: auth("secret"), ..PushOptions::default() },
        RegistryOptions::default(),
    )
    .await;

    let store = TempImageStore::new().await;
    let good = PullOptions { auth: auth("secret"), ..Default::default() };
    store.images.pull(&name, good, quiet()).await.unwrap();
    let bad =
        store.images.pull(&name, PullOptions { auth: auth("wrong"), ..Default::default() }, quiet()).await.unwrap_err();
    assert_matches!(bad, Error::Unauthorized { .. });
    let none = store.images.pull(&name, PullOptions::default(), quiet()).await.unwrap_err();
    assert_matches!(none, Error::Unauthorized { .. });
    let domain = name.domain();
    store.images.check_login(domain, auth("secret").unwrap()).await.unwrap();
    assert!(store.images.check_login(domain, auth("no").unwrap()).await.is_err());

    // The credentials come from a file.
    let file = registry.dir.path().join("config.json");
    fs_err::write(&file, format!(r#"{{"auths":{{"{domain}":{{"auth":"bWU6c2VjcmV0"}}}}}}"#)).unwrap();
    let store = TempImageStore::with(RegistryOptions { auth_file: Some(file), ..Default::default() }).await;
    store.images.pull(&name, PullOptions::default(), quiet()).await.unwrap();
}

#[tokio::test]
async fn configured_credential_helper_is_invoked() {
    let dir = tempfile::tempdir().unwrap();
    // Helpers are found through `PATH`, which a test must not change for the whole process. An error that names a
    // missing helper proves that it was searched for.
    let file = dir.path().join("config.json");
    fs_err::write(&file, r#"{"credHelpers":{"a.example":"hoist-test-none"},"auths":{"https://b.example/v2/":{"username":"u","password":"p"},"c.example":{"auth":"!"}}}"#).unwrap();
    let error = stored_credentials(&file, "a.example").await.unwrap_err();
    assert_matches!(&error, Error::CredentialHelper { helper, .. } if helper == "hoist-test-none");
    assert_eq!(stored_credentials(&file, "b.example").await.unwrap().unwrap().username, "u");
    assert!(stored_credentials(&file, "c.example").await.unwrap_err().to_string().contains("not base64"));
    assert_eq!(stored_credentials(&file, "d.example").await.unwrap(), None);
    assert_eq!(stored_credentials(&dir.path().join("none"), "a").await.unwrap(), None);
    for empty in ["", " \n", "{}", r#"{"auths":null,"credHelpers":null,"credsStore":null}"#] {
        fs_err::write(&file, empty).unwrap();
        assert_eq!(stored_credentials(&file, "a").await.unwrap(), None, "{empty:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn private_ca_is_trusted_only_when_configured() {
    let registry = LocalRegistry::with(TestRegistryOptions { tls: true, ..Default::default() });
    // Certificates are not checked on loopback, so this is another address of the same machine.
    let name = Reference::parse(&format!("0.0.0.0:{}/secure:1", registry.port)).unwrap();
    let certs = registry.dir.path().join("certs.d");
    let host = certs.join(name.domain());
    fs_err::create_dir_all(&host).unwrap();
    fs_err::copy(registry.dir.path().join("ca.crt"), host.join("ca.crt")).unwrap();
    let trusting = RegistryOptions { certs_dirs: vec![certs], ..Default::default() };
    publish_with(&name, &[("f", b"1")], PushOptions::default(), trusting.clone()).await;
    let store = TempImageStore::with(trusting).await;
    store.images.pull(&name, PullOptions::default(), quiet()).await.unwrap();
    // Without the authority, the certificate is not trusted.
    let strict = TempImageStore::new().await;
    let error = strict.images.pull(&name, PullOptions::default(), quiet()).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }) && error.to_string().contains("certificate"), "{error}");
    // An untrusted certificate is accepted if the registry is listed as insecure, or is on loopback.
    let lax =
        TempImageStore::with(RegistryOptions { insecure_registries: vec!["0.0.0.0/32".into()], ..Default::default() })
            .await;
    lax.images.pull(&name, PullOptions::default(), quiet()).await.unwrap();
    strict.images.pull(&registry.name("secure:1"), PullOptions::default(), quiet()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_download_resumes_at_its_offset() {
    let registry = LocalRegistry::start();
    let data = noise(1, 3 << 20);
    publish(&registry.name("big:1"), &[("data", &data)]).await;
    let mut cuts = 0;
    let proxy = FaultProxy::before(registry.port, move |line| {
        if line.contains("/blobs/") && cuts < 3 {
            cuts += 1;
            return ResponseFault::CutAfter(700_000);
        }
        ResponseFault::None
    });
    let store = TempImageStore::new().await;
    let image = store.images.pull(&at(proxy.port, "big:1"), PullOptions::default(), quiet()).await.unwrap();
    assert_eq!(fs_err::read(image.layer_dirs[0].join("data")).unwrap(), data);
    let ranges: Vec<String> =
        proxy.requests.lock().unwrap().iter().filter(|r| r.contains("ange: bytes=")).cloned().collect();
    assert!(ranges.iter().any(|r| r.ends_with("bytes=700000-")), "{ranges:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_layer_is_read_in_ranges_and_in_one_piece_after_an_error() {
    let registry = LocalRegistry::start();
    let data = noise(1, 2 << 20);
    publish(&registry.name("big:1"), &[("data", &data)]).await;
    for fault in [ResponseFault::None, ResponseFault::CutAfter(10)] {
        let is_faulty = !matches!(fault, ResponseFault::None);
        let mut fault = Some(fault);
        let proxy = FaultProxy::before(registry.port, move |line| {
            fault.take_if(|_| line.contains("bytes=500000-599999")).unwrap_or(ResponseFault::None)
        });
        let store = TempImageStore::with(RegistryOptions { range_bytes: 100_000, ..Default::default() }).await;
        let image = store.images.pull(&at(proxy.port, "big:1"), PullOptions::default(), quiet()).await.unwrap();
        assert_eq!(fs_err::read(image.layer_dirs[0].join("data")).unwrap(), data);
        let counts = (proxy.count("bytes=500010-"), proxy.count("bytes=1900000-1999999"));
        assert_eq!(counts, if is_faulty { (1, 0) } else { (0, 1) }, "{:?}", proxy.requests);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_layer_arrives_from_a_registry_that_ignores_or_limits_ranges() {
    for status in [None, Some(429)] {
        let registry = faulty_registry::MockRegistry::start();
        let data = noise(1, 1 << 20);
        registry.image("big:1", &[&data], |_, _| {});
        // It only knows ranges without an end.
        registry.misbehave(move |request| {
            let is_bounded = request.header("range").ends_with(|c: char| c.is_ascii_digit());
            status.filter(|_| is_bounded).map(faulty_registry::MockResponse::new)
        });
        let store = TempImageStore::with(RegistryOptions { range_bytes: 10_000, ..Default::default() }).await;
        let image = store.images.pull(&registry.name("big:1"), PullOptions::default(), quiet()).await.unwrap();
        assert_eq!(fs_err::read(image.layer_dirs[0].join("data")).unwrap(), data);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_blob_is_reported_and_next_pull_resumes_it() {
    let registry = LocalRegistry::start();
    publish(&registry.name("big:1"), &[("data", &noise(2, 2 << 20))]).await;
    let broken = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let state = Arc::clone(&broken);
    let proxy = FaultProxy::before(registry.port, move |line| {
        // The configuration is small and passes; the layer never gets beyond its first million bytes.
        if !line.contains("/blobs/") || !state.load(std::sync::atomic::Ordering::SeqCst) {
            return ResponseFault::None;
        }
        let cut = if line.contains("bytes=") { 0 } else { 1_000_000 };
        ResponseFault::CutAfter(cut)
    });
    let retry = RetryPolicy { first_pause: Duration::from_millis(10), ..RetryPolicy::default() };
    let store = TempImageStore::with(RegistryOptions { max_attempts: 2, retry, ..Default::default() }).await;
    let name = at(proxy.port, "big:1");
    let error = store.images.pull(&name, PullOptions::default(), quiet()).await.unwrap_err();
    assert_matches!(error, Error::Truncated { got: 1_000_000, .. });
    assert_eq!(store.partial(), 1_000_000);
    assert!(store.images.get(&name.familiar()).await.is_err());
    broken.store(false, std::sync::atomic::Ordering::SeqCst);
    store.images.pull(&name, PullOptions::default(), quiet()).await.unwrap();
    assert!(proxy.count("bytes=1000000-") > 0);
    assert_eq!(store.partial(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_blobs_and_manifests_are_refused() {
    let registry = LocalRegistry::start();
    publish(&registry.name("a:1"), &[("data", &noise(3, 1 << 20))]).await;
    let proxy = FaultProxy::before(registry.port, |line| {
        if line.contains("/blobs/") { ResponseFault::FlipAt(100) } else { ResponseFault::None }
    });
    let store = TempImageStore::new().await;
    let error = store.images.pull(&at(proxy.port, "a:1"), PullOptions::default(), quiet()).await.unwrap_err();
    assert_matches!(error, Error::Corrupt { .. });
    assert_eq!(store.partial(), 0);

    // Damages only the layer, near its end, when it is already being unpacked.
    let proxy = FaultProxy::before(registry.port, |line| {
        if line.contains("/blobs/") { ResponseFault::FlipAt(900_000) } else { ResponseFault::None }
    });
    let error = store.images.pull(&at(proxy.port, "a:1"), PullOptions::default(), quiet()).await.unwrap_err();
    assert_matches!(&error, Error::Corrupt { what, .. } if what.starts_with("blob"));
    assert!(store.names("snapshots/l").is_empty());

    let proxy = FaultProxy::before(registry.port, |line| {
        if line.contains("/manifests/") { ResponseFault::FlipAt(50) } else { ResponseFault::None }
    });
    let error = store.images.pull(&at(proxy.port, "a:1"), PullOptions::default(), quiet()).await.unwrap_err();
    assert_matches!(error, Error::Corrupt { .. });
    store.images.prune(PruneOptions { all: true, ..Default::default() }).await.unwrap();
    assert!(store.names("blobs/sha256").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pulls_download_each_blob_once() {
    let registry = LocalRegistry::start();
    publish(&registry.name("same:1"), &[("data", &noise(4, 1 << 20))]).await;
    let proxy = FaultProxy::before(registry.port, |_| ResponseFault::None);
    let store = TempImageStore::new().await;
    let name = at(proxy.port, "same:1");
    let pulls: Vec<_> = (0..6)
        .map(|_| {
            let (images, name) = (store.images.clone(), name.clone());
            tokio::spawn(async move { images.pull(&name, PullOptions::default(), Arc::new(())).await.unwrap().id })
        })
        .collect();
    let mut ids = Vec::new();
    for pull in pulls {
        ids.push(pull.await.unwrap());
    }
    ids.dedup();
    assert_eq!(ids.len(), 1);
    assert_eq!(proxy.count("GET /v2/same/blobs/"), 2, "{:?}", proxy.requests.lock().unwrap());
    assert_eq!(store.names("snapshots/l").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_selects_the_image_for_the_platform() {
    let registry = LocalRegistry::start();
    let offered = ["linux/arm64", "linux/amd64", "linux/arm/v6"];
    for (tag, kind) in [
        ("oci", "application/vnd.oci.image.index.v1+json"),
        ("docker", "application/vnd.docker.distribution.manifest.list.v2+json"),
    ] {
        registry.publish_index("multi", (tag, kind), &offered).await;
        let store = TempImageStore::new().await;
        for (wanted, got) in [("linux/amd64", "amd64"), ("linux/arm64", "arm64"), ("linux/arm/v7", "arm")] {
            let options = PullOptions { platform: Some(wanted.parse().unwrap()), ..Default::default() };
            let image = store.images.pull(&registry.name(&format!("multi:{tag}")), options, quiet()).await.unwrap();
            assert_eq!(image.config.architecture, got, "{tag} {wanted}");
        }
        let options = PullOptions { platform: Some("linux/s390x".parse().unwrap()), ..Default::default() };
        let error = store.images.pull(&registry.name(&format!("multi:{tag}")), options, quiet()).await.unwrap_err();
        assert!(error.to_string().contains("offers linux/arm64, linux/amd64, linux/arm/v6"), "{error}");
        let (top, platforms) =
            store.images.inspect_remote(&registry.name(&format!("multi:{tag}")), None).await.unwrap();
        assert_eq!((top.media_type.as_str(), platforms.len()), (kind, 3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn zstd_layers_from_another_tool_are_pulled() {
    let registry = LocalRegistry::start();
    let name = registry.name("plain:1");
    publish(&name, &[("data", &noise(5, 100_000))]).await;
    let target = registry.name("plain:zstd");
    sh(
        &format!(
            "skopeo copy -q --dest-tls-verify=false --src-tls-verify=false --format oci --dest-compress-format zstd --dest-compress docker://{name} oci:layout:x && skopeo copy -q --dest-tls-verify=false oci:layout:x docker://{target}"
        ),
        registry.dir.path(),
    );
    let kind = sh(&format!("skopeo inspect --raw --tls-verify=false docker://{target}"), registry.dir.path());
    let store = TempImageStore::new().await;
    let image = store.images.pull(&target, PullOptions::default(), quiet()).await.unwrap();
    assert_eq!(fs_err::read(image.layer_dirs[0].join("data")).unwrap(), noise(5, 100_000), "{kind}");
}

/// A file system of a limited size, which is unmounted when it is dropped.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn new(bytes: usize) -> SmallDisk {
        let dir = tempfile::tempdir().unwrap();
        sh(&format!("mount -t tmpfs -o size={bytes} tmpfs ."), Path::new(dir.path()));
        SmallDisk(dir)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").args(["-l".as_ref(), self.0.path().as_os_str()]).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_to_full_disk_reports_it_and_cleans_up() {
    let registry = LocalRegistry::start();
    let name = registry.name("large:1");
    publish(&name, &[("a", &noise(6, 2 << 20)), ("b", &[0; 3 << 20])]).await;
    // The first disk is too small for the blob, the second for the blob together with its unpacked contents.
    for size in [1 << 20, 5 << 20] {
        let disk = SmallDisk::new(size);
        let images = hoist_image::ImageStore::open(disk.0.path(), RegistryOptions::default()).await.unwrap();
        let error = images.pull(&name, PullOptions::default(), quiet()).await.unwrap_err();
        assert_matches!(error, Error::DiskFull { .. });
        let left = sh("find . -type f | grep -v state.json || true; ls snapshots/l", disk.0.path());
        assert_eq!(left, "");
        drop(images);
    }
}
