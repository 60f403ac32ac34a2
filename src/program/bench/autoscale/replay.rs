//! A service under a given demand, second by second, scaled by orch's rules or by a model of HPA.

use std::collections::VecDeque;

use super::Forecast;
use crate::planner::autoscale::rule::{
    FORECAST_STEP_MS, FORECAST_STEPS, LoadFilter, PaceLimit, ServiceLoad, Stabilizer, WARM_UP_MS,
    predicted_replicas,
};

const TARGET: f64 = 0.7;
/// Seconds from a decision until a replica is ready.
const START_UP: usize = 30;
const BOUNDS: (u32, u32) = (2, 200);
/// A replica can use this many times its reservation.
const BURST: f64 = 2.0;
pub(super) const DAY: usize = 86_400;
/// Seconds between two values of a shape.
const STEP: usize = FORECAST_STEP_MS as usize / 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Contender {
    Hpa,
    Orch,
    Predicting,
}

/// Kubernetes' defaults: every 15 s, a tolerance of 10 %, up by 100 % or 4, down after 5 minutes.
#[derive(Default)]
struct Hpa(VecDeque<u32>);

impl Hpa {
    fn decide(&mut self, current: u32, measured: u32, ratio: f64) -> u32 {
        // Pods that were not ready for their whole sample count as idle when scaling up.
        let pods = f64::from(if ratio > 1.0 { current } else { measured });
        let adjusted = ratio * f64::from(measured) / pods;
        let stays = (adjusted - 1.0).abs() <= 0.1 || (ratio > 1.0 && adjusted < 1.0);
        let wanted = if stays { current } else { (adjusted * pods).ceil() as u32 };
        self.0.push_front(wanted);
        self.0.truncate(20);
        let highest = self.0.iter().copied().max().unwrap_or(wanted);
        current.clamp(wanted, highest).min((2 * current).max(current + 4))
    }
}

/// Minutes in which the demand exceeds what ready replicas reserve, and replica hours. The first two
/// days are not counted. `demand` is in reservations, for each second.
pub(super) fn replay(demand: &[f64], contender: Contender, pace: [PaceLimit; 2]) -> (f64, f64) {
    let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
    let mut hpa = Hpa::default();
    let mut filter = LoadFilter::default();
    let mut stabilizer = Stabilizer::default();
    let mut predicted = 0;
    let mut ready_at = vec![0; BOUNDS.0 as usize];
    let mut each = Vec::new();
    let mut totals = Vec::new();
    let mut history = Vec::new();
    let mut overloaded = 0_u32;
    let mut seconds = 0.0;
    for (now, demand) in demand.iter().enumerate() {
        let ready_for = |time: usize| ready_at.partition_point(|at| at + time <= now) as u32;
        let current = ready_at.len() as u32;
        let ready = ready_for(0);
        let load = (demand / f64::from(ready)).min(BURST) / TARGET;
        each.push(load);
        totals.push(load * f64::from(ready));
        if now >= 2 * DAY {
            overloaded += u32::from(*demand > f64::from(ready));
            seconds += f64::from(current);
        }
        if now < STEP {
            continue;
        }
        if contender == Contender::Predicting && now.is_multiple_of(STEP) {
            history.push(mean(&totals[now - STEP..now]));
            let recent = &history[history.len().saturating_sub(FORECAST_STEPS.1)..];
            predicted = match Forecast::fit(recent, FORECAST_STEP_MS) {
                Some(forecast) if recent.len() >= FORECAST_STEPS.0 => {
                    predicted_replicas(|ahead| forecast.at(ahead))
                }
                _ => 0,
            };
        }
        let next = if contender != Contender::Hpa {
            // A sample of 2 s, which waits 2 s for its heartbeat.
            let end = now - now % 2 - 2;
            let measured = ready_for(WARM_UP_MS as usize / 1000);
            let total = mean(&each[end - 2..end]) * f64::from(measured);
            let load = filter.apply(ServiceLoad { total, measured, missing: ready - measured });
            stabilizer.step(now as u64 * 1000, current, load.replicas(current), pace).max(predicted)
        } else if now.is_multiple_of(15) {
            // The best case of metrics-server: the last 15 s, without any delay.
            hpa.decide(current, ready_for(15), mean(&each[now - 15..now]))
        } else {
            current
        };
        ready_at.resize(next.clamp(BOUNDS.0, BOUNDS.1) as usize, now + START_UP);
    }
    (f64::from(overloaded) / 60.0, seconds / 3600.0)
}

/// Adds up to 10 % of noise to each second, the same in each run.
fn noisy(seconds: usize, level: impl Fn(usize) -> f64) -> Vec<f64> {
    let mut seed = 1_u64;
    let with_noise = |now| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        level(now) * (0.9 + 0.2 * (seed >> 32) as f64 / f64::from(u32::MAX))
    };
    (0..seconds).map(with_noise).collect()
}

/// A recorded shape, stretched to a demand of 4 to 40; each value lasts for its 5 minutes.
pub(super) fn recorded(values: &[f64]) -> Vec<f64> {
    let low = values.iter().copied().fold(f64::MAX, f64::min);
    let range = values.iter().map(|value| value - low).fold(f64::MIN_POSITIVE, f64::max);
    // The offset keeps changes from coinciding with the ticks of either contender.
    let at = |now: usize| values[now.saturating_sub(7) / STEP];
    noisy(values.len() * STEP, |now| 4.0 + 36.0 * (at(now) - low) / range)
}

/// Steps, spikes of 2 minutes, and office hours.
pub(super) fn generated(days: usize) -> [(&'static str, Vec<f64>); 3] {
    let office = |now: usize| if (28_807..64_807).contains(&(now % DAY)) { 30.0 } else { 8.0 };
    [
        ("steps", noisy(days * DAY, |now| [10.0, 20.0, 40.0, 15.0, 30.0][now / 2833 % 5])),
        ("spikes", noisy(days * DAY, |now| if now % 4001 < 120 { 30.0 } else { 10.0 })),
        ("office hours", noisy(days * DAY, office)),
    ]
}
