//! Kubernetes' resource quantities, such as `100m` and `128Mi`.

/// Each suffix of a quantity, with its base and exponent.
const SUFFIXES: [(&str, f64, i32); 16] = [
    ("", 10.0, 0),
    ("Ki", 2.0, 10),
    ("Mi", 2.0, 20),
    ("Gi", 2.0, 30),
    ("Ti", 2.0, 40),
    ("Pi", 2.0, 50),
    ("Ei", 2.0, 60),
    ("n", 10.0, -9),
    ("u", 10.0, -6),
    ("m", 10.0, -3),
    ("k", 10.0, 3),
    ("M", 10.0, 6),
    ("G", 10.0, 9),
    ("T", 10.0, 12),
    ("P", 10.0, 15),
    ("E", 10.0, 18),
];

/// Parses a quantity into its approximate value.
pub(crate) fn amount(text: &str) -> Option<f64> {
    let (number, suffix) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let (base, exponent) = match SUFFIXES.iter().find(|(known, ..)| *known == suffix) {
        Some(&(_, base, exponent)) => (base, exponent),
        None => (10.0, suffix.strip_prefix(['e', 'E'])?.parse::<i8>().ok()?.into()),
    };
    Some(number.parse::<f64>().ok()? * base.powi(exponent))
}
