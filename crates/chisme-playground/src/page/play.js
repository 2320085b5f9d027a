// The page describes an experiment: the cluster, and the faults with their times. The engine simulates it, and returns
// what happens from one moment to the next. The same experiment always has the same history, so the page can show each
// past moment, and a fault that is added or removed changes only what comes after it. Times are in microseconds.
//
// A report is this page with a history inside. It has no engine, and no controls that need one.

import { request } from "./engine.js";
import { History, SECOND, inSeconds, name, setNames } from "./history.js";
import { cellAt, describeCell, drawFlights, drawMap, drawNodes, drawTrack, placesOf } from "./picture.js";

/** The longest part of the history that the page requests at once. */
const LONGEST_PART = 60 * SECOND;
const MAX_LINES = 60;
/** The defaults of `Detector::new`, and the values that the controls offer. */
const DEFAULT_DOWN_AFTER = 4 * SECOND;
const DEFAULT_MAX_FREEZE = 10 * SECOND;
const TIMEOUTS = [0.5, 1, 2, 4, 10, 30, 60, 120, 300].map((seconds) => seconds * SECOND);

/** The faults that the page offers: what they are in a scenario file, and what the list says of their nodes. */
const FAULTS = {
  kill: { table: (group) => ({ crash: group }), words: "killed" },
  restart: { table: (group) => ({ restart: { nodes: group } }), words: "restarted" },
  leave: { table: (group) => ({ leave: { nodes: group } }), words: "leaving" },
  message: { table: (group) => ({ message: { nodes: group } }), words: "sending a message" },
  freeze: { lasts: true, table: (group) => ({ freeze: group }), words: "frozen" },
  pause: { lasts: true, table: (group) => ({ pause: group }), words: "paused" },
  slow: { lasts: true, table: (group) => ({ slow: { nodes: group, per_datagram: "100ms" } }), words: "slow" },
  cut: { lasts: true, table: (group) => ({ cut: { off: group } }), words: "cut off" },
  inbound: { lasts: true, table: (group) => ({ cut: { from: "rest", to: group } }), words: "cut inbound" },
  outbound: { lasts: true, table: (group) => ({ cut: { from: group, to: "rest" } }), words: "cut outbound" },
  link: { lasts: true, table: (_, is) => ({ link: { from: "all", to: "all", is } }), words: "" },
};
/** These need a node that they do not affect. */
const NOT_FOR_ALL = ["kill", "leave", "cut", "inbound", "outbound"];
/** These have no effect on a node without a process. */
const NEED_PROCESS = ["kill", "leave", "freeze", "pause", "message"];
/** These suspend a process. */
const SUSPENDING = ["freeze", "pause"];
/** The longest time that a node needs to leave. */
const LEAVE_TIME = 1.5 * SECOND;
/** The story tells these by their effects. */
const TOLD_BY_EFFECT = ["message", "crash", "restart", "leave", "rolling_restart", "freeze", "pause", "reuse_address"];

const byId = (id) => document.getElementById(id);
const names = (nodes) => nodes.length > 6 ? `${nodes.length} nodes` : nodes.map(name).join(", ");
const capitalised = (text) => text[0].toUpperCase() + text.slice(1);
const inPercent = (part) => Math.round(part * 1000) / 10;
const isOpen = (fault) => FAULTS[fault.kind].lasts && fault.lasts === undefined;

/** What the engine would answer, if this page is a report. */
const saved = JSON.parse(byId("saved")?.textContent ?? "null");

function element(tag, attributes, ...content) {
  const made = Object.assign(document.createElement(tag), attributes);
  made.append(...content);
  return made;
}

/** What the engine offers: scenarios, detectors, limits, and the first experiment. */
let offer;
let experiment = { scenario: "", set: {}, nodes: 12, seed: 1, detectors: ["chisme"], faults: [] };
/** The last experiment that the engine has accepted. */
let accepted;
/** One for each detector. */
let histories = [];
/** The place of the detector whose datagrams and story are shown. */
let chosen = 0;
/** The row and the column of the map that the user points at. It is the same for all detectors. */
let cell;
/** The network of the scenario, without faults. */
let network = { loss: 0, latency: "" };
/** The failure detection settings of the first detector. Null stands for the default. */
let settings = { down_after: null, max_freeze: null };
/** All faults as the engine reads them, those of the scenario too, with the ends and the nodes that the page shows. */
let planned = [];
const selected = new Set();

/** The moment that the page shows, and the end of the known history. */
let now = 0;
let end = -1;
let playing = true;
let speed = 1;
/** Increases with each change of the experiment. Answers about an older one are ignored. */
let version = 0;
/** The version that the engine has refused, or could not be asked about. */
let refused;
let asking = false;

// ---- The engine

/** Returns the experiment as the engine reads it. Open faults last until `closed`, if that is given. */
function requested(closed) {
  const faults = experiment.faults.map((fault) => {
    const { at, kind, nodes, is } = fault;
    const lasts = isOpen(fault) && closed !== undefined ? Math.max(closed - at, 1) : fault.lasts;
    const group = nodes.map((node) => `node[${node}]`).join("+");
    return { at: `${at}us`, ...(lasts === undefined ? {} : { for: `${lasts}us` }), ...FAULTS[kind].table(group, is) };
  });
  return { ...experiment, faults };
}

function complain(text) {
  byId("problem").textContent = text;
  byId("problem").hidden = !text;
}

/** Requests the history until a moment, or a part of it. */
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
    answer.runs.forEach((run, place) => histories[place].add(run, planned, end, to));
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
    arrange();
  } catch (error) {
    if (turn !== version) return;
    complain(error.message);
    if (accepted && JSON.stringify(accepted) !== JSON.stringify(experiment)) {
      experiment = structuredClone(accepted);
      changed(end + 1);
    } else {
      play(false);
      refused = version;
    }
  } finally {
    asking = false;
  }
}

/** Returns a fault of the engine with the end and the nodes that the page shows. */
function asShown(fault, _, all) {
  const { kind, from, to, nodes } = fault;
  if (kind === "crash") {
    const starts = nodes.map((node) => all.find((one) => one.kind === "restart" && one.from >= from && one.nodes.includes(node))?.from);
    return starts.includes(undefined) ? fault : { ...fault, to: Math.min(to ?? Infinity, Math.max(...starts)) };
  }
  // Of a cut between two groups, the smaller one is apart.
  const others = Array.from({ length: experiment.nodes }, (_, node) => node).filter((node) => !nodes.includes(node));
  return kind === "cut" && nodes.length > others.length ? { ...fault, nodes: others } : fault;
}

// ---- The experiment

/** Forgets the history from `since` on, because the experiment differs from then on. */
function changed(since) {
  version++;
  end = Math.min(end, Math.round(since) - 1);
  for (const history of histories) history.forgetAfter(end);
  if (end < 0) histories = [];
  listFaults();
  showActions();
  showNetwork();
  remember();
}

/** Begins with another cluster. */
function begin(changes) {
  experiment = { ...experiment, faults: [], ...changes };
  now = 0;
  chosen = 0;
  cell = undefined;
  selected.clear();
  histories = [];
  accepted = undefined;
  complain("");
  changed(0);
  play(true);
}

/** Removes the faults after the present moment. Those that would end after it are open again. */
function discardFuture() {
  complain("");
  now = Math.round(now);
  experiment.faults = experiment.faults.filter((fault) => fault.at <= now);
  for (const fault of experiment.faults) {
    if (fault.at + (fault.lasts ?? 0) > now) delete fault.lasts;
  }
}

/** Ends the open faults of a kind for some nodes, now or some microseconds later. Returns the time of the first change. */
function endFaults(kind, nodes, later = 0) {
  let since = now;
  for (const fault of experiment.faults.filter((fault) => fault.kind === kind && isOpen(fault))) {
    const rest = fault.nodes.filter((node) => !nodes.includes(node));
    if (rest.length && rest.length === fault.nodes.length) continue;
    fault.lasts = now - fault.at + later;
    if (!rest.length) continue;
    if (SUSPENDING.includes(kind)) {
      // The others must not wake for a moment, so they get a fault of their own from the start.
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

/** Returns whether a node has a process. What the last faults do is known before the engine has told it. */
function isRunning(node) {
  const isLast = ({ at, kind, nodes }) => at <= now && ["kill", "leave", "restart"].includes(kind) && nodes.includes(node);
  const last = experiment.faults.findLast(isLast);
  if (last && last.at > Math.min(end, now - LEAVE_TIME)) return last.kind === "restart";
  return !histories.length || histories[0].viewsAt(now).exists(node);
}

/** Returns the selected nodes on which a fault has an effect. */
function targetsOf(kind) {
  const nodes = [...selected].sort((one, other) => one - other);
  return NEED_PROCESS.includes(kind) ? nodes.filter(isRunning) : nodes;
}

/** Causes a fault for the selected nodes. If all of them have it already, ends it. */
function act(kind) {
  discardFuture();
  const nodes = targetsOf(kind);
  if (!nodes.length) return;
  let since = now;
  const affected = new Set(experiment.faults.filter((fault) => fault.kind === kind && isOpen(fault)).flatMap((fault) => fault.nodes));
  if (FAULTS[kind].lasts && nodes.every((node) => affected.has(node))) {
    since = endFaults(kind, nodes);
  } else {
    // A new process is not frozen, and a process has to run before it can leave.
    if (!FAULTS[kind].lasts && kind !== "message") {
      since = Math.min(...SUSPENDING.map((one) => endFaults(one, nodes, kind === "leave" ? 0 : 1)));
    }
    experiment.faults.push({ at: now, kind, nodes: nodes.filter((node) => !affected.has(node)) });
  }
  changed(since);
}

function endAll() {
  discardFuture();
  const all = experiment.faults.flatMap((fault) => fault.nodes);
  changed(Math.min(...Object.keys(FAULTS).map((kind) => endFaults(kind, all))));
}

/** Returns the loss in percent of the scenario together with that of a fault. Each loses a part of what the other leaves. */
const totalLoss = (loss = 0) => inPercent(1 - (1 - loss) * (1 - network.loss));

function changeNetwork() {
  discardFuture();
  endFaults("link", []);
  const [total, latency] = [Number(byId("loss").value), Number(byId("latency").value)];
  const loss = total > totalLoss() ? Number((1 - (1 - total / 100) / (1 - network.loss)).toFixed(6)) : 0;
  const is = { ...(loss ? { loss } : {}), ...(latency ? { latency: `${latency}ms` } : {}) };
  if (loss || latency) experiment.faults.push({ at: now, kind: "link", nodes: [], is });
  changed(now);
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
  // Without a value of its own, the scenario's grid might exceed `max_freeze`.
  settings.down_after ??= DEFAULT_DOWN_AFTER;
  settings.max_freeze &&= Math.max(settings.max_freeze, settings.down_after);
  for (const [key, time] of Object.entries(settings)) {
    if (time) experiment.set[`config.${key}`] = time % 1000 ? `${time}us` : `${time / 1000}ms`;
  }
  complain("");
  showSettings();
  changed(0);
}

function showSettings() {
  const downAfter = settings.down_after ?? DEFAULT_DOWN_AFTER;
  const maxFreeze = settings.max_freeze ?? Math.max(DEFAULT_MAX_FREEZE, downAfter);
  showTimeouts("down-after", TIMEOUTS, downAfter);
  showTimeouts("max-freeze", TIMEOUTS.filter((time) => time >= downAfter), maxFreeze);
}

/** Fills a control. The current value may come from a scenario, and be none of the choices. */
function showTimeouts(id, choices, current) {
  const times = [...new Set([...choices, current])].sort((one, other) => one - other);
  byId(id).replaceChildren(...times.map((value) => element("option", { value }, withUnit(value))));
  byId(id).value = current;
}

function withUnit(time) {
  if (time < SECOND) return `${time / 1000} ms`;
  return time % (60 * SECOND) ? `${time / SECOND} s` : `${time / (60 * SECOND)} min`;
}

/** Keeps the experiment in the address of the page, which can be shared. */
function remember() {
  const state = { ...experiment, now: Math.round(now), playing, speed };
  history.replaceState(null, "", `#${encodeURIComponent(JSON.stringify(state))}`);
}

/** Takes the experiment from the address of the page, if it has one. Throws if the link is damaged. */
function recall() {
  if (!location.hash.slice(1)) return;
  const state = parseLink();
  if (!state) throw new Error("This link is incomplete or damaged. Copy it again, or remove the part after # to start a new run.");
  const { now: at, playing: plays, speed: fast, ...rest } = state;
  experiment = { ...experiment, set: {}, ...rest };
  now = Math.min(Math.max(Number(at) || 0, 0), offer.longest);
  playing = plays !== false;
  speed = Number(fast) || 1;
}

/** Returns the state in the address, unless the page cannot show it. The engine checks the rest. */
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

/** Makes a button for each node. */
function arrange() {
  const box = byId("nodes");
  const count = experiment.nodes;
  if (box.children.length === count) return;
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
  byId("selected").textContent = selected.size ? `Selected: ${names([...selected].sort((one, other) => one - other))}` : "Select nodes";
  showActions();
}

function showActions() {
  for (const button of document.querySelectorAll("[data-act]")) {
    const kind = button.dataset.act;
    const count = targetsOf(kind).length;
    button.disabled = !count || (count === experiment.nodes && NOT_FOR_ALL.includes(kind));
  }
}

/** Returns the nodes that an active fault of these kinds affects. */
function affectedBy(...kinds) {
  const active = planned.filter((fault) => kinds.includes(fault.kind) && fault.from <= now && (fault.to ?? Infinity) > now);
  return new Set(active.flatMap(({ nodes }) => nodes));
}

function drawRuns() {
  while (byId("runs").children.length > histories.length) byId("runs").lastChild.remove();
  histories.forEach((history, place) => {
    const card = byId("runs").children[place] ?? newCard(place);
    const views = history.viewsAt(now);
    const text = history.ended ?? (views.wrong ? `${views.wrong} views are incorrect` : "All views are correct");
    const line = card.querySelector(".views");
    if (line.textContent !== text) line.textContent = text;
    line.classList.toggle("bad", views.wrong > 0 || history.ended !== null);
    const map = card.querySelector("canvas");
    drawMap(map, views, cell);
    const words = cell ? describeCell(views, cell) : "Each row is the view of one node.";
    const detail = card.querySelector(".cell");
    // Otherwise, each detector would read it out.
    detail.ariaLive = document.activeElement === map ? "polite" : "off";
    if (detail.textContent !== words) detail.textContent = words;
    const title = card.querySelector("h2 button");
    title.setAttribute("aria-pressed", place === chosen);
    title.disabled = histories.length === 1;
    const counts = history.countsAt(now);
    const { what, took } = history.detectionAt(now);
    const traffic = history.trafficAt(now);
    const facts = [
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
    map.setAttribute("aria-label", `Who sees whom: ${text}. Use the arrow keys to move between cells.`);
    card.querySelector("dl").replaceChildren(...facts.flatMap(([what, value]) => [
      element("dt", {}, what), element("dd", { className: what === "False Downs" && value ? "bad" : "" }, String(value)),
    ]));
  });
}

const titleOf = (history) => offer.detectors.find((one) => one.name === history.detector).title;

function newCard(place) {
  const title = element("button", { type: "button", title: "Show this detector's datagrams and timeline" });
  title.addEventListener("click", () => { chosen = place; });
  const map = element("canvas", { tabIndex: 0 });
  map.setAttribute("role", "application");
  for (const kind of ["pointerdown", "pointermove"]) {
    map.addEventListener(kind, (event) => { cell = cellAt(map, experiment.nodes, event); });
  }
  // A finger leaves when it is lifted.
  map.addEventListener("pointerleave", ({ pointerType }) => { if (pointerType === "mouse") cell = undefined; });
  map.addEventListener("keydown", (event) => {
    const step = { ArrowUp: [-1, 0], ArrowDown: [1, 0], ArrowLeft: [0, -1], ArrowRight: [0, 1] }[event.key];
    if (!step) return;
    event.preventDefault();
    cell = (cell ?? [0, 0]).map((part, axis) => Math.min(Math.max(part + step[axis], 0), experiment.nodes - 1));
  });
  const card = element("section", { className: "run" }, element("h2", {}, title), element("p", { className: "views" }),
    element("div", {}, element("div", {}, map, element("p", { className: "cell" })),
      element("div", {}, element("dl", {}), element("p", { className: "note" }, "False means that no fault explains it."))));
  byId("runs").append(card);
  return card;
}

let told;
function drawStory() {
  const faults = planned.filter((fault) => fault.from <= now && !TOLD_BY_EFFECT.includes(fault.kind)).flatMap(({ from, to, kind, label }) => {
    // The engine does not know that the page shows the loss together with that of the scenario.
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

/** Returns buttons that show a beginner what to try. */
function examples() {
  const half = Array.from({ length: Math.floor(experiment.nodes / 2) }, (_, node) => node);
  return [["Kill n1", "kill", [1]], ["Freeze n2", "freeze", [2]], ["Pause n0's host", "pause", [0]], ["Cut off half", "cut", half]].map(([text, kind, nodes]) => {
    const button = element("button", { type: "button" }, text);
    button.addEventListener("click", () => {
      select(nodes);
      act(kind);
    });
    return button;
  });
}

function listFaults() {
  const list = byId("faults");
  const hadFocus = list.contains(document.activeElement);
  const rows = experiment.faults.map((fault) => {
    const { kind, nodes, is, at, lasts } = fault;
    const what = is ? `Network: ${describeLink(is)}` : `${names(nodes)} ${FAULTS[kind].words}`;
    const when = lasts === undefined ? `at ${inSeconds(at, 1)}` : `from ${inSeconds(at, 1)} for ${inSeconds(lasts, 1)}`;
    const row = element("li", {}, element("span", {}, `${what} ${when}`));
    if (isOpen(fault)) {
      const stop = element("button", { type: "button" }, "End");
      stop.addEventListener("click", () => {
        discardFuture();
        changed(endFaults(kind, nodes));
      });
      row.append(stop);
    }
    const undo = element("button", { type: "button", title: "Remove this fault from the history" }, "Undo");
    undo.addEventListener("click", () => {
      complain("");
      experiment.faults.splice(experiment.faults.indexOf(fault), 1);
      changed(at);
    });
    row.append(undo);
    return row;
  });
  list.replaceChildren(...(rows.length ? rows.reverse() : [element("li", { className: "row" }, "None yet. Try one:", ...examples())]));
  if (hadFocus) (list.querySelector("button") ?? byId("play")).focus();
}

// ---- Time passes

let last = performance.now();
function frame(real) {
  const passed = Math.min(Math.max(real - last, 0), 200) * 1000 * speed;
  last = real;
  now = Math.max(now, Math.min(playing ? now + passed : now, end));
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
  const apart = affectedBy("cut");
  const places = placesOf(experiment.nodes, apart);
  drawNodes(byId("nodes"), shown.viewsAt(now), places, apart, affectedBy("slow", "stall"), shown.informedAt(now));
  drawFlights(document.querySelector("#stage canvas"), shown, places, now, speed);
  drawRuns();
  drawStory();
  showActions();
  byId("whose").textContent = histories.length > 1 ? `: ${titleOf(shown)}` : "";
  const span = Math.max(end, 10 * SECOND);
  drawTrack(document.querySelector("#track canvas"), shown, planned, end, span);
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
  remember();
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

async function start() {
  offer = saved?.offer ?? JSON.parse(await request("offer"));
  experiment = { ...experiment, ...offer.experiment };
  if (saved) {
    setNames(saved.names);
    now = saved.history.faults[0]?.from ?? 0;
    playing = false;
  }
  recall();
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
  const isWide = matchMedia("(min-width: 700px)");
  const fit = () => { byId("options").open = isWide.matches; };
  isWide.addEventListener("change", fit);
  fit();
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
    changed(0);
  });
  for (const button of document.querySelectorAll("[data-act]")) button.addEventListener("click", () => act(button.dataset.act));
  for (const button of document.querySelectorAll("[data-select]")) {
    button.addEventListener("click", () => {
      const count = { all: experiment.nodes, half: Math.floor(experiment.nodes / 2), none: 0 }[button.dataset.select];
      select(Array.from({ length: count }, (_, node) => node));
    });
  }
  on("end", "click", endAll);
  let moved;
  for (const id of ["loss", "latency"]) {
    on(id, "input", showSliders);
    // An arrow key changes the value step by step, and only the last one counts.
    on(id, "change", () => {
      clearTimeout(moved);
      moved = setTimeout(changeNetwork, 250);
    });
  }
  on("play", "click", () => play(!playing));
  on("step", "click", () => {
    now = Math.min(now + 0.1 * SECOND * speed, offer.longest);
    play(false);
  });
  on("speed", "change", ({ target }) => {
    speed = Number(target.value);
    remember();
  });
  on("scrub", "input", ({ target }) => {
    if (playing) play(false);
    now = Math.min(Number(target.value), Math.max(end, 0));
  });
  on("scrub", "change", remember);
  // Open faults end where the known history does.
  on("save", "click", () => download("scenario", requested(Math.max(end, 0)), "playground.toml", "application/toml"));
  on("report", "click", () => {
    const to = Math.max(end, 0);
    download("report", { experiment: requested(to), from: -1, to }, "playground.html", "text/html");
  });
  on("link", "click", async () => {
    remember();
    const copied = await navigator.clipboard.writeText(location.href).then(() => true, () => false);
    byId("link").textContent = copied ? "Copied" : "Copy the address above";
    setTimeout(() => { byId("link").textContent = "Copy link"; }, 2500);
  });
  // Another link was opened in this tab.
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
