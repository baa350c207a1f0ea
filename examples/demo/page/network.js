// The drawing of the three replicas, their links, and the operations that travel along them.

import { html, nothing, svg } from "/ui/files/lit-html.js";

const PLACES = { berlin: [70, 62], lisbon: [210, 196], oslo: [350, 62] };

const TRAVEL_MILLISECONDS = 900;

export const runs = ({ state }) => state === "up" || state === "severed";

/** Return the state of the link between two replicas. It works only if both report a connection. */
function stateOf(one, other) {
  if (!runs(one) || !runs(other)) return "down";
  if (one.state === "severed" || other.state === "severed") return "cut";
  return one.connected.includes(other.name) && other.connected.includes(one.name) ? "working" : "connecting";
}

function link(one, other) {
  const [x1, y1] = PLACES[one.name], [x2, y2] = PLACES[other.name], state = stateOf(one, other);
  const length = Math.hypot(x2 - x1, y2 - y1), angle = (Math.atan2(y2 - y1, x2 - x1) * 180) / Math.PI, middle = length / 2;
  const cut = `M0 0H${middle - 9}m-4 9l8 -18M${length} 0H${middle + 9}m-4 9l8 -18`;
  return svg`<path class="link ${state}" role="img" aria-label="${one.name} to ${other.name}: ${state}"
    transform="translate(${x1} ${y1}) rotate(${angle})" d=${state === "cut" ? cut : `M0 0H${length}`}></path>`;
}

function node({ name, state }) {
  const [x, y] = PLACES[name], label = { up: "", severed: "cut off", killed: "killed", down: "stopped" }[state];
  return svg`<g class="node ${state}" transform="translate(${x} ${y})"><circle r="30"></circle>
    <text y="4">${name}</text>${runs({ state }) ? nothing : svg`<path d="M-21 -21l12 12M21 21l-12 -12M21 -21l-12 12M-21 21l12 -12"></path>`}
    <text class="label" y=${name === "lisbon" ? 48 : -39}>${label}</text></g>`;
}

export const network = (replicas) => html`<svg class="network" viewBox="0 0 420 254" role="group" aria-label="Network">
  ${replicas.flatMap((one, index) => replicas.slice(index + 1).map((other) => link(one, other)))}
  <g id="travelling"></g>${replicas.map(node)}</svg>`;

const lacksSome = (one, other) => Object.entries(other).some(([writer, count]) => count > (one[writer] ?? 0));

/** Two version vectors are concurrent if each has operations that the other lacks. */
const areConcurrent = (one, other) => lacksSome(one, other) && lacksSome(other, one);

/**
 * Return the operations that replicas have received between two reports, from the growth of their version vectors.
 * They came from their writer, or from the third replica if the receiver has no connection with the writer.
 * A delivery is concurrent if the writer and the receiver each had operations that the other had not seen.
 */
export function deliveries(before, now) {
  const operationsOf = (replica) => before.find(({ name }) => name === replica)?.operations;
  return now.flatMap((receiver) => {
    const had = operationsOf(receiver.name);
    return Object.entries(had ? receiver.operations : {})
      .map(([writer, count]) => ({ writer, to: receiver.name, count: count - (had[writer] ?? 0) }))
      .filter(({ writer, to, count }) => writer !== to && count > 0)
      .map((each) => ({ ...each, isConcurrent: areConcurrent(had, operationsOf(each.writer) ?? {}) }))
      .map((each) => ({ ...each, from: receiver.connected.includes(each.writer) ? each.writer : receiver.connected[0] ?? each.writer }));
  });
}

/** Move a dot with the number of operations along a link. The real delivery took a few milliseconds. */
export function travel({ from, to, count }) {
  if (document.hidden || matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  const made = (name) => document.createElementNS("http://www.w3.org/2000/svg", name);
  const dot = made("g"), circle = made("circle"), text = made("text");
  circle.setAttribute("r", 11);
  text.setAttribute("y", 4);
  text.textContent = count;
  dot.append(circle, text);
  document.getElementById("travelling").append(dot);
  const path = [from, to].map((name) => ({ transform: `translate(${PLACES[name][0]}px, ${PLACES[name][1]}px)` }));
  dot.animate(path, { duration: TRAVEL_MILLISECONDS, easing: "ease-in-out", fill: "both" }).onfinish = () => dot.remove();
}
