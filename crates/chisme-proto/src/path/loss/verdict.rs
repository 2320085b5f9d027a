//! Decides from the answers to a count whether a member is lossy.

/// How many pings each round sends to the member, and how many to the control group.
pub(super) const PINGS_PER_ROUND: u32 = 4;

/// How many pings a whole count sends to the member, and how many to the control group.
pub(super) const PINGS: u32 = 20;

/// The length of a count. The rounds after the last ping only wait for answers.
const ROUNDS: u32 = 9;

/// A member that has answered at least this many pings, and missed none, needs no more of them. At
/// 50 % loss, that happens in one count of 4,000.
const FLAWLESS_PINGS: u32 = 12;

/// A member is lossy if it answers at least this many pings fewer than the control group. If all
/// paths lose the same share, whichever it is, that happens in at most one count of 900.
const LOSSY_DEFICIT: u32 = 10;

/// A member is fine if it answers at most this many pings fewer than the control group.
const FINE_DEFICIT: u32 = 3;

/// The facts of a count so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Answers {
    /// The number of rounds that have begun.
    pub(super) rounds: u32,
    pub(super) of_member: u32,
    pub(super) of_controls: u32,
    /// Whether one of the member's answers took longer than its probe timeout.
    pub(super) is_late: bool,
}

/// The result of a count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Fine,
    /// The member answers late, so its missing answers may only be waiting in a queue. More pings
    /// would make an overloaded member slower still.
    Slow,
    /// The member has answered fewer pings than the control group, but that may be chance.
    Unclear,
    Lossy,
    /// Like `Lossy`, without any answer. The path may be broken altogether.
    Silent,
}

impl Answers {
    /// Returns the verdict at the end of a round, or `None` if the count must go on.
    pub(super) fn verdict(self) -> Option<Verdict> {
        if self.of_member >= self.sent().max(FLAWLESS_PINGS) {
            return Some(Verdict::Fine);
        }
        if self.is_late {
            return Some(Verdict::Slow);
        }
        if self.rounds < ROUNDS {
            return None;
        }
        Some(match self.of_controls.saturating_sub(self.of_member) {
            ..=FINE_DEFICIT => Verdict::Fine,
            LOSSY_DEFICIT.. if self.of_member == 0 => Verdict::Silent,
            LOSSY_DEFICIT.. => Verdict::Lossy,
            _ => Verdict::Unclear,
        })
    }

    /// Returns the number of pings that the member has been sent.
    pub(super) fn sent(self) -> u32 {
        (self.rounds * PINGS_PER_ROUND).min(PINGS)
    }

    /// Returns the share of a whole count's pings that the member has not answered.
    pub(super) const fn loss_percent(self) -> u8 {
        (PINGS.saturating_sub(self.of_member) * 100 / PINGS) as u8
    }

    /// Returns whether the control group has lost enough pings for chance to play a part.
    pub(super) const fn are_controls_noisy(self) -> bool {
        self.of_controls < PINGS - FINE_DEFICIT
    }

    /// Returns whether the control group has answered so few pings that no member could be found
    /// lossy. Then this node's own link, or the whole network, loses datagrams.
    pub(super) const fn are_controls_lossy(self) -> bool {
        self.rounds == ROUNDS && self.of_controls < LOSSY_DEFICIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(of_member: u32, of_controls: u32) -> Answers {
        Answers { rounds: ROUNDS, of_member, of_controls, is_late: false }
    }

    /// Returns the probability of exactly `answers` answers if each ping gets one with `chance`.
    fn binomial(answers: u32, chance: f64) -> f64 {
        let ways: f64 = (0..answers).map(|n| f64::from(PINGS - n) / f64::from(n + 1)).product();
        let outcomes = (0..PINGS).map(|n| if n < answers { chance } else { 1.0 - chance });
        ways * outcomes.product::<f64>()
    }

    /// Sums up the probabilities of all counts that end with one of `verdicts`.
    fn chance_of(verdicts: &[Verdict], member: f64, controls: f64) -> f64 {
        let mut sum = 0.0;
        for of_member in 0..=PINGS {
            for of_controls in 0..=PINGS {
                let verdict = whole(of_member, of_controls).verdict().expect("the count is over");
                if verdicts.contains(&verdict) {
                    sum += binomial(of_member, member) * binomial(of_controls, controls);
                }
            }
        }
        sum
    }

    #[test]
    fn equal_loss_on_all_paths_hardly_ever_marks_a_member() {
        for percent in 0..=100 {
            let answered = f64::from(percent) / 100.0;
            let chance = chance_of(&[Verdict::Lossy, Verdict::Silent], answered, answered);
            assert!(chance < 1.0 / 900.0, "{percent} % answered: {chance}");
        }
    }

    #[test]
    fn heavy_loss_is_found_and_hardly_ever_passes() {
        assert!(chance_of(&[Verdict::Lossy, Verdict::Silent], 0.3, 1.0) > 0.98);
        assert!(chance_of(&[Verdict::Fine], 0.5, 1.0) < 0.002);
    }

    #[test]
    fn verdict_follows_the_deficit() {
        let verdicts = [17, 16, 11, 10, 1, 0].map(|answers| whole(answers, 20).verdict());
        let (fine, unclear) = (Verdict::Fine, Verdict::Unclear);
        let expected = [fine, unclear, unclear, Verdict::Lossy, Verdict::Lossy, Verdict::Silent];
        assert_eq!(verdicts, expected.map(Some));
        assert_eq!(whole(0, 3).verdict(), Some(Verdict::Fine));
        assert_eq!(whole(6, 20).loss_percent(), 70);
    }

    #[test]
    fn flawless_member_ends_the_count_early() {
        assert_eq!(Answers { rounds: 2, ..whole(8, 8) }.verdict(), None);
        assert_eq!(Answers { rounds: 3, ..whole(11, 12) }.verdict(), None);
        assert_eq!(Answers { rounds: 3, ..whole(12, 12) }.verdict(), Some(Verdict::Fine));
    }

    #[test]
    fn late_answer_ends_the_count_and_marks_nobody() {
        let late = Answers { rounds: 3, is_late: true, ..whole(1, 12) };
        assert_eq!(late.verdict(), Some(Verdict::Slow));
    }
}
