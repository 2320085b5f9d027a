// The history of a run: each node's view over time, as data and as timeline text. Times are in
// microseconds.

export const SECOND = 1e6;
/** The number of datagrams to keep when a history is trimmed. */
const MAX_FLIGHTS = 300_000;
/** How long after a message is sent its recipients stay highlighted. */
const MARKED = 3 * SECOND;
/** Similar changes within this window are merged into one timeline entry. */
const TOGETHER = 10 * SECOND;
/** How the timeline labels a running node that is marked down during a fault. */
const FAULT_LABELS = {
  freeze: "frozen", pause: "paused", stall: "stalled", slow: "slow", partition: "partitioned", partition_oneway: "partitioned",
  kill: "restarted", power_off: "restarted", restart: "restarted", rolling_restart: "restarted",
};
export const PARTITIONS = ["partition", "partition_oneway"];
/** How long after it ends a fault can still explain a down report, as in the simulator. */
const GRACE = 20 * SECOND;
/** The window over which the displayed traffic is averaged. */
const TRAFFIC_WINDOW = 5 * SECOND;

/** The member states, indexed by the engine's state code. */
export const STATES = ["unknown", "alive", "suspect", "down", "left"];
export const [, ALIVE, SUSPECT, DOWN, LEFT] = STATES.keys();
/** The process states, indexed by the engine's state code. "absent" means not yet started. */
export const PROCESSES = ["absent", "running", "frozen", "killed", "off", "gone"];
const [, RUNNING, FROZEN, KILLED, POWERED_OFF, GONE] = PROCESSES.keys();

/** The node names in a report, which may show only a subset of the cluster. */
let shownNames;
export const setNames = (names) => { shownNames = names; };
export const name = (node) => shownNames?.[node] ?? `n${node}`;
export const inSeconds = (time, digits = 3) => `${(time / SECOND).toFixed(digits)} s`;
export const capitalised = (text) => text[0].toUpperCase() + text.slice(1);
const exists = (process) => process === RUNNING || process === FROZEN;
const isUp = (state) => state === ALIVE || state === SUSPECT;

/** Returns how many elements of a sorted list are at or before `time`. */
function countUntil(list, time, timeOf) {
  let [low, high] = [0, list.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (timeOf(list[middle]) <= time) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Every node's view at one point in time, along with what it should show. */
class Views {
  constructor(count) {
    this.count = count;
    this.seen = new Uint8Array(count * count);
    this.process = new Uint8Array(count);
    /** What the simulator expects of the views. */
    this.truth = { classes: [], expected: [] };
    this.wrong = 0;
  }

  state(observer, subject) {
    return this.seen[observer * this.count + subject];
  }

  exists(node) {
    return exists(this.process[node]);
  }

  /** Counts the live processes, excluding node `except`. */
  others(except) {
    return this.process.reduce((sum, process, node) => sum + (exists(process) && node !== except), 0);
  }

  /** Returns "up", "failed", "unreachable" or "either", as the simulator has decided. */
  expected(observer, subject) {
    if (observer === subject) return "either";
    const { classes, expected } = this.truth;
    return expected[classes[observer]]?.[classes[subject]] ?? "either";
  }

  /** Returns whether a partition separates two running nodes. */
  areSeparated(observer, subject) {
    return this.expected(observer, subject) === "unreachable" && this.process[subject] === RUNNING;
  }

  isWrong(observer, subject) {
    const expected = this.expected(observer, subject);
    return expected !== "either" && isUp(this.state(observer, subject)) !== (expected === "up");
  }

  /** Returns the indices into `seen` of the (observer, subject) pairs that satisfy `test`. */
  pairs(test) {
    const pairs = [];
    for (let pair = 0; pair < this.seen.length; pair++) {
      if (test(Math.floor(pair / this.count), pair % this.count)) pairs.push(pair);
    }
    return pairs;
  }

  countWrongViews() {
    this.wrong = this.pairs((observer, subject) => this.isWrong(observer, subject)).length;
  }

  apply(event) {
    if (event.from !== undefined || event.about) return; // These do not affect views.
    if (event.expected) {
      this.truth = event;
      this.countWrongViews();
    } else if (event.node !== undefined) {
      const { node, to } = event;
      // A newly started process has an empty view.
      if (exists(to) && !this.exists(node)) this.seen.fill(0, node * this.count, (node + 1) * this.count);
      this.process[node] = to;
      this.countWrongViews();
    } else {
      const { observer, subject, to } = event;
      this.wrong -= this.isWrong(observer, subject);
      this.seen[observer * this.count + subject] = to;
      this.wrong += this.isWrong(observer, subject);
    }
  }

  /** Returns how many nodes see `subject` in each state. */
  beliefs(subject) {
    const beliefs = STATES.map(() => 0);
    for (let observer = 0; observer < this.count; observer++) {
      if (observer !== subject && this.exists(observer)) beliefs[this.state(observer, subject)]++;
    }
    return beliefs;
  }
}

/** The history received so far for one detector's run. */
export class History {
  constructor(detector, count) {
    Object.assign(this, { detector, count, events: [], faults: [], flights: [], counts: [], ended: null });
    this.replay();
  }

  /** Rebuilds all derived state from the events. */
  replay() {
    this.shown = new Views(this.count);
    this.next = 0;
    this.at = -Infinity;
    this.latest = new Views(this.count);
    /** The number of wrong views over time, as `[time, count]` steps. */
    this.wrong = [[0, 0]];
    this.mostWrong = 1;
    this.lines = [];
    this.openLines = new Map();
    this.died = [];
    /** The moments at which the job and the service stopped or started working. */
    this.impacts = { job: [], service: [] };
    /** Each message, with the times at which nodes received it. */
    this.messages = [];
    /** Each failure, with the pairs that must detect it and the time the last pair did. */
    this.failures = [];
    this.undetected = [];
    /** The pairs that a partition separates. */
    this.separated = new Set();
    for (const event of this.events) this.follow(event);
  }

  /** Appends the events of `part`, and replaces the fault list. */
  add(part, faults) {
    this.faults = faults;
    const events = part.processes.map(([at, node, to]) => ({ at, node, to }))
      .concat(part.truths)
      .concat(part.changes.map(([at, observer, subject, to, cause]) => ({ at, observer, subject, to, cause })))
      .concat(part.receipts.map(([at, receiver, from, number]) => ({ at, receiver, from, number })))
      .concat(part.impacts)
      .sort((one, other) => one.at - other.at);
    for (const event of events) {
      this.events.push(event);
      this.follow(event);
    }
    for (const [sent, arrived, from, to, kind] of part.flights) this.flights.push({ sent, arrived, from, to, kind });
    if (this.flights.length > 1.2 * MAX_FLIGHTS) this.flights.splice(0, this.flights.length - MAX_FLIGHTS);
    for (const counts of part.counts) this.counts.push(counts);
    this.ended = part.ended;
  }

  forgetAfter(time) {
    this.events = this.events.filter((event) => event.at <= time);
    this.counts = this.counts.filter(([at]) => at <= time);
    this.flights = this.flights.filter((flight) => flight.sent <= time);
    this.ended = null;
    this.replay();
  }

  follow(event) {
    if (event.about) {
      const { at, about, works, text } = event;
      this.impacts[about].push(event);
      this.lines.push({ at, isBad: !works, texts: [[at, `${capitalised(text)}.`]] });
      return;
    }
    if (event.from !== undefined) {
      if (event.number === null) this.logMissed(event);
      else this.logReceipt(event);
      return;
    }
    const views = this.latest;
    const before = event.node === undefined ? views.state(event.observer, event.subject) : views.process[event.node];
    views.apply(event);
    if (event.at > 0 && !event.expected) {
      if (event.node === undefined) this.logChange(event, before);
      else this.logProcess(event, before);
    }
    if (event.at >= 0 && event.observer === undefined) this.noteFailures(event);
    this.undetected = this.undetected.filter((failure) => !this.settle(failure, event.at));
    const last = this.wrong.at(-1);
    if (last[0] === Math.max(event.at, 0)) last[1] = views.wrong;
    else if (last[1] !== views.wrong) this.wrong.push([event.at, views.wrong]);
    // Leave the initial cluster formation out of the peak, because nearly all views are wrong
    // during that phase.
    if (event.at > 0) this.mostWrong = Math.max(this.mostWrong, views.wrong);
  }

  isPaused(node, at) {
    return this.faults.some(({ kind, nodes, from, to }) => kind === "pause" && nodes.includes(node) && from <= at && at < (to ?? Infinity));
  }

  /** Records any failures caused by a process or network event. */
  noteFailures({ at, node, to }) {
    const views = this.latest;
    const what = { [KILLED]: "Kill", [POWERED_OFF]: "Power-off", [FROZEN]: this.isPaused(node, at) ? "Host pause" : "Freeze" }[to];
    if (what) this.addFailure(at, what, views.pairs((_, subject) => subject === node));
    if (node !== undefined) return;
    const separated = views.pairs((one, other) => views.areSeparated(one, other));
    const added = separated.filter((pair) => !this.separated.has(pair));
    if (added.length) this.addFailure(at, "Partition", added);
    this.separated = new Set(separated);
  }

  /**
   * Records a failure, merging it with a simultaneous failure of the same kind. Skips pairs whose
   * observer already sees the subject as down.
   */
  addFailure(at, what, affected) {
    const pairs = affected.filter((pair) => isUp(this.latest.seen[pair]));
    const same = this.undetected.find((failure) => failure.at === at && failure.what === what);
    if (same) {
      same.pairs.push(...pairs);
    } else if (pairs.length) {
      const failure = { at, what, pairs, detected: Infinity };
      this.failures.push(failure);
      this.undetected.push(failure);
    }
  }

  /**
   * Returns whether a failure has ended or been detected by all running nodes. In the latter case,
   * records the detection time.
   */
  settle(failure, at) {
    const { process, seen, count } = this.latest;
    const isPartition = failure.what === "Partition";
    let lasts = false;
    for (const pair of failure.pairs) {
      if (process[Math.floor(pair / count)] !== RUNNING) continue;
      if (isPartition ? !this.separated.has(pair) : process[pair % count] === RUNNING) continue;
      if (isUp(seen[pair])) return false;
      lasts = true;
    }
    if (!lasts) return true;
    failure.detected = at;
    if (isPartition) {
      const text = `All nodes have detected the partition, after ${inSeconds(at - failure.at)}.`;
      this.lines.push({ at, isBad: false, texts: [[at, text]] });
    }
    return true;
  }

  logProcess({ at, node, to }, before) {
    this.died[node] = exists(to) ? undefined : at;
    const suspended = this.isPaused(node, at) ? "is paused with its host" : "is frozen";
    const text = {
      [RUNNING]: before === FROZEN ? "resumes" : "starts", [FROZEN]: suspended,
      [KILLED]: "is killed", [POWERED_OFF]: "is powered off", [GONE]: "has left",
    }[to];
    this.lines.push({ at, isBad: !exists(to), texts: [[at, `${name(node)} ${text}.`]] });
  }

  /** Records a delivery and updates the recipient count in the message's timeline entry. */
  logReceipt({ at, receiver, from, number }) {
    let message = this.messages.findLast((one) => one.from === from && one.number === number);
    if (!message) {
      message = { at, from, number, receipts: [], line: { at, isBad: false, texts: [[at, `${name(from)} sends a message.`]] } };
      this.messages.push(message);
      this.lines.push(message.line);
    }
    message.receipts.push([at, receiver]);
    if (receiver === from) return;
    const count = message.receipts.length - 1;
    const who = count >= this.latest.others(from) ? "All others have" : count === 1 ? "One other has" : `${count} others have`;
    message.line.texts.push([at, `${who} the message of ${name(from)}, ${inSeconds(at - message.at)} after it was sent.`]);
  }

  logMissed({ at, receiver }) {
    // Whenever a member joins or goes down, nodes report that they may have missed messages. Hide
    // these reports until a message has actually been sent.
    if (this.messages.length === 0) return;
    const key = "missed";
    let line = this.openLines.get(key);
    if (!line || at - line.last >= TOGETHER) {
      line = { at, isBad: true, texts: [], who: new Set() };
      this.lines.push(line);
      this.openLines.set(key, line);
    }
    line.last = at;
    line.who.add(receiver);
    const who = line.who.size === 1 ? `${name(receiver)} knows` : `${line.who.size} nodes know`;
    line.texts.push([at, `${who} that messages may be missing.`]);
  }

  /** Returns the nodes that have received the latest message, if it was sent recently. */
  informedAt(time) {
    const last = this.messages[countUntil(this.messages, time, (message) => message.at) - 1];
    if (!last || time - last.at > MARKED) return new Set();
    return new Set(last.receipts.filter(([at]) => at <= time).map(([, receiver]) => receiver));
  }

  /**
   * Returns suffixes such as " (frozen)" for the observer's and the subject's names, which explain
   * why a running node was marked down.
   */
  faultSuffixes({ at, observer, subject }) {
    // Search backwards because the latest fault is the most likely cause.
    for (const { from, to, kind, nodes, sides } of [...this.faults].reverse()) {
      if (!FAULT_LABELS[kind] || from > at || (to ?? at) + GRACE < at) continue;
      const ofObserver = [` (${FAULT_LABELS[kind]})`, ""];
      const ofSubject = ["", ` (${FAULT_LABELS[kind]})`];
      if (sides.length) {
        // The label goes to the smaller side of a partition.
        const own = sides.find((side) => side.includes(observer));
        const other = sides.find((side) => side.includes(subject));
        if (own && other && own !== other) return own.length < other.length ? ofObserver : ofSubject;
      } else if (nodes.includes(subject)) {
        return ofSubject;
      } else if (nodes.includes(observer)) {
        return ofObserver;
      }
    }
    return ["", ""];
  }

  /**
   * Adds a view change to the timeline. Similar changes with the same observer or the same subject
   * share an entry, unless a fault starts between them.
   */
  logChange({ at, observer, subject, to, cause }, before) {
    const views = this.latest;
    const isThere = views.exists(subject);
    const died = isThere ? undefined : this.died[subject];
    const kind = to === ALIVE && before === SUSPECT ? "trusted" : to === DOWN && isThere ? "wrong" : STATES[to];
    const [ofWho, ofWhom] =
      kind === "wrong" ? this.faultSuffixes({ at, observer, subject }) : ["", ""];
    const keys = [`about ${subject}`, `by ${observer}`].map((key) => [kind, ofWho, ofWhom, key].join());
    const fits = (line) => line && at - line.last < TOGETHER && !this.faults.some(({ from }) => line.last < from && from <= at)
      && (line.whom.has(subject) ? line.whom.size === 1 : line.who.has(observer) && line.who.size === 1);
    let line = keys.map((key) => this.openLines.get(key)).find(fits);
    if (!line) {
      line = { at, isBad: to === DOWN, texts: [], who: new Set(), whom: new Set(), first: { observer, subject, cause } };
      this.lines.push(line);
    }
    line.who.add(observer);
    line.whom.add(subject);
    line.last = at;
    for (const key of keys) this.openLines.set(key, line);
    const some = (nodes, all, others) => nodes.size === 1 ? name([...nodes][0]) : nodes.size >= all ? others : `${nodes.size} nodes`;
    const who = some(line.who, views.others(subject), "All others") + ofWho;
    const whom = some(line.whom, this.count - 1, "all others") + ofWhom;
    const s = line.who.size === 1 ? "s" : "";
    const [is, has, alive] = line.whom.size === 1 ? ["is", "has", "it is running"] : ["are", "have", "they are running"];
    const after = line.whom.size > 1 || died === undefined ? "" : `, ${inSeconds(at - died)} after it stopped`;
    line.texts.push([at, {
      suspect: `${who} suspect${s} ${whom}.`,
      trusted: `${who} trust${s} ${whom} again.`,
      alive: `${who} see${s} ${whom}.`,
      down: `${who} know${s} that ${whom} ${is} down${after}.`,
      wrong: `${who} consider${s} ${whom} down${ofWho || ofWhom ? "" : `, although ${alive}`}.`,
      left: `${who} know${s} that ${whom} ${has} left.`,
      unknown: `${who} forget${s} ${whom}.`,
    }[kind] + this.reason(line)]);
  }

  /** Returns a sentence with the cause of an entry's first down report, if it has one. */
  reason({ who, whom, first: { observer, subject, cause } }) {
    if (!cause) return "";
    const about = whom.size > 1 ? ` for ${name(subject)}` : "";
    const where = who.size > 1 ? ` at ${name(observer)}` : "";
    return ` Reason${about}${where}: ${cause}.`;
  }

  /** Returns up to `most` recent timeline entries as of `time`, each dated by its last update. */
  storyAt(time, most) {
    const until = countUntil(this.lines, time, (line) => line.at);
    return this.lines.slice(Math.max(until - most, 0), until).reverse().map(({ isBad, texts }) => {
      const [at, text] = texts[countUntil(texts, time, ([changed]) => changed) - 1];
      return { at, isBad, text };
    });
  }

  /** Returns every node's view at `time`. */
  viewsAt(time) {
    if (time < this.at) {
      this.shown = new Views(this.count);
      this.next = 0;
    }
    this.at = time;
    while (this.next < this.events.length && this.events[this.next].at <= time) this.shown.apply(this.events[this.next++]);
    return this.shown;
  }

  /** Returns the latest impact on the "job" or the "service" at `time`, if there is one. */
  impactAt(about, time) {
    return this.impacts[about][countUntil(this.impacts[about], time, ({ at }) => at) - 1];
  }

  /** Returns the latest counter sample at or before `time`. */
  countsAt(time) {
    return this.counts[countUntil(this.counts, time, ([at]) => at) - 1]?.[1] ?? {};
  }

  /** Returns the latest failure's kind, and its detection time once all nodes have detected it. */
  detectionAt(time) {
    const failure = this.failures[countUntil(this.failures, time, ({ at }) => at) - 1];
    if (!failure) return { what: "Failure" };
    const { what, at, detected } = failure;
    return { what, took: detected <= time ? detected - at : undefined };
  }

  /** Returns the bytes sent per node per second at `time`, if there are enough samples. */
  trafficAt(time) {
    const known = countUntil(this.counts, time, ([at]) => at);
    if (!known) return undefined;
    const [until, { bytes, processes }] = this.counts[known - 1];
    const older = countUntil(this.counts, until - TRAFFIC_WINDOW, ([at]) => at);
    const [since, before] = this.counts[Math.max(older - 1, 0)];
    if (until - since < SECOND || !processes) return undefined;
    return Math.round((bytes - before.bytes) * SECOND / (until - since) / processes);
  }

  /** Returns how many of the recorded datagrams had been sent by `time`. */
  sentAt(time) {
    return countUntil(this.flights, time, (flight) => flight.sent);
  }
}
