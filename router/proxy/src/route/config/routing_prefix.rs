//! Reads a routing prefix of mcrouter, such as `/region/cluster/`.

/// Normalizes a routing prefix to `/region/cluster/`. The outer slashes are optional in the input.
pub(crate) fn routing_prefix(prefix: &str) -> Result<Vec<u8>, String> {
    let parts: Vec<&str> = prefix.trim_matches('/').split('/').collect();
    match parts.as_slice() {
        [region, cluster] if !region.is_empty() && !cluster.is_empty() => {
            Ok(format!("/{region}/{cluster}/").into_bytes())
        }
        _ => Err(format!(
            "{prefix:?} is not a routing prefix of the form /region/cluster/"
        )),
    }
}
