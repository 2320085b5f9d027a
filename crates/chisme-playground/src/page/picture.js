// Draws the cluster, the view matrix, and the time bar.

import { ALIVE, DOWN, LEFT, PROCESSES, SECOND, STATES, SUSPECT, name } from "./history.js";

/** The minimum wall-clock time for which a datagram stays visible. */
const SHOWN = 0.3 * SECOND;
const MAX_DOTS = 700;
/**
 * The most nodes that fit on one ring. Larger clusters alternate between two rings, and do not move
 * partitioned nodes outwards.
 */
const ONE_RING = 24;

const css = (variable) => getComputedStyle(document.documentElement).getPropertyValue(variable).trim();

/** Clears a canvas and scales it to the device pixel ratio. */
function paint(canvas) {
  const { clientWidth: width, clientHeight: height } = canvas;
  const scale = window.devicePixelRatio || 1;
  if (canvas.width !== Math.round(width * scale) || canvas.height !== Math.round(height * scale)) {
    canvas.width = Math.round(width * scale);
    canvas.height = Math.round(height * scale);
  }
  const brush = canvas.getContext("2d");
  brush.setTransform(scale, 0, 0, scale, 0, 0);
  brush.clearRect(0, 0, width, height);
  return { brush, width, height };
}

/**
 * Returns each node's position on the stage, in percent. On a single ring, the partitioned nodes in
 * `apart` are moved outwards.
 */
export function placesOf(count, apart) {
  return Array.from({ length: count }, (_, node) => {
    const angle = (node / count) * 2 * Math.PI - Math.PI / 2;
    const radius = count > ONE_RING ? 46 - (node % 2) * 7.8 : apart.has(node) ? 44 : 37;
    return [50 + radius * Math.cos(angle), 50 + radius * Math.sin(angle)];
  });
}

/**
 * Draws each node with a ring that shows how its peers see it. Highlights nodes that are
 * partitioned, are slow, or have received the latest message.
 */
export function drawNodes(box, views, places, apart, slow, informed) {
  // The node size, as a percentage of the stage. The smallest size is still tappable on a phone.
  box.style.setProperty("--size", views.count > ONE_RING ? 7.4 : Math.min(200 / views.count, 12));
  [...box.children].forEach((button, node) => {
    const beliefs = views.beliefs(node);
    const all = beliefs.reduce((sum, count) => sum + count, 0) || 1;
    let from = 0;
    const parts = [ALIVE, SUSPECT, DOWN, LEFT].map((state) => {
      const until = from + (beliefs[state] / all) * 100;
      const part = `var(--${STATES[state]}) ${from}% ${until}%`;
      from = until;
      return part;
    });
    const process = PROCESSES[views.process[node]];
    const looks = `left:${places[node][0]}%;top:${places[node][1]}%;--belief:conic-gradient(${parts.join(",")},var(--unknown) ${from}%)`;
    const className = `node ${process} ${slow.has(node) ? "slow" : ""} ${apart.has(node) ? "apart" : ""} ${informed.has(node) ? "informed" : ""}`;
    if (button.dataset.looks === looks + className) return;
    button.dataset.looks = looks + className;
    button.style.cssText = looks;
    button.className = className;
    const seen = STATES.map((state, place) => beliefs[place] ? `${state} for ${beliefs[place]}` : "").filter(Boolean);
    button.title = `${name(node)} (${process}): ${seen.join(", ")}`;
  });
}

/** Draws the datagrams that are in flight. */
export function drawFlights(canvas, history, places, now, speed) {
  const { brush, width } = paint(canvas);
  const point = (node) => places[node].map((part) => (part / 100) * width);
  const [ink, lost, dim] = [css("--accent"), css("--lost"), css("--dim")];
  brush.font = "11px system-ui, sans-serif";
  const shownFor = Math.max(SHOWN * speed, 1);
  const hasWords = speed < 0.1;
  let dots = 0;
  for (let place = history.sentAt(now) - 1; place >= 0 && dots < MAX_DOTS; place--) {
    const { sent, arrived, from, to, kind } = history.flights[place];
    if (now - sent > shownFor + 2 * SECOND) break;
    const lasts = Math.max(arrived === null ? 0 : arrived - sent, shownFor);
    const part = (now - sent) / lasts;
    if (part > 1 || !places[from] || !places[to] || from === to) continue;
    dots++;
    const [[x0, y0], [x1, y1]] = [point(from), point(to)];
    // A lost datagram stops halfway and fades out.
    const way = arrived === null ? Math.min(part, 0.5) : part;
    const [x, y] = [x0 + (x1 - x0) * way, y0 + (y1 - y0) * way];
    const isLost = arrived === null && part >= 0.5;
    brush.globalAlpha = isLost ? 2 * (1 - part) : 0.18;
    brush.strokeStyle = brush.fillStyle = isLost ? lost : ink;
    if (!isLost) {
      brush.beginPath();
      brush.moveTo(x0, y0);
      brush.lineTo(x, y);
      brush.stroke();
      brush.globalAlpha = 1;
    }
    brush.beginPath();
    brush.arc(x, y, isLost ? 5 : 3, 0, 2 * Math.PI);
    brush.fill();
    if (hasWords) {
      const word = kind.replaceAll("_", " ");
      brush.globalAlpha = 1;
      brush.fillStyle = isLost ? lost : dim;
      brush.fillText(isLost ? `${word} lost` : word, x + 6, y - 4);
    }
  }
  brush.globalAlpha = 1;
}

/** A symbol for each member state, so that the matrix is readable without colour. */
const SIGNS = ["", "", "?", "×", "–"];

/** Draws the view matrix with one row per observer and outlines `cell`. */
export function drawMap(canvas, views, cell) {
  const { brush, width } = paint(canvas);
  const size = width / views.count;
  const gap = size > 9 ? 2 : size > 4 ? 1 : 0;
  const edge = (place) => Math.round(place * size);
  const box = (row, column) => [edge(column), edge(row), edge(column + 1) - edge(column) - gap, edge(row + 1) - edge(row) - gap];
  const colours = STATES.map((state) => css(`--${state}`));
  const [ink, card] = [css("--ink"), css("--card")];
  brush.font = `600 ${size * 0.4}px system-ui, sans-serif`;
  brush.textAlign = "center";
  brush.textBaseline = "middle";
  for (let observer = 0; observer < views.count; observer++) {
    for (let subject = 0; subject < views.count; subject++) {
      if (observer === subject || !views.exists(observer)) continue;
      const state = views.state(observer, subject);
      brush.fillStyle = colours[state];
      brush.fillRect(...box(observer, subject));
      if (size > 9 && SIGNS[state]) {
        brush.fillStyle = state === SUSPECT ? "#241803" : card;
        brush.fillText(SIGNS[state], (subject + 0.5) * size, (observer + 0.5) * size);
      }
    }
    brush.fillStyle = ink;
    if (size > 18) brush.fillText(name(observer), (observer + 0.5) * size, (observer + 0.5) * size);
  }
  if (!cell) return;
  brush.strokeStyle = ink;
  brush.lineWidth = 2;
  brush.strokeRect(...box(...cell));
}

/** Returns the matrix row and column under the pointer. */
export function cellAt(canvas, count, event) {
  return [event.offsetY / canvas.clientHeight, event.offsetX / canvas.clientWidth]
    .map((part) => Math.min(Math.max(Math.floor(part * count), 0), count - 1));
}

/** Describes a matrix cell in a sentence. */
export function describeCell(views, [row, column]) {
  if (!views.exists(row)) return `${name(row)} is not running.`;
  return row === column ? `This is ${name(row)} itself.` : `${name(row)} sees ${name(column)} as ${STATES[views.state(row, column)]}.`;
}

/** Draws the time bar: when faults were active, and how many views were wrong. */
export function drawTrack(canvas, history, faults, end, span) {
  const { brush, width, height } = paint(canvas);
  const x = (time) => 8 + (Math.max(time, 0) / span) * (width - 16);
  brush.fillStyle = css("--accent");
  faults.forEach(({ from, to }, place) => {
    const until = Math.min(to ?? end, span);
    // Use a higher opacity for instantaneous faults, since they appear only as a thin mark.
    brush.globalAlpha = to === from ? 0.8 : 0.25;
    if (from < span) brush.fillRect(x(from), 2 + (place % 4) * 6, Math.max(x(until) - x(from), 3), 5);
  });
  brush.globalAlpha = 0.5;
  brush.fillStyle = css("--down");
  history.wrong.forEach(([at, count], place) => {
    const until = history.wrong[place + 1]?.[0] ?? end;
    const tall = (count / history.mostWrong) * (height - 22);
    if (count) brush.fillRect(x(at), height - 22 - tall, Math.max(x(until) - x(at), 0.3), tall);
  });
  brush.globalAlpha = 1;
}
