//! "Did you mean" suggestions for misspelled names.

/// The minimum Jaro-Winkler similarity (from 0 to 1) for a suggestion.
const ALIKE: f64 = 0.75;

/// The entry of `known` that is most similar to `word`, ignoring case. `None` if no entry is similar enough.
pub fn nearest<'k>(word: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    let word = word.to_lowercase();
    let likeness = |known: &str| strsim::jaro_winkler(&word, &known.to_lowercase());
    known
        .into_iter()
        .map(|known| (likeness(known), known))
        .filter(|(likeness, _)| *likeness >= ALIKE)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, known)| known)
}

/// The hint for an unknown name: ``did you mean `ketama`?``, or the list of valid names if none is similar.
#[must_use]
pub fn did_you_mean(word: &str, known: &[&str]) -> String {
    if known.is_empty() {
        return "none is defined".to_owned();
    }
    match nearest(word, known.iter().copied()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("expected one of: {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::did_you_mean;

    #[test]
    fn a_typo_gets_a_suggestion_and_other_words_get_the_list() {
        let known = ["ketama", "jump"];
        assert_eq!(did_you_mean("Ketma", &known), "did you mean `ketama`?");
        assert_eq!(did_you_mean("xyz", &known), "expected one of: ketama, jump");
        assert_eq!(did_you_mean("xyz", &[]), "none is defined");
    }
}
