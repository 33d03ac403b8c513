//! Network coordinates: points whose distance estimates the round-trip time.

use crate::names::{NodeName, Str, Tenancy};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number of Euclidean dimensions of a Vivaldi coordinate, not counting its height.
pub const DIMENSIONS: usize = 8;
/// The maximum error estimate, which a new coordinate starts with.
pub const ERROR_MAX: f64 = 1.5;
/// The minimum height component of a Vivaldi coordinate, in seconds.
pub const HEIGHT_MIN: f64 = 10.0e-6;

/// A network coordinate. All values are in seconds, except the unitless `error`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Coordinate {
    /// The Euclidean component, which models the network core.
    pub vec: [f64; DIMENSIONS],
    /// Error estimate, from 0 to [`ERROR_MAX`].
    pub error: f64,
    /// Offset that corrects for non-Euclidean effects.
    pub adjustment: f64,
    /// Latency of the node's access link.
    pub height: f64,
}

impl Default for Coordinate {
    fn default() -> Self {
        Self { vec: [0.0; DIMENSIONS], error: ERROR_MAX, adjustment: 0.0, height: HEIGHT_MIN }
    }
}

impl Coordinate {
    /// Whether every number is finite.
    pub fn is_valid(&self) -> bool {
        self.vec.iter().chain([&self.error, &self.adjustment, &self.height]).all(|v| v.is_finite())
    }

    /// Estimates the round-trip time to `other` in seconds, ignoring both coordinates' adjustment terms.
    pub fn raw_distance(&self, other: &Self) -> f64 {
        let squares: f64 = self.vec.iter().zip(&other.vec).map(|(a, b)| (a - b) * (a - b)).sum();
        squares.sqrt() + self.height + other.height
    }

    /// Estimated round-trip time in seconds. Adjustments apply only if the result stays positive.
    pub fn distance(&self, other: &Self) -> f64 {
        let plain = self.raw_distance(other);
        let adjusted = plain + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { plain }
    }

    /// Estimated round-trip time; zero if a `Duration` cannot represent it.
    pub fn round_trip(&self, other: &Self) -> Duration {
        Duration::try_from_secs_f64(self.distance(other)).unwrap_or_default()
    }
}

/// A node's coordinate, as reported by the node or an API client.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct CoordinateRow {
    /// Node.
    pub node: NodeName,
    /// Network segment; `""` for the default segment.
    pub segment: Str,
    /// The coordinate.
    pub coordinate: Coordinate,
    /// Tenancy of the node.
    pub tenancy: Tenancy,
}

/// The WAN coordinates of a datacenter's servers.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct DatacenterCoordinates {
    /// The datacenter.
    pub datacenter: Str,
    /// Node name and coordinate of each known server.
    pub servers: Vec<(Str, Coordinate)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_counts_heights_and_a_positive_sum_of_adjustments() {
        let at = |x: f64, adjustment: f64| {
            let mut c = Coordinate { adjustment, height: 0.001, ..Coordinate::default() };
            c.vec[0] = x;
            c
        };
        assert!((at(0.0, 0.0).distance(&at(0.003, 0.0)) - 0.005).abs() < 1e-9);
        assert!((at(0.0, 0.001).distance(&at(0.003, 0.0)) - 0.006).abs() < 1e-9);
        assert!((at(0.0, -1.0).distance(&at(0.003, 0.0)) - 0.005).abs() < 1e-9);
        assert_eq!(at(0.0, 0.0).round_trip(&at(f64::MAX, 0.0)), Duration::ZERO);
        assert!(!at(f64::NAN, 0.0).is_valid() && at(1.0, 0.0).is_valid());
    }
}
