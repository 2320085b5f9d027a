//! The steps of the demo. Each fails if the expected event does not happen.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};

use super::environment::{AGENTS, Environment, MOVED, ZONE};
use super::table::print;
use crate::api::events::{EventKind, EventLine};
use crate::api::formats::unix_nanos;
use crate::api::status::StatusReport;

/// How long to pause so that the user can read a step's title or result.
const READING_TIME: Duration = Duration::from_secs(2);

/// How often to poll an agent's status while waiting for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The number of lifelines that each agent opens in a cluster of five.
const LIFELINES: u64 = 3;

/// `VICTIM` is the index of the agent that is killed. `LEAVER` is the index of the agent that
/// leaves gracefully.
const VICTIM: usize = 2;
const LEAVER: usize = 3;

/// The two sides of the partition.
const SIDES: [&[usize]; 2] = [&[0, 1], &[2, 3, 4]];

const ALL: [usize; AGENTS] = [0, 1, 2, 3, 4];

/// Runs all steps.
pub(super) async fn play(env: &mut Environment) -> anyhow::Result<()> {
    print(&format!(
        "This demo runs five agents on loopback, and a DNS server for {ZONE}.\n\
         Each row of a table shows how one agent sees the others.\n"
    ))?;
    let formed = form(env).await.context("forming the cluster")?;
    let detected = crash(env).await.context("detecting the crash")?;
    let back = restart(env).await.context("restarting the crashed agent")?;
    let cut = partition(env).await.context("partitioning the cluster")?;
    let healed = heal(env).await.context("healing the partition")?;
    let left = leave(env).await.context("leaving the cluster")?;
    env.screen.title("Summary")?;
    for (what, took) in [
        ("to form a cluster from DNS", formed),
        ("to detect a crash", detected),
        ("to rejoin at a new address", back),
        ("to detect a partition", cut),
        ("to heal the partition", healed),
        ("to announce a leave", left),
    ] {
        print(&format!("{:>10}  {what}\n", short(took)))?;
    }
    Ok(())
}

async fn form(env: &mut Environment) -> anyhow::Result<f64> {
    let kinds = if env.net.has_v6 { "SRV, A and AAAA" } else { "SRV and A" };
    let title = format!("1. Five agents start, and look up {kinds} records.");
    let step = Step::begin(env, &title).await?;
    let mut pids = Vec::new();
    for n in ALL {
        env.start(n, n)?;
        pids.push(env.agents[n].pid().to_string());
    }
    env.publish();
    env.until_view(&ALL).await?;
    let took = step.last_event(env);
    // Wait for the lifelines to open. Otherwise the crash in the next step would go undetected
    // until the next probe.
    until_status(env, |status| status.counters.get("lifelines_opened") >= Some(&LIFELINES)).await?;
    let result = format!("All five see each other after {}.", short(took));
    end_step(env, &format!("{result}\n   Process IDs: {}.", pids.join(", "))).await?;
    Ok(took)
}

async fn crash(env: &mut Environment) -> anyhow::Result<f64> {
    let name = env.agents[VICTIM].name.clone();
    let title = format!("2. {name} is killed with SIGKILL, without a graceful leave.");
    let step = Step::begin(env, &title).await?;
    env.agents[VICTIM].kill().await?;
    env.screen.rows[VICTIM].gone = Some("killed");
    env.until_view(&all_but(VICTIM)).await?;
    let took = step.last_report(env, &EventKind::Down, &name)?;
    let reason = step.first_down_reason(env)?;
    let result =
        format!("The other four detect the crash within {} (reason: {reason}).", short(took));
    end_step(env, &result).await?;
    Ok(took)
}

async fn restart(env: &mut Environment) -> anyhow::Result<f64> {
    let name = env.agents[VICTIM].name.clone();
    let title = format!("3. {name} restarts with the same name, at a new address.");
    let step = Step::begin(env, &title).await?;
    let old = env.agents[VICTIM].addrs[0];
    env.start(VICTIM, MOVED)?;
    env.publish();
    let new = env.agents[VICTIM].addrs[0];
    env.until_view(&ALL).await?;
    let took = step.last_report(env, &EventKind::Up, &name)?;
    let result = format!("It rejoins at {new} instead of {old} after {}.", short(took));
    end_step(env, &result).await?;
    Ok(took)
}

async fn partition(env: &mut Environment) -> anyhow::Result<f64> {
    let title = "4. A network partition separates node1 and node2 from the other three.";
    let step = Step::begin(env, title).await?;
    let [left, right] = SIDES;
    for (side, other) in [(left, right), (right, left)] {
        let mut addrs = Vec::new();
        for &index in other {
            addrs.extend_from_slice(&env.agents[index].addrs);
        }
        for &index in side {
            env.agents[index].client()?.block(addrs.clone()).await?;
        }
    }
    // Wait for both sides at once because their events are interleaved.
    env.until(|env| SIDES.iter().all(|side| env.sees_exactly(side))).await?;
    let took = step.last_event(env);
    let reason = step.first_down_reason(env)?;
    let result =
        format!("Each side reports the other down after {} (reason: {reason}).", short(took));
    end_step(env, &result).await?;
    Ok(took)
}

async fn heal(env: &mut Environment) -> anyhow::Result<f64> {
    let title = "5. The partition heals. The agents keep retrying the members that are down.";
    let step = Step::begin(env, title).await?;
    for agent in &env.agents {
        agent.client()?.block(Vec::new()).await?;
    }
    env.until_view(&ALL).await?;
    let took = step.last_event(env);
    end_step(env, &format!("All five see each other again after {}.", short(took))).await?;
    Ok(took)
}

async fn leave(env: &mut Environment) -> anyhow::Result<f64> {
    let name = env.agents[LEAVER].name.clone();
    let step = Step::begin(env, &format!("6. {name} leaves the cluster gracefully.")).await?;
    env.agents[LEAVER].client()?.leave().await?;
    env.screen.rows[LEAVER].gone = Some("left");
    env.agents[LEAVER].wait().await?;
    env.until_view(&all_but(LEAVER)).await?;
    let took = step.last_report(env, &EventKind::Left, &name)?;
    let result =
        format!("The other four see the leave within {}; none reports a failure.", short(took));
    end_step(env, &result).await?;
    Ok(took)
}

/// Prints a step's result and pauses so that the user can read it.
async fn end_step(env: &mut Environment, result: &str) -> anyhow::Result<()> {
    env.screen.end_step(result)?;
    env.pause(READING_TIME).await
}

/// Polls each agent in turn until its status satisfies `is_done`.
async fn until_status(
    env: &mut Environment,
    is_done: impl Fn(&StatusReport) -> bool,
) -> anyhow::Result<()> {
    for n in ALL {
        let client = env.agents[n].client()?;
        while !is_done(&client.status().await?) {
            env.pause(POLL_INTERVAL).await?;
        }
    }
    Ok(())
}

fn all_but(absent: usize) -> Vec<usize> {
    ALL.into_iter().filter(|&n| n != absent).collect()
}

/// A step in progress.
struct Step {
    began: SystemTime,
    /// The number of events received before this step.
    before: usize,
}

impl Step {
    /// Prints the step's title and pauses so that the user can read it.
    async fn begin(env: &mut Environment, title: &str) -> anyhow::Result<Self> {
        env.screen.begin_step(title)?;
        env.pause(READING_TIME).await?;
        Ok(Self { began: SystemTime::now(), before: env.events.len() })
    }

    /// Returns the events received since the step began.
    fn events<'a>(&self, env: &'a Environment) -> &'a [EventLine] {
        &env.events[self.before..]
    }

    fn seconds_until(&self, event: &EventLine) -> f64 {
        Duration::from_nanos(event.t.saturating_sub(unix_nanos(self.began))).as_secs_f64()
    }

    /// Returns the time from the start of the step to its last event, in seconds.
    fn last_event(&self, env: &Environment) -> f64 {
        self.events(env).iter().map(|event| self.seconds_until(event)).fold(0.0, f64::max)
    }

    /// Returns the reason given in the step's first `Down` event. Fails if there was none.
    fn first_down_reason<'a>(&self, env: &'a Environment) -> anyhow::Result<&'a str> {
        match self.events(env).iter().find_map(|event| event.down_cause.as_ref()) {
            Some(cause) => Ok(&cause.reason),
            None => bail!("no agent has reported why a member is down"),
        }
    }

    /// Returns the number of seconds until every other agent had reported an event of type `kind`
    /// for `peer`. Fails if a report is missing, or if a running agent was reported down.
    fn last_report(&self, env: &Environment, kind: &EventKind, peer: &str) -> anyhow::Result<f64> {
        let mut times = BTreeMap::new();
        for event in self.events(env) {
            let about = event.peer.as_deref().unwrap_or_default();
            if event.event == *kind && about == peer {
                times.entry(&event.node).or_insert_with(|| self.seconds_until(event));
            } else if event.event == EventKind::Down {
                // Any other `Down` event is a false positive.
                bail!("{} reported {about} down, although it is running", event.node);
            }
        }
        let others = AGENTS - 1;
        ensure!(times.len() == others, "{} of {others} agents have reported it", times.len());
        Ok(times.into_values().fold(0.0, f64::max))
    }
}

/// Formats a duration in seconds, or in milliseconds if it is less than a second.
fn short(seconds: f64) -> String {
    if seconds < 1.0 { format!("{:.0} ms", seconds * 1e3) } else { format!("{seconds:.2} s") }
}
