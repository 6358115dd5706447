//! Keeps the routers' own items out of the key lists and logs that clients ask for.

use invalidation::own_items::is_own_item;

/// Whether a line of `metadump`, `mgdump`, `cachedump` or `watch` names one of the routers' own items.
pub(super) fn names_own_item(line: &[u8]) -> bool {
    let mut words = line.split(u8::is_ascii_whitespace);
    if line.starts_with(b"mg ") || line.starts_with(b"ITEM ") {
        return words.nth(1).is_some_and(is_own_item);
    }
    let key = words.find_map(servers::key_list::listed_key);
    key.is_some_and(|key| is_own_item(&key))
}

#[cfg(test)]
mod tests {
    use super::names_own_item;

    #[test]
    fn own_items_are_found_in_every_kind_of_list() {
        for (line, is_own) in [
            ("key=hearth.routers exp=-1", true),
            ("key=user%3A1%7C%23%7Chearth.misses exp=9", true),
            ("mg user:1|#|hearth.misses:v2", true),
            ("ITEM hearth.notices.0a1b2c3d [9 b; 0 s]", true),
            ("ts=1.2 gid=3 type=item_get key=hearth.debts status=found", true),
            ("key=hearth.recipes exp=-1", false),
            ("mg user:1", false),
            ("END", false),
        ] {
            assert_eq!(names_own_item(line.as_bytes()), is_own, "{line}");
        }
    }
}
