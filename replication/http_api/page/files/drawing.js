// The space-time diagram of a replicated stream or key: one line for each replica, time runs to the right.

import { html, svg } from "./lit-html.js";

const STEP = 44, LANE = 46, LEFT = 150, TOP = 24;

/** A version counts the events of each writer. A writer's name is a replica id, and "~" and an incarnation if it has one. */
const replicaOf = (writer) => writer.split("~")[0];

/** Return whether the writer of an event had observed another event. */
const observed = (later, earlier) => (later.version[earlier.writer] ?? 0) >= earlier.version[earlier.writer];

/** Return the number of an event among those of its replica, which has a new writer name for each of its logs. */
const numberOf = ({ writer, version }) =>
  Object.entries(version).reduce((sum, [name, count]) => sum + (replicaOf(name) === replicaOf(writer) ? count : 0), 0);

/** Return whether the writers of two events did not know of each other's event. */
const concurrent = (one, other) => one !== other && !observed(one, other) && !observed(other, one);

/** For each other replica, the newest event that the writer had observed and that its previous event had not. */
function newlyObserved(event, index, events) {
  const isOwn = (each) => replicaOf(each.writer) === replicaOf(event.writer);
  const previous = events.slice(0, index).findLast(isOwn);
  const newest = new Map();
  for (const each of events.slice(0, index)) {
    const isNews = !isOwn(each) && observed(event, each) && !(previous && observed(previous, each));
    if (isNews) newest.set(replicaOf(each.writer), each);
  }
  return [...newest.values()];
}

/** Return a sentence for each side of the diagram, older and newer, that has events concurrent with some of `events`. */
function concurrentOutside(events, sides, noun) {
  return Object.entries(sides).flatMap(([side, others]) => {
    const writers = others.filter((other) => events.some((each) => concurrent(each, other))).map((other) => replicaOf(other.writer));
    return writers.length ? [`Some ${side} ${noun}s of ${[...new Set(writers)].sort().join(", ")} are concurrent too, but are not shown here. `] : [];
  });
}

/**
 * Draw events or changes, the oldest first. `outside` has the nearest older and newer event of each writer, which stand
 * for all that are not drawn. `link` returns the address that chooses an event.
 */
export function drawing(events, outside, chosen, link, noun) {
  const older = Object.entries(outside.earlier).map(([writer, counter]) => ({ writer, version: { [writer]: counter } }));
  const newer = Object.entries(outside.later).map(([writer, version]) => ({ writer, version }));
  const all = [...older, ...events, ...newer];
  const replicas = [...new Set(events.map((event) => replicaOf(event.writer)))].sort();
  const x = (event) => LEFT + STEP * events.indexOf(event);
  const y = (event) => TOP + LANE * replicas.indexOf(replicaOf(event.writer));
  const width = LEFT + STEP * Math.max(events.length, 4), height = TOP * 2 + LANE * (replicas.length - 1);
  const isConcurrent = (event) => (chosen ? concurrent(chosen, event) : all.some((each) => concurrent(each, event)));
  return html`<div class="drawing"><svg width=${width} height=${height} role="group" aria-label="Space-time diagram">
      ${replicas.map((replica, index) => svg`
        <text x="8" y=${TOP + LANE * index + 4}>${replica.length > 18 ? `${replica.slice(0, 17)}…` : replica}</text>
        <line class="lane" x1=${LEFT - 10} x2=${width} y1=${TOP + LANE * index} y2=${TOP + LANE * index}></line>`)}
      ${events.map((event, index) => newlyObserved(event, index, events).map((seen) => svg`
        <line class="seen" x1=${x(seen)} y1=${y(seen)} x2=${x(event)} y2=${y(event)}></line>`))}
      ${events.map((event) => svg`
        <a href=${link(event)} class="${isConcurrent(event) ? "concurrent" : ""} ${event === chosen ? "chosen" : ""}"
           aria-label="${event.type} by ${replicaOf(event.writer)}, number ${numberOf(event)}${isConcurrent(event) ? ", concurrent" : ""}">
          <circle cx=${x(event)} cy=${y(event)} r="8"></circle><title>${event.type}</title></a>`)}
    </svg></div>
    <p class="quiet">Each point is one ${noun}. A line shows when a replica first knew of another replica's ${noun}.
      ${chosen ? `Red ${noun}s are concurrent with the chosen one: neither writer knew of the other's ${noun}.`
        : events.some(isConcurrent) ? `Red ${noun}s were written concurrently with others. Choose one to see with which.`
        : `None of these ${noun}s are concurrent${outside.is_complete ? "" : " with each other"}.`}
      ${concurrentOutside(chosen ? [chosen] : events, { older, newer }, noun)}
      ${outside.is_complete ? "" : `They were not compared with all ${noun}s that are not shown.`}</p>`;
}
