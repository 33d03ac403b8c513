//! The result of a measurement.

/// One number.
pub struct Figure {
    /// Name with unit.
    pub name: &'static str,
    /// Value.
    pub value: f64,
    /// Which way is better.
    pub more_is_better: bool,
}

/// A figure of which more is better.
pub fn more(name: &'static str, value: f64) -> Figure {
    Figure { name, value, more_is_better: true }
}

/// A figure of which less is better.
pub fn less(name: &'static str, value: f64) -> Figure {
    Figure { name, value, more_is_better: false }
}

/// The least, median and greatest of the finite values.
pub fn spread(values: impl IntoIterator<Item = f64>) -> Option<[f64; 3]> {
    let mut values = Vec::from_iter(values.into_iter().filter(|value| value.is_finite()));
    values.sort_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    Some([values[0], values[last / 2].midpoint(values[values.len() / 2]), values[last]])
}

/// The median of the finite values, or NaN.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    spread(values).map_or(f64::NAN, |[_, median, _]| median)
}
