//! Checks that key placement uses no hash that is seeded per process.

/// `ahash` and std's default hasher get a random seed in each process. That is fine for maps, but not for key
/// placement.
#[test]
fn no_hasher_of_this_crate_is_seeded_per_process() {
    let manifest = include_str!("../Cargo.toml");
    assert!(!manifest.contains("ahash"), "ahash is in the manifest");
    let mut looked_at = 0;
    let mut directories = vec![std::path::PathBuf::from(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src"
    ))];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let source = std::fs::read_to_string(&path).unwrap();
                for banned in ["ahash", "RandomState", "DefaultHasher", "BuildHasher"] {
                    assert!(!source.contains(banned), "{banned} in {}", path.display());
                }
                looked_at += 1;
            }
        }
    }
    assert!(looked_at > 15, "only {looked_at} files found");
}
