//! Keeps the rarely read parts of records on the disk.
//!
//! The log and its snapshots hold these parts like any other. The shelf only takes the place of memory: its file has no
//! name, and its key ends with the process.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io,
    marker::PhantomData,
    os::unix::fs::FileExt,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use chacha20poly1305::{ChaCha20Poly1305, KeyInit, Nonce, aead::Aead};
use hoist_toolbox::json;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned, ser::Error as _};
use serde_json::value::RawValue;

/// Slots are multiples of this size, so that a later value of about the same size fits a free one.
const SLOT_UNIT_BYTES: usize = 512;

/// A file of values. Clones share it.
#[derive(Clone)]
pub(crate) struct Shelf(Arc<ShelfFile>);

struct ShelfFile {
    file: File,
    /// Definitions have passwords in their variables.
    cipher: ChaCha20Poly1305,
    space: Mutex<ShelfSpace>,
}

#[derive(Default)]
struct ShelfSpace {
    end: u64,
    /// The offsets of the unused slots, by their size.
    free: BTreeMap<usize, Vec<u64>>,
    /// Numbers the values, which makes each one's nonce unique.
    written: u64,
}

/// The place of one value, which becomes free when this is dropped.
struct Slot {
    shelf: Shelf,
    offset: u64,
    length: usize,
    number: u64,
}

impl fmt::Debug for Shelf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shelf").finish_non_exhaustive()
    }
}

impl Shelf {
    pub(crate) fn create_in(dir: &Path) -> io::Result<Self> {
        let key: [u8; 32] = hoist_toolbox::random();
        let cipher = ChaCha20Poly1305::new(&key.into());
        let file = tempfile::tempfile_in(dir)?;

        Ok(Self(Arc::new(ShelfFile { file, cipher, space: Mutex::default() })))
    }

    fn space(&self) -> MutexGuard<'_, ShelfSpace> {
        self.0.space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn put(&self, value: &[u8]) -> io::Result<Slot> {
        let number = self.space().next_number();
        let compressed = lz4_flex::block::compress_prepend_size(value);
        let sealed = self.0.cipher.encrypt(&nonce(number), compressed.as_slice());
        let sealed = sealed.map_err(|_| io::Error::other("the value is too large to be encrypted"))?;

        let offset = self.space().take(slot_size(sealed.len()));
        let slot = Slot { shelf: self.clone(), offset, length: sealed.len(), number };
        self.0.file.write_all_at(&sealed, offset)?;
        Ok(slot)
    }
}

impl ShelfSpace {
    fn next_number(&mut self) -> u64 {
        self.written += 1;
        self.written
    }

    /// Returns the offset of an unused slot.
    fn take(&mut self, size: usize) -> u64 {
        if let Some(offset) = self.free.get_mut(&size).and_then(Vec::pop) {
            return offset;
        }

        let offset = self.end;
        self.end += size as u64;
        offset
    }
}

impl Slot {
    fn read(&self) -> io::Result<Vec<u8>> {
        let ShelfFile { file, cipher, .. } = &*self.shelf.0;
        let mut sealed = vec![0; self.length];
        file.read_exact_at(&mut sealed, self.offset)?;

        let compressed = cipher.decrypt(&nonce(self.number), sealed.as_slice());
        let compressed = compressed.map_err(|_| io::Error::other("the disk has returned other data than it got"))?;
        lz4_flex::block::decompress_size_prepended(&compressed).map_err(io::Error::other)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.shelf.space().free.entry(slot_size(self.length)).or_default().push(self.offset);
    }
}

fn slot_size(length: usize) -> usize {
    length.next_multiple_of(SLOT_UNIT_BYTES)
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    bytes.into()
}

/// A part of a record that leaves memory once the record is committed. It is stored as the value itself.
pub struct Shelved<T> {
    json: ShelvedJson,
    value: PhantomData<fn() -> T>,
}

#[derive(Clone)]
enum ShelvedJson {
    InMemory(Arc<[u8]>),
    OnDisk(Arc<Slot>),
}

impl<T> Clone for Shelved<T> {
    fn clone(&self) -> Self {
        Self { json: self.json.clone(), value: PhantomData }
    }
}

impl<T> fmt::Debug for Shelved<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shelved").field("is_on_disk", &self.is_on_disk()).finish()
    }
}

impl<T> Shelved<T> {
    pub fn is_on_disk(&self) -> bool {
        matches!(self.json, ShelvedJson::OnDisk(_))
    }

    /// A value that the disk has no room for stays in memory.
    pub(crate) fn move_to(&mut self, shelf: &Shelf) {
        let ShelvedJson::InMemory(json) = &self.json else { return };

        match shelf.put(json) {
            Ok(slot) => self.json = ShelvedJson::OnDisk(Arc::new(slot)),
            Err(error) => tracing::warn!(%error, "cannot write a finished job to the disk, so it stays in memory"),
        }
    }

    fn json(&self) -> io::Result<Vec<u8>> {
        match &self.json {
            ShelvedJson::InMemory(json) => Ok(json.to_vec()),
            ShelvedJson::OnDisk(slot) => slot.read(),
        }
    }
}

impl<T: Serialize + DeserializeOwned> Shelved<T> {
    pub fn new(value: &T) -> Self {
        let json = serde_json::to_vec(value).expect("records have string keys");
        Self { json: ShelvedJson::InMemory(json.into()), value: PhantomData }
    }

    /// Returns the value.
    ///
    /// # Errors
    /// Fails only if the disk does.
    pub fn read(&self) -> io::Result<T> {
        Ok(json::from_slice(&self.json()?)?)
    }
}

impl<T> Serialize for Shelved<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json = self.json().map_err(S::Error::custom)?;
        serde_json::from_slice::<&RawValue>(&json).map_err(S::Error::custom)?.serialize(serializer)
    }
}

impl<'de, T: Serialize + DeserializeOwned> Deserialize<'de> for Shelved<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::new(&T::deserialize(deserializer)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shelved(shelf: &Shelf, text: &str) -> Shelved<String> {
        let mut value = Shelved::new(&text.to_owned());
        value.move_to(shelf);
        assert!(value.is_on_disk());
        value
    }

    fn shelf() -> Shelf {
        Shelf::create_in(&std::env::temp_dir()).unwrap()
    }

    #[test]
    fn a_value_is_encrypted_on_the_disk_and_is_stored_as_itself() {
        let shelf = shelf();
        let value = shelved(&shelf, "PASSWORD=hunter2");

        let raw = io::read_to_string(&shelf.0.file);
        assert!(!raw.is_ok_and(|text| text.contains("hunter2")));
        assert_eq!(value.read().unwrap(), "PASSWORD=hunter2");
        assert_eq!(serde_json::to_string(&value).unwrap(), r#""PASSWORD=hunter2""#);
    }

    #[test]
    fn the_space_of_a_dropped_value_is_used_again() {
        let shelf = shelf();
        let first = shelved(&shelf, "first");
        let copy = first.clone();
        drop(first);

        for number in 0..100 {
            assert_eq!(shelved(&shelf, &number.to_string()).read().unwrap(), number.to_string());
        }

        assert_eq!(shelf.space().end, 2 * SLOT_UNIT_BYTES as u64);
        assert_eq!(copy.read().unwrap(), "first");
    }

    #[test]
    fn a_damaged_value_is_an_error_and_never_reaches_a_snapshot() {
        let shelf = shelf();
        let value = shelved(&shelf, "value");

        shelf.0.file.write_all_at(b"damage", 0).unwrap();

        assert!(value.read().is_err());
        assert!(serde_json::to_string(&value).is_err());
    }

    #[test]
    fn a_value_stays_in_memory_if_the_disk_is_full() {
        let file = File::options().write(true).open("/dev/full").unwrap();
        let cipher = ChaCha20Poly1305::new(&[0; 32].into());
        let full = Shelf(Arc::new(ShelfFile { file, cipher, space: Mutex::default() }));
        let mut value = Shelved::new(&7);

        value.move_to(&full);

        assert!(!value.is_on_disk());
        assert_eq!(value.read().unwrap(), 7);
    }
}
