//! The faults of the store, which is a folder.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::finding::Effect;
use crate::item::{Harm, Object};
use crate::scene::Scene;

/// Swaps the folder with a file, so that every request fails.
pub(super) fn take_away(scene: &Scene, time: Duration) -> Result<Effect> {
    let file = scene.site.dir().join("no-store");
    fs::write(&file, "")?;
    let swap = || renameat_with(CWD, scene.store(), CWD, &file, RenameFlags::EXCHANGE);
    swap()?;
    std::thread::sleep(time);
    swap()?;
    Ok(Effect::Done)
}

/// Harms the newest object of a kind. The logs still have its contents, so nothing need be lost.
pub(super) fn damage(scene: &Scene, object: Object, harm: Harm) -> Result<Effect> {
    let newest =
        objects(scene, object).into_iter().max_by_key(|path| path.metadata().and_then(|it| it.modified()).ok());
    let Some(path) = newest else { return Ok(Effect::Skipped) };
    scene.journal.note(format_args!("{harm:?}: {}", path.display()));
    // A leader may delete the object at any time.
    let Ok(mut bytes) = fs::read(&path) else { return Ok(Effect::Skipped) };
    let middle = bytes.len() / 2;
    match (harm, bytes.get_mut(middle)) {
        (Harm::FlippedBit, Some(byte)) => {
            *byte ^= 1;
            fs::write(&path, bytes)?;
        }
        _ => fs::remove_file(&path)?,
    }
    Ok(Effect::Done)
}

/// Returns the complete objects of a kind, of all Raft groups.
pub(crate) fn objects(scene: &Scene, object: Object) -> Vec<PathBuf> {
    let folder = match object {
        Object::Piece => "log",
        Object::Checkpoint => "checkpoints",
        Object::State => "states",
        Object::Pack => "packs",
    };
    let mut files = Vec::new();
    let mut open = Vec::from_iter(entries(&scene.store().join("groups")).map(|group| group.join(folder)));
    while let Some(path) = open.pop() {
        // The file of a running upload has a `#` in its name.
        if path.is_file() && !path.to_string_lossy().contains('#') {
            files.push(path);
        } else {
            open.extend(entries(&path));
        }
    }
    files
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}
