//! The result of a measurement.

/// One measured value.
pub struct Figure {
    /// The name of the measured quantity, including its unit.
    pub name: &'static str,
    /// The measured value.
    pub value: f64,
    /// Whether a higher value is better.
    pub more_is_better: bool,
}

/// Creates a measurement for which a higher value is better.
pub fn more(name: &'static str, value: f64) -> Figure {
    Figure { name, value, more_is_better: true }
}

/// Creates a measurement for which a lower value is better.
pub fn less(name: &'static str, value: f64) -> Figure {
    Figure { name, value, more_is_better: false }
}

/// The minimum, median and maximum of the finite values.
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
