//! Natural sort order, in which `cache-9` comes before `cache-10`. It matches the Go package `natsort`, which
//! the clients of Loki and related projects use.

use std::cmp::Ordering;

/// The positions of `names` in their natural order.
pub(super) fn sorted<'n>(names: impl Iterator<Item = &'n str>) -> Box<[u32]> {
    let mut sorted: Vec<(u32, &str)> = (0..).zip(names).collect();
    sorted.sort_by(|(_, one), (_, other)| compare(one, other));
    sorted.into_iter().map(|(position, _)| position).collect()
}

/// Compares two names in natural order: runs of digits are compared as numbers, and the rest as text.
fn compare(mut one: &str, mut other: &str) -> Ordering {
    loop {
        let (a, b);
        (a, one) = next_part(one);
        (b, other) = next_part(other);
        let order = match is_number(a) && is_number(b) {
            true => {
                let a = a.trim_start_matches('0');
                let b = b.trim_start_matches('0');
                a.len().cmp(&b.len()).then_with(|| a.cmp(b))
            }
            false => a.cmp(b),
        };
        if order.is_ne() || a.is_empty() {
            return order;
        }
    }
}

fn is_number(part: &str) -> bool {
    part.starts_with(|first: char| first.is_ascii_digit())
}

/// Splits `text` after its leading run of digits or of non-digits. Both parts are empty at the end of the
/// text.
fn next_part(text: &str) -> (&str, &str) {
    let number = is_number(text);
    let end = text.find(|next: char| next.is_ascii_digit() != number);
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::sorted;

    #[test]
    fn numbers_in_names_count_as_numbers() {
        let names = [
            "cache-10",
            "cache-9",
            "cache",
            "cache-9.eu",
            "10.0.0.2",
            "10.0.0.10",
            "cache-010",
        ];
        let order = sorted(names.into_iter());
        let order: Vec<&str> = order.iter().map(|position| names[*position as usize]).collect();
        assert_eq!(
            order,
            [
                "10.0.0.2",
                "10.0.0.10",
                "cache",
                "cache-9",
                "cache-9.eu",
                "cache-10",
                "cache-010"
            ]
        );
    }
}
