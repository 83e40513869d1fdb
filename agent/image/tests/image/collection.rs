//! Garbage collection while other operations write to the store.

use std::io::Cursor;

use hoist_image::{ImageStore, ImportOptions, PruneOptions, Reference, RegistryOptions};

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn temporary_file_of_a_running_write_is_kept() {
    let store = TempImageStore::new().await;
    let temporary = store.dir.path().join("blobs/sha256/.tmp-0123");
    fs_err::write(&temporary, "{").unwrap();
    store.images.prune(PruneOptions::default()).await.unwrap();
    assert!(temporary.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn images_and_build_layers_that_arrive_during_collections_are_complete() {
    let store = TempImageStore::new().await;
    let images = store.images.clone();
    let writer = tokio::spawn(async move {
        let mut build_layers = Vec::new();
        for number in 0..40 {
            let name = format!("image{number}");
            let options = ImportOptions { reference: Some(Reference::parse(&name).unwrap()), ..Default::default() };
            images.import(Cursor::new(tree(&[("f", name.as_bytes())])), options).await.unwrap();
            let layer = images.new_build_layer(None).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            build_layers.push(images.keep_build_layer(layer).await.unwrap());
        }
        build_layers
    });
    while !writer.is_finished() {
        store.images.prune(PruneOptions::default()).await.unwrap();
    }
    for (number, build_layer) in writer.await.unwrap().iter().enumerate() {
        assert!(store.images.build_layer_path(build_layer).is_dir(), "build layer {number}");
        let name = format!("image{number}");
        let image = store.images.get(&name).await.unwrap();
        let snapshot = store.images.prepare(&name, &image.id).await.unwrap();
        assert_eq!(fs_err::read_to_string(snapshot.lower[0].join("f")).unwrap(), name);
    }
    assert_eq!(store.names("blobs/sha256").len(), 40 * 3, "a layer, a configuration and a manifest for each");
}

#[tokio::test(flavor = "multi_thread")]
async fn store_opens_with_an_unfinished_layer_and_a_trash_that_was_not_emptied() {
    let store = TempImageStore::new().await;
    for leftover in ["snapshots/l/1/bin", "snapshots/trash/2/bin"] {
        fs_err::create_dir_all(store.dir.path().join(leftover)).unwrap();
    }
    ImageStore::open(store.dir.path(), RegistryOptions::default()).await.unwrap();
    assert!(store.names("snapshots/l").is_empty() && store.names("snapshots/trash").is_empty());
}
