package amqpmessage

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// Many workers copy all headers of a delivery to the message that they publish, as Apache Camel does by default. A
// header that instructs the broker in a publish must therefore have another name in a delivery. Otherwise the command
// that a worker derives from a retained state would be retained too, and a retry would be dropped as a duplicate.

const (
	// HeaderRetain makes a publish to kernel.ExchangeTopic an MQTT retained message.
	HeaderRetain = "x-mqtt-retain"
	// HeaderOriginalRetain is the name of HeaderRetain in a delivery. It has no effect in a publish.
	HeaderOriginalRetain = "x-original-mqtt-retain"

	// retainSuffix is common to both names.
	retainSuffix = "-mqtt-retain"
)

// renameRetain gives HeaderRetain the name HeaderOriginalRetain. That header describes the message that has it, so one
// that the publisher has copied from another message is removed.
func (r *Reader) renameRetain() {
	if bytes.Contains(r.Properties.Headers, bytesOf(retainSuffix)) {
		r.rename(HeaderRetain, HeaderOriginalRetain)
	}
}

// renameDedupID gives kernel.HeaderDedup the name kernel.HeaderOriginalDedup. An ID that the publisher has copied from
// an earlier delivery stays unless the message has its own, so that a retry still shows the ID of the first attempt.
func (r *Reader) renameDedupID() {
	table := r.Properties.Headers
	if bytes.Contains(table, bytesOf(kernel.HeaderDedup)) && fieldtable.Has(table, kernel.HeaderDedup) {
		r.rename(kernel.HeaderDedup, kernel.HeaderOriginalDedup)
	}
}

// rename removes the headers named to from the last message, and gives that name to the headers named from.
func (r *Reader) rename(from, to string) {
	table := r.Properties.Headers
	out, rest := r.spare[:0], table
	for w := fieldtable.WalkTable(table); w.Next(); rest = w.Rest() {
		entry := rest[:len(rest)-len(w.Rest())]
		switch alias(w.Name) {
		case to:
		case from:
			out = append(out, byte(len(to)))
			out = append(out, to...)
			out = append(out, entry[1+len(w.Name):]...)
		default:
			out = append(out, entry...)
		}
	}

	r.table, r.spare = out, r.table
	r.Properties.Headers = r.table
	r.hasRawTable = false
}
