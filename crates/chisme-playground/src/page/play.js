// The page defines an experiment: a cluster and a list of timed faults. The engine simulates it,
// and returns the history in time slices. Simulations are deterministic, so the page can seek to
// any earlier time, and adding or removing a fault only changes what follows it. Times are in
// microseconds.
//
// A report is this page with an embedded history. It has no engine, and hides the controls that
// need one.

import { request } from "./engine.js";
import { History, PARTITIONS, SECOND, capitalised, inSeconds, name, setNames } from "./history.js";
import { Layout, Ring, cellAt, describeCell, drawImpacts, drawMap, drawNodes, drawStage, drawTrack } from "./picture.js";

/** The longest time slice to request at once. */
const LONGEST_PART = 60 * SECOND;
const MAX_LINES = 60;
/** The defaults of `Detector::new`, and the values that the controls offer. */
const DEFAULT_DOWN_AFTER = 4 * SECOND;
const DEFAULT_MAX_FREEZE = 10 * SECOND;
const TIMEOUTS = [0.5, 1, 2, 4, 10, 30, 60, 120, 300].map((seconds) => seconds * SECOND);

/** The faults that the user can inject, with their scenario file syntax and fault list label. */
const FAULTS = {
  kill: { table: (group) => ({ kill: group }), words: "killed" },
  power_off: { table: (group) => ({ power_off: group }), words: "powered off" },
  restart: { table: (group) => ({ restart: { nodes: group } }), words: "restarted" },
  terminate: { table: (group) => ({ terminate: { nodes: group } }), words: "terminated" },
  message: { table: (group) => ({ message: { nodes: group } }), words: "sending a message" },
  freeze: { lasts: true, table: (group) => ({ freeze: group }), words: "frozen" },
  pause: { lasts: true, table: (group) => ({ pause: group }), words: "paused" },
  slow: { lasts: true, table: (group) => ({ slow: { nodes: group, per_datagram: "100ms" } }), words: "slow" },
  partition: { lasts: true, table: (group) => ({ partition: { off: group } }), words: "partitioned" },
  inbound: { lasts: true, table: (group) => ({ partition_oneway: { from: "rest", to: group } }), words: "partitioned inbound" },
  outbound: { lasts: true, table: (group) => ({ partition_oneway: { from: group, to: "rest" } }), words: "partitioned outbound" },
  cut: { lasts: true, table: (pair) => ({ partition: { between: pair } }), words: "cut off from each other" },
  link: { lasts: true, table: (_, is) => ({ link: { from: "all", to: "all", is } }), words: "" },
};
/** Faults that cannot be applied to all nodes at once. */
const NOT_FOR_ALL = ["kill", "power_off", "terminate", "partition", "inbound", "outbound"];
/** Faults that only affect nodes with a live process. */
const NEED_PROCESS = ["kill", "power_off", "terminate", "freeze", "pause", "message"];
/** Faults that suspend a process. */
const SUSPENDING = ["freeze", "pause"];
/** Faults begin and end at multiples of these times, so that a saved session has round numbers. */
const FAULT_STEP = 0.1 * SECOND;
const SLOW_MOTION_FAULT_STEP = 0.001 * SECOND;
/** The maximum duration of a graceful leave. */
const LEAVE_TIME = 1.5 * SECOND;
/** Faults without their own timeline entry because their effects already appear there. */
const TOLD_BY_EFFECT = ["message", "kill", "power_off", "restart", "terminate", "rolling_restart", "freeze", "pause", "reuse_address"];

const byId = (id) => document.getElementById(id);
const names = (nodes) => nodes.length > 6 ? `${nodes.length} nodes` : nodes.map(name).join(", ");
const inPercent = (part) => Math.round(part * 1000) / 10;
const roundedUp = (time, step) => Math.ceil(Math.round(time) / step) * step;
/** Formats a time as in a scenario file. */
const asDuration = (time) => time && time < SECOND && time % 1000 === 0 ? `${time / 1000}ms` : `${time / SECOND}s`;
const isOpen = (fault) => FAULTS[fault.kind].lasts && fault.lasts === undefined;

/** The engine responses embedded in a report, or null in the live playground. */
const saved = JSON.parse(byId("saved")?.textContent ?? "null");

function element(tag, attributes, ...content) {
  const made = Object.assign(document.createElement(tag), attributes);
  made.append(...content);
  return made;
}

/** The engine's startup data: scenarios, detectors, limits and the initial experiment. */
let offer;
let experiment = { scenario: "", set: {}, nodes: 12, seed: 1, detectors: ["chisme"], faults: [] };
/** The last experiment that the engine has accepted. */
let accepted;
/** One history per detector. */
let histories = [];
/** The index of the detector whose datagrams and timeline are shown. */
let chosen = 0;
/** The highlighted matrix cell as `[row, column]`, shared by all detectors. */
let cell;
/** The scenario's network conditions in the absence of faults. */
let network = { loss: 0, latency: "" };
/** The first detector's settings. Null means the default. */
let settings = { down_after: null, max_freeze: null };
/** The scenario's and the user's faults, as reported by the engine and adjusted by `asShown`. */
let planned = [];
/** The order and the zones of the nodes. */
let layout = new Layout(0, []);
const selected = new Set();

/** The playback position, and the end of the history fetched so far. */
let now = 0;
let end = -1;
let playing = true;
let speed = 1;
/** Incremented whenever the experiment changes, so that stale responses can be ignored. */
let version = 0;
/** The experiment version whose request failed. It is not retried until playback resumes. */
let refused;
let asking = false;

// ---- The engine

/** Converts the experiment to the engine's format. Ongoing faults end at `closed`, if given. */
function requested(closed) {
  const faults = experiment.faults.map((fault) => {
    const { at, kind, nodes, is } = fault;
    const lasts = isOpen(fault) && closed !== undefined ? roundedUp(Math.max(closed - at, 1), FAULT_STEP) : fault.lasts;
    const group = nodes.length === 1 ? `n${nodes[0]}` : nodes.map((node) => `n${node}`);
    return { at: asDuration(at), ...(lasts === undefined ? {} : { for: asDuration(lasts) }), ...FAULTS[kind].table(group, is) };
  });
  return { ...experiment, faults };
}

function complain(text) {
  byId("problem").textContent = text;
  byId("problem").hidden = !text;
}

/** Fetches the next slice of the history, up to `until`. */
async function ask(until) {
  if (asking || refused === version) return;
  asking = true;
  const turn = version;
  const to = saved ? offer.longest : Math.min(Math.ceil(until), Math.max(end, 0) + LONGEST_PART, offer.longest);
  try {
    const answer = saved?.history ?? JSON.parse(await request("run", { experiment: requested(), from: end, to }));
    if (turn !== version) return;
    planned = answer.faults.map(asShown);
    if (!histories.length) histories = answer.runs.map((run) => new History(run.detector, experiment.nodes));
    answer.runs.forEach((run, place) => histories[place].add(run, planned));
    end = to;
    accepted = structuredClone(experiment);
    if (JSON.stringify(network) !== JSON.stringify(answer.network)) {
      network = answer.network;
      showNetwork();
      listFaults();
    }
    if (JSON.stringify(settings) !== JSON.stringify(answer.settings)) {
      settings = answer.settings;
      showSettings();
    }
    arrange(new Layout(experiment.nodes, answer.zones));
  } catch (error) {
    if (turn !== version) return;
    complain(error.message);
    if (accepted && JSON.stringify(accepted) !== JSON.stringify(experiment)) {
      experiment = structuredClone(accepted);
      invalidateHistory(end + 1);
    } else {
      play(false);
      refused = version;
    }
  } finally {
    asking = false;
  }
}

/** Adjusts a fault for display. A kill or power-off ends once all its nodes have restarted. */
function asShown(fault, _, all) {
  const { kind, from, to, nodes } = fault;
  if (kind !== "kill" && kind !== "power_off") return fault;
  const starts = nodes.map((node) => all.find((one) => one.kind === "restart" && one.from >= from && one.nodes.includes(node))?.from);
  return starts.includes(undefined) ? fault : { ...fault, to: Math.min(to ?? Infinity, Math.max(...starts)) };
}

// ---- The experiment

/** Discards the history from `since` onwards after the experiment changes, and updates the UI. */
function invalidateHistory(since) {
  version++;
  end = Math.min(end, Math.round(since) - 1);
  for (const history of histories) history.forgetAfter(end);
  if (end < 0) histories = [];
  listFaults();
  showActions();
  showNetwork();
  saveToUrl();
}

/** Starts a new experiment with `changes` applied and clears the user's faults. */
function begin(changes) {
  experiment = { ...experiment, faults: [], ...changes };
  now = 0;
  chosen = 0;
  cell = undefined;
  selected.clear();
  histories = [];
  accepted = undefined;
  complain("");
  invalidateHistory(0);
  play(true);
}

/**
 * Advances `now` to a round time. Removes the faults that start after it, and reopens those that
 * would end after it.
 */
function discardFuture() {
  complain("");
  now = roundedUp(now, speed < 0.25 ? SLOW_MOTION_FAULT_STEP : FAULT_STEP);
  experiment.faults = experiment.faults.filter((fault) => fault.at <= now);
  for (const fault of experiment.faults) {
    if (fault.at + (fault.lasts ?? 0) > now) delete fault.lasts;
  }
}

/**
 * Ends the ongoing faults of `kind` for `nodes`, `later` microseconds from now. Returns the
 * earliest time at which the experiment changed.
 */
function endFaults(kind, nodes, later = 0) {
  let since = now;
  for (const fault of experiment.faults.filter((fault) => fault.kind === kind && isOpen(fault))) {
    const rest = fault.nodes.filter((node) => !nodes.includes(node));
    if (rest.length && rest.length === fault.nodes.length) continue;
    fault.lasts = now - fault.at + later;
    if (!rest.length) continue;
    if (SUSPENDING.includes(kind)) {
      // Create a separate fault for the nodes that stay suspended, keeping the original start time.
      // If the new fault started now, those nodes would briefly resume.
      experiment.faults.push({ ...fault, nodes: rest, lasts: undefined });
      fault.nodes = fault.nodes.filter((node) => nodes.includes(node));
      since = Math.min(since, fault.at);
    } else {
      experiment.faults.push({ ...fault, at: now, nodes: rest, lasts: undefined });
    }
  }
  experiment.faults = experiment.faults.filter((fault) => fault.lasts !== 0);
  return since;
}

/** Returns whether a node has a live process, anticipating the effect of very recent faults. */
function isRunning(node) {
  const isLast = ({ at, kind, nodes }) => at <= now && ["kill", "power_off", "terminate", "restart"].includes(kind) && nodes.includes(node);
  const last = experiment.faults.findLast(isLast);
  if (last && last.at > Math.min(end, now - LEAVE_TIME)) return last.kind === "restart";
  return !histories.length || histories[0].viewsAt(now).exists(node);
}

/** Returns the selected nodes that a fault of this kind would affect. */
function targetsOf(kind) {
  const nodes = [...selected].sort((one, other) => one - other);
  return NEED_PROCESS.includes(kind) ? nodes.filter(isRunning) : nodes;
}

/** Injects a fault into the selected nodes, or ends it if they all have it already. */
function act(kind, nodes) {
  discardFuture();
  if (!nodes.length) return;
  let since = now;
  const affected = new Set(experiment.faults.filter((fault) => fault.kind === kind && isOpen(fault)).flatMap((fault) => fault.nodes));
  if (FAULTS[kind].lasts && nodes.every((node) => affected.has(node))) {
    since = endFaults(kind, nodes);
  } else {
    // End any freeze or pause: a new process must not inherit it, and only a running process can
    // leave.
    if (!FAULTS[kind].lasts && kind !== "message") {
      since = Math.min(...SUSPENDING.map((one) => endFaults(one, nodes, kind === "terminate" ? 0 : SLOW_MOTION_FAULT_STEP)));
    }
    experiment.faults.push({ at: now, kind, nodes: nodes.filter((node) => !affected.has(node)) });
  }
  invalidateHistory(since);
}

/** Cuts the link of a matrix cell in both directions, or heals it if it is cut. */
function toggleLink([row, column]) {
  if (saved || row === column) return;
  discardFuture();
  const nodes = [layout.order[row], layout.order[column]].sort((one, other) => one - other);
  const cut = experiment.faults.find((fault) => fault.kind === "cut" && isOpen(fault) && fault.nodes.join() === nodes.join());
  if (cut) endCut(cut);
  else experiment.faults.push({ at: now, kind: "cut", nodes });
  invalidateHistory(now);
}

/** Heals one link. `endFaults` would split its pair of nodes. */
function endCut(cut) {
  cut.lasts = now - cut.at;
  experiment.faults = experiment.faults.filter((fault) => fault.lasts !== 0);
  return now;
}

function endAll() {
  discardFuture();
  const all = experiment.faults.flatMap((fault) => fault.nodes);
  invalidateHistory(Math.min(...Object.keys(FAULTS).map((kind) => endFaults(kind, all))));
}

/** Combines a fault's loss rate with the scenario's independent loss rate, as a percentage. */
const totalLoss = (loss = 0) => inPercent(1 - (1 - loss) * (1 - network.loss));

function changeNetwork() {
  discardFuture();
  endFaults("link", []);
  const [total, latency] = [Number(byId("loss").value), Number(byId("latency").value)];
  const loss = total > totalLoss() ? Number((1 - (1 - total / 100) / (1 - network.loss)).toFixed(6)) : 0;
  const is = { ...(loss ? { loss } : {}), ...(latency ? { latency: `${latency}ms` } : {}) };
  if (loss || latency) experiment.faults.push({ at: now, kind: "link", nodes: [], is });
  invalidateHistory(now);
}

function showNetwork() {
  const is = experiment.faults.find((fault) => fault.kind === "link" && isOpen(fault))?.is;
  byId("loss").min = totalLoss();
  byId("loss").value = totalLoss(is?.loss);
  byId("latency").value = parseInt(is?.latency ?? 0, 10);
  showSliders();
}

function showSliders() {
  byId("loss-is").textContent = `${byId("loss").value} %`;
  byId("latency-is").textContent = byId("latency").value > 0 ? `${byId("latency").value} ms` : network.latency;
}

/** Replays the same faults with other failure detection settings. */
function changeSettings(changes) {
  settings = { ...settings, ...changes };
  // Always set `down_after` explicitly. Otherwise the scenario's parameter grid could supply a
  // value above the chosen `max_freeze`, which is invalid.
  settings.down_after ??= DEFAULT_DOWN_AFTER;
  settings.max_freeze &&= Math.max(settings.max_freeze, settings.down_after);
  for (const [key, time] of Object.entries(settings)) {
    if (time) experiment.set[`config.${key}`] = asDuration(time);
  }
  complain("");
  showSettings();
  invalidateHistory(0);
}

function showSettings() {
  const downAfter = settings.down_after ?? DEFAULT_DOWN_AFTER;
  const maxFreeze = settings.max_freeze ?? Math.max(DEFAULT_MAX_FREEZE, downAfter);
  showTimeouts("down-after", TIMEOUTS, downAfter);
  showTimeouts("max-freeze", TIMEOUTS.filter((time) => time >= downAfter), maxFreeze);
}

/** Fills a timeout dropdown, adding the current value if it is not one of the choices. */
function showTimeouts(id, choices, current) {
  const times = [...new Set([...choices, current])].sort((one, other) => one - other);
  byId(id).replaceChildren(...times.map((value) => element("option", { value }, withUnit(value))));
  byId(id).value = current;
}

function withUnit(time) {
  if (time < SECOND) return `${time / 1000} ms`;
  return time % (60 * SECOND) ? `${time / SECOND} s` : `${time / (60 * SECOND)} min`;
}

/** Stores the experiment in the URL fragment so that the link can be shared. */
function saveToUrl() {
  const state = { ...experiment, now: Math.round(now), playing, speed };
  history.replaceState(null, "", `#${encodeURIComponent(JSON.stringify(state))}`);
}

/** Restores the experiment from the URL fragment, if there is one. Throws if it is invalid. */
function restoreFromUrl() {
  if (!location.hash.slice(1)) return;
  const state = parseLink();
  if (!state) throw new Error("This link is incomplete or damaged. Copy it again, or remove the part after # to start a new run.");
  const { now: at, playing: plays, speed: fast, ...rest } = state;
  experiment = { ...experiment, set: {}, ...rest };
  now = Math.min(Math.max(Number(at) || 0, 0), offer.longest);
  playing = plays !== false;
  speed = Number(fast) || 1;
}

/** Parses the URL fragment. Only validates what the page needs; the engine checks the rest. */
function parseLink() {
  try {
    const state = JSON.parse(decodeURIComponent(location.hash.slice(1)));
    const { nodes, detectors, faults } = { ...experiment, ...state };
    if (!Number.isInteger(nodes) || nodes > Math.max(offer.max_nodes, experiment.nodes) || !Array.isArray(detectors)) return undefined;
    return faults.every((fault) => Object.hasOwn(FAULTS, fault.kind) && Array.isArray(fault.nodes)) ? state : undefined;
  } catch {
    return undefined;
  }
}

// ---- The page

/** Creates a button for each node and each zone, if the layout has changed. */
function arrange(next) {
  if (JSON.stringify(next) === JSON.stringify(layout)) return;
  layout = next;
  byId("zones").replaceChildren(...layout.zones.map(({ zone, nodes }) => {
    return element("button", { type: "button", onclick: () => select(nodes) }, `Zone ${zone}`);
  }));
  listFaults();
  const box = byId("nodes");
  const count = experiment.nodes;
  box.replaceChildren(...Array.from({ length: count }, (_, node) => {
    const button = element("button", { type: "button", className: "node" }, element("span", {}, count > 24 ? name(node).slice(1) : name(node)));
    button.setAttribute("aria-label", name(node));
    button.addEventListener("click", () => {
      if (!selected.delete(node)) selected.add(node);
      showSelection();
    });
    return button;
  }));
  showSelection();
}

function select(nodes) {
  selected.clear();
  for (const node of nodes) selected.add(node);
  showSelection();
}

function showSelection() {
  [...byId("nodes").children].forEach((button, node) => button.setAttribute("aria-pressed", selected.has(node)));
  byId("selected").textContent = `Selected: ${names([...selected].sort((one, other) => one - other))}`;
  byId("hint").hidden = selected.size > 0;
  for (const id of ["selection", "actions"]) byId(id).hidden = selected.size === 0;
  showActions();
}

function showActions() {
  for (const button of document.querySelectorAll("[data-act]")) {
    const kind = button.dataset.act;
    const count = targetsOf(kind).length;
    button.disabled = !count || (count === experiment.nodes && NOT_FOR_ALL.includes(kind));
  }
}

/** Returns the faults of these kinds that are in progress. */
function activeFaults(...kinds) {
  return planned.filter((fault) => kinds.includes(fault.kind) && fault.from <= now && (fault.to ?? Infinity) > now);
}

/** Returns whether a fault cuts only the link between two nodes. */
const isCutLink = ({ kind, sides }) => kind === "partition" && sides.length === 2 && sides.every((side) => side.length === 1);
const cutLinks = () => activeFaults("partition").filter(isCutLink).map(({ sides }) => sides.flat());

const affectedBy = (faults) => new Set(faults.flatMap(({ nodes }) => nodes));

function drawRuns() {
  while (byId("runs").children.length > histories.length) byId("runs").lastChild.remove();
  histories.forEach((history, place) => {
    const card = byId("runs").children[place] ?? newCard(place);
    const views = history.viewsAt(now);
    // In a run that has passed, wrong views are only the time that detection takes.
    const hasPassed = saved?.failed === false;
    const wrong = `${views.wrong} ${views.wrong === 1 ? "view is" : "views are"} ${hasPassed ? "catching up" : "incorrect"}`;
    const text = history.ended ?? (views.wrong ? wrong : "Each node knows which members it can reach");
    const line = card.querySelector(".views");
    if (line.textContent !== text) line.textContent = text;
    line.classList.toggle("bad", (views.wrong > 0 && !hasPassed) || history.ended !== null);
    const map = card.querySelector("canvas");
    drawMap(map, views, layout, cell, cutLinks());
    const words = cell ? describeCell(views, layout, cell) : `Each row is the view of one node${layout.zones.length ? ", grouped by zone" : ""}.${saved ? "" : " Click a cell to cut or heal that link."}`;
    const detail = card.querySelector(".cell");
    // Only announce the focused matrix, or screen readers would read the cell once per detector.
    detail.ariaLive = document.activeElement === map ? "polite" : "off";
    if (detail.textContent !== words) detail.textContent = words;
    const title = card.querySelector("h2 button");
    title.setAttribute("aria-pressed", place === chosen);
    // A single detector needs no button to choose it.
    title.parentNode.hidden = histories.length === 1;
    const counts = history.countsAt(now);
    const { what, took } = history.detectionAt(now);
    const traffic = history.trafficAt(now);
    const facts = [
      ...applicationFacts(history, counts),
      [`${what} detected by all after`, took === undefined ? "–" : inSeconds(took)],
      ["Traffic per node", traffic === undefined ? "–" : `${traffic.toLocaleString("en")} B/s`],
      ["False Downs", counts.false_downs ?? 0],
      ["False suspicions", counts.false_suspicions ?? 0],
      ["Datagrams sent", (counts.datagrams ?? 0).toLocaleString("en")],
    ];
    const shown = history.detector + text + JSON.stringify(facts);
    if (card.dataset.shown === shown) return;
    card.dataset.shown = shown;
    title.textContent = titleOf(history);
    map.setAttribute("aria-label", `Who sees whom: ${text}. Use the arrow keys to move between cells${saved ? "" : ", and Enter to cut or heal a link"}.`);
    card.querySelector("dl").replaceChildren(...facts.flatMap(([what, value]) => [
      element("dt", {}, what), element("dd", { className: what === "False Downs" && value ? "bad" : "" }, String(value)),
    ]));
  });
}

/** Returns the card's rows for the job and the service, if the scenario has them. */
function applicationFacts(history, { job, answers }) {
  const facts = [];
  if (job) {
    const { works, leader } = history.impactAt("job", now) ?? {};
    facts.push(["Leader", !works ? "none" : leader === null ? "not shown" : name(leader)]);
    facts.push(["Time without a leader", inSeconds(job.without_leader * SECOND, 2)]);
  }
  if (answers) {
    const share = inPercent(answers.failed_calls / (answers.total || 1));
    facts.push(["Failed calls so far", answers.failed_calls && !share ? "<0.1 %" : `${share} %`]);
  }
  return facts;
}

const titleOf = (history) => offer.detectors.find((one) => one.name === history.detector).title;

function newCard(place) {
  const title = element("button", { type: "button", title: "Show this detector's datagrams and timeline" });
  title.addEventListener("click", () => { chosen = place; });
  const map = element("canvas", { tabIndex: 0 });
  map.setAttribute("role", "application");
  // A finger cannot hover, so its first tap on a cell only selects it.
  let onlySelects = false;
  map.addEventListener("pointerdown", (event) => {
    onlySelects = event.pointerType === "touch" && `${cell}` !== `${cellAt(map, experiment.nodes, event)}`;
  });
  for (const kind of ["pointerdown", "pointermove"]) {
    map.addEventListener(kind, (event) => { cell = cellAt(map, experiment.nodes, event); });
  }
  // Keep the cell selected on touch screens, where lifting the finger also fires this event.
  map.addEventListener("pointerleave", ({ pointerType }) => { if (pointerType === "mouse") cell = undefined; });
  map.addEventListener("click", (event) => { if (!onlySelects) toggleLink(cellAt(map, experiment.nodes, event)); });
  map.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && cell && !event.repeat) toggleLink(cell);
    const step = { ArrowUp: [-1, 0], ArrowDown: [1, 0], ArrowLeft: [0, -1], ArrowRight: [0, 1] }[event.key];
    if (!step) return;
    event.preventDefault();
    cell = (cell ?? [0, 0]).map((part, axis) => Math.min(Math.max(part + step[axis], 0), experiment.nodes - 1));
  });
  const card = element("section", { className: "run" }, element("h2", {}, title), element("p", { className: "views" }),
    element("div", {}, element("div", {}, map, element("p", { className: "cell" })),
      element("div", {}, element("dl", {}), element("p", { className: "note" }, "False means that the member was running and reachable."),
        element("p", { className: "note of-service" }, "Each call goes to a random instance that a lookup offers."))));
  byId("runs").append(card);
  return card;
}

let told;
function drawStory() {
  const faults = planned.filter((fault) => fault.from <= now && !TOLD_BY_EFFECT.includes(fault.kind)).flatMap(({ from, to, kind, label }) => {
    // Relabel the link faults that the user added, because the engine's label does not include the
    // scenario's own packet loss.
    const own = kind === "link" && experiment.faults.find((fault) => fault.kind === kind && fault.at === from);
    const words = own ? describeLink(own.is) : label;
    return [{ at: from, text: `${capitalised(words)}.` }, ...(to !== null && from < to && to <= now ? [{ at: to, text: `Ended: ${words}.` }] : [])];
  });
  const all = histories[chosen].storyAt(now, MAX_LINES).concat(faults).sort((one, other) => other.at - one.at).slice(0, MAX_LINES);
  const text = all.map((line) => `${line.at} ${line.text}`).join("\n");
  if (text === told) return;
  told = text;
  const rows = all.map(({ at, text, isBad }) => element("li", {}, element("time", {}, inSeconds(at)), element("span", { className: isBad ? "bad" : "" }, text)));
  byId("story").replaceChildren(...(rows.length ? rows : [element("li", {}, "Nothing yet: all nodes see each other.")]));
  byId("news").textContent = all[0]?.text ?? "";
}

function describeLink({ loss, latency }) {
  return [loss && `${totalLoss(loss)} % loss`, latency && `${parseInt(latency, 10)} ms latency`].filter(Boolean).join(", ");
}

/** Injects one of the faults with which the page opens, into nodes of its own choice. */
function tryOut(kind) {
  if (!layout.order.length) return;
  if (kind === "partition") return act(kind, layout.order.slice(0, Math.floor(experiment.nodes / 2)));
  const suspended = experiment.faults.filter((fault) => SUSPENDING.includes(fault.kind) && isOpen(fault)).flatMap((fault) => fault.nodes);
  // The first node stays, so that there is someone to notice.
  const [, node] = layout.order.filter((one) => isRunning(one) && !suspended.includes(one));
  if (node === undefined) complain("Only one node still works. Undo a fault, or select a node and restart it.");
  else act(kind, [node]);
}

function listFaults() {
  const list = byId("faults");
  const hadFocus = list.parentNode.contains(document.activeElement);
  const open = experiment.faults.filter(isOpen);
  byId("end").hidden = !open.length;
  document.querySelector("[data-try=partition]").ariaPressed = open.some(({ kind }) => kind === "partition");
  const rows = experiment.faults.map((fault) => {
    const { kind, nodes, is, at, lasts } = fault;
    const what = is ? `Network: ${describeLink(is)}` : `${names(nodes)} ${FAULTS[kind].words}`;
    const when = lasts === undefined ? `at ${inSeconds(at, 1)}` : `from ${inSeconds(at, 1)} for ${inSeconds(lasts, 1)}`;
    const row = element("li", {}, element("span", {}, `${what} ${when}`));
    if (isOpen(fault)) {
      const stop = element("button", { type: "button" }, "End");
      stop.addEventListener("click", () => {
        discardFuture();
        invalidateHistory(kind === "cut" ? endCut(fault) : endFaults(kind, nodes));
      });
      row.append(stop);
    }
    const undo = element("button", { type: "button", title: "Remove this fault from the history" }, "Undo");
    undo.addEventListener("click", () => {
      complain("");
      experiment.faults.splice(experiment.faults.indexOf(fault), 1);
      invalidateHistory(at);
    });
    row.append(undo);
    return row;
  });
  list.replaceChildren(...(rows.length ? rows.reverse() : [element("li", {}, "None yet.")]));
  if (hadFocus) (list.querySelector("button") ?? byId("play")).focus();
}

// ---- Playback

let last = performance.now();
function frame(real) {
  const passed = Math.min(Math.max(real - last, 0), 200) * 1000 * speed;
  last = real;
  now = Math.max(now, Math.min(playing ? now + Math.round(passed) : now, end));
  const ahead = Math.max(0.4 * SECOND * speed, 1000);
  if (end < Math.min(now + (playing ? ahead : 0), offer.longest)) ask(now + 2 * ahead);
  if (playing && now >= offer.longest) {
    play(false);
    if (!saved) complain("The playground ends after one hour of virtual time.");
  }
  if (histories.length) draw();
  requestAnimationFrame(frame);
}

function draw() {
  const shown = histories[chosen];
  const partitions = activeFaults(...PARTITIONS).filter((fault) => !isCutLink(fault));
  const ring = new Ring(layout, partitions);
  // A ring of majorities has no sides to draw, so its nodes are only tinted.
  const apart = affectedBy(partitions.filter(({ sides }) => !sides.length));
  const leader = new Set([shown.impactAt("job", now)?.leader]);
  const marks = { apart, leader, slow: affectedBy(activeFaults("slow", "stall")), informed: shown.informedAt(now) };
  const { job, answers } = shown.countsAt(Infinity);
  document.body.classList.toggle("has-job", Boolean(job));
  document.body.classList.toggle("has-service", Boolean(answers));
  drawNodes(byId("nodes"), shown.viewsAt(now), layout, ring, marks);
  drawStage(document.querySelector("#stage canvas"), shown, ring, cutLinks(), now, speed);
  drawRuns();
  drawStory();
  showActions();
  byId("whose").textContent = histories.length > 1 ? `: ${titleOf(shown)}` : "";
  const span = Math.max(end, 10 * SECOND);
  drawTrack(document.querySelector("#track canvas"), shown, planned, end, span);
  for (const about of ["job", "service"]) drawImpacts(byId(`${about}-track`), shown.impacts[about], end, span);
  const scrub = byId("scrub");
  scrub.max = span;
  if (document.activeElement !== scrub || playing) scrub.value = now;
  scrub.setAttribute("aria-valuetext", inSeconds(now));
  byId("now").textContent = inSeconds(now);
}

function play(is) {
  playing = is;
  byId("play").textContent = playing ? "Pause" : "Play";
  if (playing) refused = undefined;
  saveToUrl();
}

async function download(path, content, file, kind) {
  try {
    const address = URL.createObjectURL(new Blob([await request(path, content)], { type: kind }));
    element("a", { href: address, download: file }).click();
    setTimeout(() => URL.revokeObjectURL(address), 10_000);
  } catch (error) {
    complain(error.message);
  }
}

/** Returns the time at which a report opens: when its first fault has had its full effect. */
function openingTime({ faults: [first], runs: [run] }) {
  if (run.ended || !first || (first.to ?? first.from) === first.from) return offer.longest;
  return Math.max(Math.min(first.to, offer.longest) - 1000, 0);
}

async function start() {
  offer = saved?.offer ?? JSON.parse(await request("offer"));
  experiment = { ...experiment, ...offer.experiment };
  if (saved) {
    setNames(saved.names);
    now = openingTime(saved.history);
    playing = false;
  }
  restoreFromUrl();
  if (!offer.scenarios.some((one) => one.name === experiment.scenario)) {
    offer.scenarios.push({ name: experiment.scenario, nodes: experiment.nodes, why: "" });
  }
  for (const { name: scenario, why } of offer.scenarios) {
    byId("scenario").append(element("option", { value: scenario, title: why }, scenario || "none (manual faults only)"));
  }
  for (const { name: detector, title } of offer.detectors.slice(1)) {
    const box = element("input", { type: "checkbox", value: detector, checked: experiment.detectors.includes(detector) });
    byId("detectors").append(element("label", {}, box, ` ${title}`));
  }
  byId("scenario").value = experiment.scenario;
  byId("count").max = offer.max_nodes;
  byId("count").value = experiment.nodes;
  byId("seed").value = experiment.seed;
  byId("speed").value = speed;
  showSelection();
  showSettings();
  showNetwork();
  listFaults();
  play(playing);
  listen();
  requestAnimationFrame(frame);
}

function listen() {
  const on = (id, event, act) => byId(id).addEventListener(event, act);
  on("setup", "submit", (event) => event.preventDefault());
  on("scenario", "change", ({ target }) => {
    const { nodes } = offer.scenarios.find((one) => one.name === target.value);
    byId("count").value = nodes;
    begin({ scenario: target.value, set: {}, nodes });
  });
  for (const [id, key] of [["count", "nodes"], ["seed", "seed"]]) {
    on(id, "change", ({ target }) => target.reportValidity() && begin({ [key]: Number(target.value) }));
  }
  on("down-after", "change", ({ target }) => changeSettings({ down_after: Number(target.value) }));
  on("max-freeze", "change", ({ target }) => changeSettings({ max_freeze: Number(target.value) }));
  on("detectors", "change", () => {
    const others = [...byId("detectors").querySelectorAll(":checked")].map((box) => box.value);
    experiment.detectors = [offer.detectors[0].name, ...others];
    chosen = 0;
    invalidateHistory(0);
  });
  for (const button of document.querySelectorAll("[data-act]")) button.addEventListener("click", () => act(button.dataset.act, targetsOf(button.dataset.act)));
  for (const button of document.querySelectorAll("[data-try]")) button.addEventListener("click", () => tryOut(button.dataset.try));
  for (const button of document.querySelectorAll("[data-select]")) {
    button.addEventListener("click", () => {
      const count = { all: experiment.nodes, half: Math.floor(experiment.nodes / 2), none: 0 }[button.dataset.select];
      select(layout.order.slice(0, count));
    });
  }
  on("end", "click", endAll);
  let moved;
  for (const id of ["loss", "latency"]) {
    on(id, "input", showSliders);
    // Debounce because each arrow key press fires a change event.
    on(id, "change", () => {
      clearTimeout(moved);
      moved = setTimeout(changeNetwork, 250);
    });
  }
  on("play", "click", () => {
    if (saved && now >= offer.longest) now = 0;
    play(!playing);
  });
  on("step", "click", () => {
    now = Math.min(now + Math.round(0.1 * SECOND * speed), offer.longest);
    play(false);
  });
  on("speed", "change", ({ target }) => {
    speed = Number(target.value);
    saveToUrl();
  });
  on("scrub", "input", ({ target }) => {
    if (playing) play(false);
    now = Math.min(Number(target.value), Math.max(end, 0));
  });
  on("scrub", "change", saveToUrl);
  // When exporting, end any ongoing faults at the last simulated time.
  on("save", "click", () => download("scenario", requested(Math.max(end, 0)), "playground.toml", "application/toml"));
  on("report", "click", () => {
    const to = Math.max(end, 0);
    download("report", { experiment: requested(to), from: -1, to }, "playground.html", "text/html");
  });
  on("link", "click", async () => {
    saveToUrl();
    const copied = await navigator.clipboard.writeText(location.href).then(() => true, () => false);
    byId("link").textContent = copied ? "Copied" : "Copy the address above";
    setTimeout(() => { byId("link").textContent = "Copy link"; }, 2500);
  });
  // Reload when another playground link is opened in this tab.
  addEventListener("hashchange", () => location.reload());
  document.addEventListener("keydown", (event) => {
    const isTyping = event.target.tagName === "SELECT" || event.target.type === "number";
    if (event.ctrlKey || event.metaKey || event.altKey || isTyping) return;
    if (event.key === " " && event.target.matches("button, summary, [type=checkbox]")) return;
    const button = document.querySelector(`[data-key="${CSS.escape(event.key.toLowerCase())}"]`);
    if (!button?.checkVisibility()) return;
    event.preventDefault();
    if (!event.repeat || button.id === "step") button.click();
  });
}

start().catch((error) => complain(error.message));
