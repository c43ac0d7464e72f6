// Moving a group to another position in its log.
import { path } from "../api.js";
import { openForm } from "../dialogs.js";
import { submitOrConfirmDiscard } from "../discard.js";
import { dateTime, plural } from "../format.js";

const positions = { start: "Oldest message", time: "A point in time", offset: "An offset", end: "End of the log" };

/** Says where a rewind goes, and who reads from there. */
function describeRewind({ kafka, topic, consumers }, { to, time, offset }) {
  const places = {
    start: "the oldest message",
    time: `the first message ${kafka ? "with a timestamp" : "that arrived"} from ${dateTime(Date.parse(time)).slice(0, 19)} on`,
    offset: `offset ${offset}`,
    end: "the end of the log",
  };
  const readers =
    consumers > 0 ? `It has ${plural(consumers, "consumer")} at present.` : "It has no consumer at present.";
  return `The group continues at ${places[to]}${topic ? ` in ${topic}` : ""}. ${readers}`;
}

/**
 * Asks for a position, and moves a group there.
 * @param {object} group
 * @param {string} group.vhost
 * @param {string} group.name
 * @param {boolean} [group.kafka]
 * @param {string} [group.topic] Restricts a Kafka group to one of its topics.
 * @param {number} [group.consumers]
 */
export function rewindGroup(group) {
  const { vhost, name, kafka, topic } = group;
  openForm({
    title: `Rewind ${name}`,
    text:
      "The group continues from the new position in every partition. Moving back delivers messages again; moving forward skips them." +
      " In either case you see their number first." +
      (kafka
        ? " Give its consumers auto.offset.reset=earliest, or they skip to the end if retention passes that position first."
        : ""),
    action: "Rewind",
    danger: true,
    fields: [
      { name: "to", label: "New position", options: positions },
      {
        name: "time",
        label: "Time",
        help: kafka ? "By the messages' timestamps." : "By the messages' arrival in this queue.",
        type: "datetime-local",
        required: true,
        when: (v) => v.to === "time",
      },
      { name: "offset", label: "Offset", type: "number", min: 0, required: true, when: (v) => v.to === "offset" },
    ],
    submit(values) {
      const { to, time, offset } = values;
      const position = { time: time && new Date(time).toISOString(), offset }[to] ?? to;
      return submitOrConfirmDiscard({
        title: `Rewind ${name}?`,
        vhost,
        text: describeRewind(group, values),
        action: "Rewind",
        method: "POST",
        url: path`groups/${vhost}/${name}/rewind`,
        body: { to: position, topic, kind: kafka ? "kafka" : undefined, discard: true },
        done: `Moved ${name}`,
      });
    },
  });
}

/** Says why a group cannot be rewound, or returns "". members counts only those of a Kafka consumer group. */
export function rewindObstacle({ exclusive, members, isEmpty }) {
  if (exclusive) return "The queue is exclusive";
  if (members > 0) return "Stop the consumers to rewind";
  return isEmpty ? "No history to rewind to" : "";
}
