//! The standard profile of the Numenta Anomaly Benchmark (Lavin and Ahmad, 2015).

const FALSE_DETECTION_WEIGHT: f64 = 0.11;

/// The result of one or more series.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) windows: usize,
    pub(super) detected: usize,
    pub(super) false_detections: usize,
    /// Of the detections, without the missed windows.
    points: f64,
}

fn sigmoid(position: f64) -> f64 {
    if position > 3.0 { -1.0 } else { 2.0 / (1.0 + (5.0 * position).exp()) - 1.0 }
}

impl Tally {
    /// Of a series of `length` values. Windows (first and last) and detections are ascending indexes.
    pub(super) fn of(length: usize, windows: &[(usize, usize)], detections: &[usize]) -> Self {
        let probation = (length * 15 / 100).min(750);
        let counted = windows.iter().filter(|(_, last)| *last >= probation).count();
        let mut tally = Self { windows: counted, ..Self::default() };
        let mut last_detected = None;
        for &at in detections.iter().filter(|at| **at >= probation) {
            let window = windows.iter().rfind(|(first, _)| *first <= at);
            let position = match window {
                None => f64::INFINITY,
                Some(&(first, _)) if first == at => -1.0,
                Some(&(first, last)) => (at as f64 - last as f64) / (last - first).max(1) as f64,
            };
            if position > 0.0 {
                tally.false_detections += 1;
                tally.points += FALSE_DETECTION_WEIGHT * sigmoid(position);
            } else if last_detected != window {
                last_detected = window;
                tally.detected += 1;
                tally.points += sigmoid(position) / sigmoid(-1.0);
            }
        }
        tally
    }

    pub(super) fn include(&mut self, other: Self) {
        self.windows += other.windows;
        self.detected += other.detected;
        self.false_detections += other.false_detections;
        self.points += other.points;
    }

    /// 0 without any detection, 100 at best; none without windows.
    pub(super) fn score(self) -> Option<f64> {
        let windows = self.windows as f64;
        let missed = (self.windows - self.detected) as f64;
        (self.windows > 0).then(|| 100.0 * (self.points - missed + windows) / (2.0 * windows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detections_are_scored_by_the_standard_profile() {
        for (detections, expected) in [
            (&[][..], 0.0),
            (&[149, 300, 350], 100.0),
            (&[350], 92.99),
            (&[400], 50.0),
            (&[150, 300], 94.5),
            (&[300, 410], 98.65),
            (&[900], -5.5),
        ] {
            let score = Tally::of(1000, &[(10, 20), (300, 400)], detections).score().unwrap();
            assert!((score - expected).abs() < 0.01, "{detections:?}: {score}");
        }
        let unlabelled = Tally::of(10_000, &[], &[749, 750]);
        assert_eq!((unlabelled.false_detections, unlabelled.score()), (1, None));
    }
}
