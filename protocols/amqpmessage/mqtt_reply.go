package amqpmessage

import (
	"bytes"
	"encoding/base64"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// An MQTT 5 request reaches AMQP consumers with a reply_to that stands for its Response
// Topic. Most clients decode correlation_id as text, so binary Correlation Data is
// delivered in base64 and decoded in the reply.

// binaryCorrelationPrefix begins a correlation_id that holds encoded Correlation Data.
const binaryCorrelationPrefix = "base64:"

// offerReply sets reply_to and correlation_id for a request with a Response Topic. It
// reports whether it set correlation_id.
func (r *Reader) offerReply() bool {
	// An AMQP publisher's message is delivered as published. Its table identifies it, because shovels and routes also
	// give the messages of other protocols an exchange.
	if r.responseTopic == nil || r.Properties.Has(HasReplyTo) || (r.hasRawTable && r.deaths == nil) {
		return false
	}
	key, ok := kernel.ReplyKeyOfTopic(alias(r.responseTopic))
	if !ok {
		return false
	}
	r.Properties.Flags |= HasReplyTo
	r.Properties.ReplyTo = bytesOf(key)

	id := r.correlation
	isText := utf8.Valid(id) && bytes.IndexByte(id, 0) < 0 && !bytes.HasPrefix(id, bytesOf(binaryCorrelationPrefix))
	if isText || len(binaryCorrelationPrefix)+base64.RawURLEncoding.EncodedLen(len(id)) > maxShort {
		return false
	}
	start := len(r.text)
	r.text = base64.RawURLEncoding.AppendEncode(append(r.text, binaryCorrelationPrefix...), id)
	r.Properties.Flags |= HasCorrelationID
	r.Properties.CorrelationID = r.text[start:len(r.text):len(r.text)]
	if !utf8.Valid(id) {
		r.field(headerCorrelation, id)
	}
	return true
}

// restoreCorrelation turns the correlation_id of a reply back into the Correlation Data of
// the request. A service can return data that is too long for the property in the header
// x-correlation-id.
func (b *Builder) restoreCorrelation() {
	for i := range b.Record.Headers {
		h := &b.Record.Headers[i]
		if h.Key != kernel.HeaderCorrelationID {
			continue
		}
		if encoded, ok := bytes.CutPrefix(h.Value, bytesOf(binaryCorrelationPrefix)); ok {
			if data, err := base64.RawURLEncoding.AppendDecode(nil, encoded); err == nil {
				h.Value = data
			}
		}
		return
	}
	for w := fieldtable.WalkTable(b.fields); w.Next(); {
		if string(w.Name) == headerCorrelation && (w.Tag == 'S' || w.Tag == 'x') {
			b.add(kernel.HeaderCorrelationID, w.Value)
			return
		}
	}
}
