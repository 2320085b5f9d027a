//! Per-datagram random numbers that are independent of the traffic on other links.
//!
//! Each number is a function of the seed, the link, the datagram's index on that link, and a
//! purpose such as loss or latency. The only state is one counter per link. Drawing for one purpose
//! does not affect the others, so two runs that differ in one setting share all other random
//! choices.
//!
//! The alternatives cost more. With one generator per link, a thousand nodes would need a million
//! generators. Computing a ChaCha8 block per datagram takes 72 ns instead of 10 ns [measured], or
//! about 3 % of the time spent on an event.

use std::time::Duration;

use crate::world::hash::mix;

/// 2^64 divided by the golden ratio, rounded to the nearest odd number. Its multiples are spread
/// evenly over the `u64` range.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The source of randomness for one datagram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draw(u64);

impl Draw {
    /// Returns the randomness for the `n`-th datagram from machine `from` to machine `to`.
    pub(crate) const fn of(seed: u64, from: u32, to: u32, n: u32) -> Self {
        let link = mix(seed ^ mix(((from as u64) << 32) | to as u64));
        Self(mix(link.wrapping_add((n as u64).wrapping_mul(GOLDEN))))
    }

    /// Returns an independent random stream for `purpose`.
    pub(crate) const fn stream(self, purpose: u64) -> Stream {
        Stream(self.0 ^ mix(purpose.wrapping_add(GOLDEN)))
    }
}

/// A sequence of random numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stream(u64);

impl Stream {
    pub(crate) const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(GOLDEN);
        mix(self.0)
    }

    /// Returns `true` with probability `part`, which ranges from 0.0 to 1.0.
    pub(crate) const fn chance(&mut self, part: f64) -> bool {
        // Multiplication by a power of two is exact, so the result is the same on every platform.
        const ALL: f64 = 18_446_744_073_709_551_616.0;
        part > 0.0 && (part >= 1.0 || self.next() < (part * ALL) as u64)
    }

    /// Returns a number in `0..bound`. `bound` must be nonzero.
    pub(crate) const fn below(&mut self, bound: u64) -> u64 {
        ((self.next() as u128 * bound as u128) >> 64) as u64
    }

    /// Returns a uniformly distributed duration from `least` to `most`.
    pub(crate) fn between(&mut self, least: Duration, most: Duration) -> Duration {
        least + Duration::from_nanos(self.below(nanos(most.saturating_sub(least)) + 1))
    }

    /// Returns an exponentially distributed duration with the given mean.
    ///
    /// Uses von Neumann's comparison method (1951) rather than a logarithm, because floating-point
    /// logarithms give different results on different platforms.
    pub(crate) fn exponential(&mut self, mean: Duration) -> Duration {
        let mut whole: u64 = 0;
        loop {
            let first = self.next();
            let mut last = first;
            let mut falling = 1_u32;
            loop {
                let next = self.next();
                if next > last {
                    break;
                }
                last = next;
                falling += 1;
            }
            if falling % 2 == 1 {
                let mean = u128::from(nanos(mean));
                let part = (mean * u128::from(first)) >> 64;
                return Duration::from_nanos(
                    u64::try_from(mean * u128::from(whole) + part).unwrap_or(u64::MAX),
                );
            }
            whole += 1;
        }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::millis;

    fn streams() -> impl Iterator<Item = Stream> {
        (0..20_000).map(|n| Draw::of(7, 3, 4, n).stream(1))
    }

    #[test]
    fn draw_depends_only_on_its_inputs() {
        let first = |draw: Draw, purpose| draw.stream(purpose).next();
        let all = [
            first(Draw::of(1, 2, 3, 4), 5),
            first(Draw::of(2, 2, 3, 4), 5),
            first(Draw::of(1, 3, 2, 4), 5),
            first(Draw::of(1, 2, 3, 5), 5),
            first(Draw::of(1, 2, 3, 4), 6),
        ];
        let distinct: std::collections::BTreeSet<u64> = all.into_iter().collect();
        assert_eq!(distinct.len(), all.len());
        assert_eq!(first(Draw::of(1, 2, 3, 4), 5), all[0]);
    }

    #[test]
    fn chance_matches_probability() {
        for (part, least, most) in [(0.0, 0, 0), (0.2, 3_800, 4_200), (1.0, 20_000, 20_000)] {
            let hits = streams().filter(|stream| stream.clone().chance(part)).count();
            assert!((least..=most).contains(&hits), "{part}: {hits}");
        }
    }

    #[test]
    fn exponential_has_expected_mean_and_median() {
        let mut times: Vec<Duration> =
            streams().map(|mut stream| stream.exponential(millis(10))).collect();
        times.sort_unstable();
        let mean = times.iter().sum::<Duration>() / 20_000;
        assert!((micros(9_700)..micros(10_300)).contains(&mean), "{mean:?}");
        // The median of an exponential distribution is `ln(2) * mean`.
        assert!((micros(6_700)..micros(7_160)).contains(&times[10_000]), "{:?}", times[10_000]);
    }

    const fn micros(n: u64) -> Duration {
        Duration::from_micros(n)
    }
}
