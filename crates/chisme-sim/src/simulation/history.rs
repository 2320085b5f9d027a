//! Ages a cluster with members that come and go.

use std::time::Duration;

use super::SimCluster;
use crate::secs;

/// The number of short-lived members that run at the same time.
const WAVE_SIZE: usize = 20;

/// How long the members of a wave run.
const LIFETIME: Duration = secs(3);

/// The time between two waves, which is enough to detect a dead host with the default settings.
const PAUSE: Duration = secs(7);

impl SimCluster {
    /// Gives the cluster a history: `count` members with new names and addresses join and depart,
    /// 20 every 10 s. Two thirds leave, a sixth are killed, and a sixth lose their hosts.
    ///
    /// They run on new machines `x0`, `x1` and so on, with the settings of the first machine.
    pub fn add_former_members(&mut self, count: usize) {
        for first in (0..count).step_by(WAVE_SIZE) {
            let mut wave = Vec::new();
            for _ in first..count.min(first + WAVE_SIZE) {
                let machine = self.world.another_like(0);
                self.world.hosts[machine].setup.max_candidates = None;
                self.world.start(machine);
                wave.push(machine);
            }
            self.run_to(self.now() + LIFETIME);
            for machine in wave {
                match machine % 6 {
                    0 => self.world.kill(machine),
                    3 => self.world.power_off(machine),
                    _ => self.world.leave(machine),
                };
            }
            self.run_to(self.now() + PAUSE);
        }
    }
}
