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

/// A deficit of up to this many pings may be chance. It does not make a member lossy, and on the
/// other hand it does not clear a lossy one.
const SMALL_DEFICIT: u32 = 3;

/// What this node knows besides the answers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Prior {
    pub(super) is_lossy: bool,
    /// Whether the member is suspect, and no other node has found it lossy. It may then be frozen
    /// or dead, which is for the failure detector to decide.
    pub(super) may_have_failed: bool,
    /// Whether this count repeats an unclear one.
    pub(super) is_repeat: bool,
}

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
    /// The count says nothing, and more pings would only add to the trouble: the member answers
    /// late, so its missing answers may be waiting in a queue, or the control group is lossy too.
    Void,
    /// The result may be chance, so another count must decide.
    Unclear,
    /// A lossy member loses less than it takes to become lossy, but is not repaired.
    Improved,
    Lossy,
    /// Like `Lossy`, without any answer. The path may be broken altogether.
    Silent,
}

impl Answers {
    /// Returns the verdict at the end of a round, or `None` if the count must go on.
    pub(super) fn verdict(self, prior: Prior) -> Option<Verdict> {
        // A lossy member is counted so often that 12 answers in a row would soon come by chance.
        let flawless = if prior.is_lossy { PINGS } else { FLAWLESS_PINGS };
        if self.of_member >= self.sent().max(flawless) {
            return Some(Verdict::Fine);
        }
        if self.is_late {
            return Some(Verdict::Void);
        }
        if self.rounds < ROUNDS {
            return None;
        }
        let deficit = self.of_controls.saturating_sub(self.of_member);
        // Even on a lossy network, a member that keeps up with the controls is no worse than they
        // are, unless they are all but silent.
        if self.are_controls_lossy() && (deficit > 0 || self.of_controls <= SMALL_DEFICIT) {
            return Some(Verdict::Void);
        }
        Some(match (prior.is_lossy, deficit) {
            (false, ..=SMALL_DEFICIT) | (true, 0) => Verdict::Fine,
            (false, ..LOSSY_DEFICIT) | (true, ..=SMALL_DEFICIT) => Verdict::Unclear,
            (true, ..LOSSY_DEFICIT) => Verdict::Improved,
            (false, _) if self.has_other_explanation(prior) => Verdict::Unclear,
            _ if self.of_member == 0 => Verdict::Silent,
            _ => Verdict::Lossy,
        })
    }

    /// Returns whether something other than a lossy member may have caused a large deficit.
    const fn has_other_explanation(self, prior: Prior) -> bool {
        if prior.is_repeat {
            // A member that has failed during the count before would not have answered this one.
            return prior.may_have_failed && self.of_member == 0;
        }
        let are_controls_noisy = self.of_controls < PINGS - SMALL_DEFICIT;
        prior.may_have_failed || are_controls_noisy
    }

    /// Returns the number of pings that the member has been sent.
    pub(super) fn sent(self) -> u32 {
        (self.rounds * PINGS_PER_ROUND).min(PINGS)
    }

    /// Returns the share of a whole count's pings that the member has not answered.
    pub(super) const fn loss_percent(self) -> u8 {
        (PINGS.saturating_sub(self.of_member) * 100 / PINGS) as u8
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

    const FIRST: Prior = Prior { is_lossy: false, may_have_failed: false, is_repeat: false };
    const REPEAT: Prior = Prior { is_repeat: true, ..FIRST };
    const LOSSY: Prior = Prior { is_lossy: true, ..FIRST };

    /// Sums up the probabilities of all counts that end with one of `verdicts`.
    fn chance_of(verdicts: &[Verdict], prior: Prior, member: f64, controls: f64) -> f64 {
        let mut sum = 0.0;
        for of_member in 0..=PINGS {
            for of_controls in 0..=PINGS {
                let verdict = whole(of_member, of_controls).verdict(prior);
                if verdicts.contains(&verdict.expect("the count is over")) {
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
            let chance = chance_of(&[Verdict::Lossy, Verdict::Silent], REPEAT, answered, answered);
            assert!(chance < 1.0 / 900.0, "{percent} % answered: {chance}");
        }
    }

    #[test]
    fn heavy_loss_is_found_and_hardly_ever_passes() {
        assert!(chance_of(&[Verdict::Lossy, Verdict::Silent], FIRST, 0.3, 1.0) > 0.98);
        assert!(chance_of(&[Verdict::Fine], FIRST, 0.5, 1.0) < 0.002);
    }

    #[test]
    fn no_rate_of_loss_both_marks_and_clears_a_member() {
        for percent in 0..=100 {
            let answered = f64::from(percent) / 100.0;
            let marks = chance_of(&[Verdict::Lossy, Verdict::Silent], FIRST, answered, 1.0);
            let clears = chance_of(&[Verdict::Fine], LOSSY, answered, 1.0);
            assert!(marks.min(clears) < 0.01, "{percent} % answered: {marks}, {clears}");
        }
    }

    #[test]
    fn verdict_follows_the_deficit() {
        use Verdict::{Fine, Improved, Lossy, Silent, Unclear};
        let verdicts = |prior| [20, 19, 17, 16, 11, 10, 0].map(|n| whole(n, 20).verdict(prior));
        assert_eq!(verdicts(FIRST), [Fine, Fine, Fine, Unclear, Unclear, Lossy, Silent].map(Some));
        let of_lossy = [Fine, Unclear, Unclear, Improved, Improved, Lossy, Silent];
        assert_eq!(verdicts(LOSSY), of_lossy.map(Some));
        assert_eq!(whole(6, 20).loss_percent(), 70);
    }

    #[test]
    fn lossy_control_group_clears_only_a_member_that_keeps_up_with_it() {
        assert_eq!(whole(5, 5).verdict(LOSSY), Some(Verdict::Fine));
        assert_eq!(whole(4, 5).verdict(LOSSY), Some(Verdict::Void));
        assert_eq!(whole(0, 9).verdict(FIRST), Some(Verdict::Void));
        assert_eq!(whole(5, 0).verdict(LOSSY), Some(Verdict::Void));
    }

    #[test]
    fn noisy_control_group_takes_two_counts() {
        assert_eq!(whole(2, 16).verdict(FIRST), Some(Verdict::Unclear));
        assert_eq!(whole(2, 16).verdict(REPEAT), Some(Verdict::Lossy));
    }

    #[test]
    fn suspect_is_lossy_only_if_it_answers_a_repeated_count() {
        let verdict = |answers, prior| {
            whole(answers, 20).verdict(Prior { may_have_failed: true, ..prior }).expect("a verdict")
        };
        assert_eq!(verdict(4, FIRST), Verdict::Unclear);
        assert_eq!(verdict(0, REPEAT), Verdict::Unclear);
        assert_eq!(verdict(1, REPEAT), Verdict::Lossy);
    }

    #[test]
    fn flawless_member_ends_the_count_early() {
        assert_eq!(Answers { rounds: 2, ..whole(8, 8) }.verdict(FIRST), None);
        assert_eq!(Answers { rounds: 3, ..whole(11, 12) }.verdict(FIRST), None);
        assert_eq!(Answers { rounds: 3, ..whole(12, 12) }.verdict(FIRST), Some(Verdict::Fine));
        assert_eq!(Answers { rounds: 3, ..whole(12, 12) }.verdict(LOSSY), None);
    }

    #[test]
    fn late_answer_ends_the_count_and_marks_nobody() {
        let late = Answers { rounds: 3, is_late: true, ..whole(1, 12) };
        assert_eq!(late.verdict(FIRST), Some(Verdict::Void));
    }
}
