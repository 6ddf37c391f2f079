//! Decides whether a measurement has levelled off.
//!
//! It compares the last quarter of a run with the third, by their medians. Latencies use the lower quartile, because other load
//! on the machine can only add to them. Anything that merely fills up (caches, garbage in its grace period, the live data) has
//! had half of the run to do so. Anything that grows linearly has grown by two fifths between the two quarters' midpoints,
//! whatever its rate.

use super::sample::Sample;

/// How far the last quarter may exceed the third.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    /// The percentile that represents a quarter.
    pub percent: usize,
    /// The allowed ratio, for noise that is proportional to the value.
    pub ratio: f64,
    /// An allowed increase on top of that, for values that grow in steps.
    pub more: f64,
    /// The limit for every single sample.
    pub most: f64,
}

/// A percentile of one measurement; `None` if no sample has it.
fn of_samples(samples: &[Sample], number: usize, percent: usize) -> Option<f64> {
    let values = samples.iter().filter_map(|sample| sample.numbers.get(number).copied());
    let mut values: Vec<f64> = values.filter(|value| !value.is_nan()).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() * percent / 100).copied()
}

/// The samples in one quarter of the run's duration.
fn quarter(samples: &[Sample], index: u32) -> &[Sample] {
    let end = samples.last().map_or(0.0, |sample| sample.at);
    let bound = |index: u32| samples.partition_point(|sample| sample.at < end * f64::from(index) / 4.0);
    let to = if index == 3 { samples.len() } else { bound(index + 1) };
    &samples[bound(index)..to]
}

/// A measurement's percentile in the third and last quarters; `None` if either has no samples.
pub fn quarters(samples: &[Sample], number: usize, percent: usize) -> Option<(f64, f64)> {
    Some((of_samples(quarter(samples, 2), number, percent)?, of_samples(quarter(samples, 3), number, percent)?))
}

/// Returns the two quarters' values. Fails if the measurement has not levelled off, was never taken, or ever exceeded its limit.
pub fn evaluate(samples: &[Sample], number: usize, allowance: Allowance) -> Result<(f64, f64), String> {
    let (third, last) = quarters(samples, number, allowance.percent).ok_or("it was never measured")?;
    if last > third * allowance.ratio + allowance.more {
        return Err(format!("{third:.1} in the third quarter and {last:.1} in the last"));
    }
    check_limit(samples, number, allowance.most)?;
    Ok((third, last))
}

/// Fails if the measurement was never taken, or ever exceeded `most`.
pub fn check_limit(samples: &[Sample], number: usize, most: f64) -> Result<(), String> {
    let values = samples.iter().filter_map(|sample| sample.numbers.get(number).copied());
    let highest = values.filter(|value| !value.is_nan()).reduce(f64::max).ok_or("it was never measured")?;
    if highest > most { Err(format!("{highest:.1} exceeds the limit of {most}")) } else { Ok(()) }
}

fn samples(value: impl Fn(f64) -> f64) -> Vec<Sample> {
    (0..=100).map(f64::from).map(|at| Sample { at, numbers: vec![value(at)] }).collect()
}

const NOISE: Allowance = Allowance { percent: 50, ratio: 1.1, more: 0.0, most: 1000.0 };

#[test]
fn a_value_that_saturates_has_levelled_off() {
    let filling = samples(|at| 100.0 * (1.0 - (-at / 15.0).exp()) + if at.rem_euclid(10.0) < 1.0 { 90.0 } else { 0.0 });
    assert!(evaluate(&filling, 0, NOISE).is_ok(), "{:?}", evaluate(&filling, 0, NOISE));
    let falling = samples(|at| 200.0 - at);
    assert!(evaluate(&falling, 0, NOISE).is_ok());
}

#[test]
fn a_value_that_keeps_growing_has_not_levelled_off() {
    for growing in [samples(|at| at), samples(|at| 0.001 * at), samples(|at| 50.0 + at), samples(|at| at * at / 20.0)] {
        let result = evaluate(&growing, 0, NOISE);
        assert!(result.as_ref().is_err_and(|what| what.contains("in the last")), "{result:?}");
    }
    let stepping = samples(|at| if at < 80.0 { 10.0 } else { 20.0 });
    assert!(evaluate(&stepping, 0, NOISE).is_err());
}

#[test]
fn noise_that_comes_and_goes_is_not_growth() {
    let noisy = samples(|at| if at > 75.0 && at.rem_euclid(3.0) < 2.0 { 90.0 } else { 10.0 });
    assert!(evaluate(&noisy, 0, NOISE).is_err(), "by its median");
    assert_eq!(evaluate(&noisy, 0, Allowance { percent: 25, ..NOISE }), Ok((10.0, 10.0)));
    let slower = samples(|at| if at > 75.0 { 30.0 } else { 10.0 });
    assert!(evaluate(&slower, 0, Allowance { percent: 25, ..NOISE }).is_err());
}

#[test]
fn a_peak_or_a_missing_measurement_fails() {
    let peak = samples(|at| if (30.0..31.0).contains(&at) { 1001.0 } else { 10.0 });
    assert_eq!(evaluate(&peak, 0, NOISE), Err("1001.0 exceeds the limit of 1000".to_owned()));
    assert!(evaluate(&samples(|_| f64::NAN), 0, NOISE).is_err());
    assert!(evaluate(&[], 0, NOISE).is_err());
}
