//! Encodes vectors as bytes, and escapes users' text for queries.

/// Encodes a vector as little-endian FLOAT32, as a vector field holds it.
pub fn encode_vector(vector: &[f32]) -> Vec<u8> {
    vector.iter().flat_map(|value| value.to_le_bytes()).collect()
}

/// The reverse of [`encode_vector`]; `None` if the length is not a multiple of four.
pub fn decode_vector(blob: &[u8]) -> Option<Vec<f32>> {
    let (values, rest) = blob.as_chunks();
    rest.is_empty().then(|| values.iter().copied().map(f32::from_le_bytes).collect())
}

/// Encodes pairs of dimension and weight for a SPARSE field.
pub fn encode_sparse(weights: &[(u32, f32)]) -> Vec<u8> {
    let mut sorted = weights.to_vec();
    sorted.sort_by_key(|(dimension, _)| *dimension);
    sorted.iter().flat_map(|(dimension, weight)| [dimension.to_le_bytes(), weight.to_le_bytes()]).flatten().collect()
}

fn is_syntax(c: char) -> bool {
    c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_'
}

pub(crate) fn backslash(text: &str, is_special: impl Fn(char) -> bool) -> String {
    text.chars().flat_map(|c| is_special(c).then_some('\\').into_iter().chain([c])).collect()
}

/// Makes a tag or a field name literal in a query.
pub fn escape(text: &str) -> String {
    backslash(text, is_syntax)
}

/// Builds a query that matches any word of free text, ignoring its punctuation. It is empty if the text has no words.
pub fn any_word(text: &str) -> String {
    text.split(is_syntax).filter(|word| word.contains(char::is_alphanumeric)).collect::<Vec<_>>().join("|")
}

/// Converts to milliseconds, rounding up, because 0 often means "forever" or "remove".
pub(crate) fn millis(time: std::time::Duration) -> u64 {
    time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)
}

/// The arguments `word value` if there is a value, or else no arguments.
pub(crate) fn option<T>(word: &'static str, value: Option<T>) -> Option<(&'static str, T)> {
    value.map(|value| (word, value))
}
