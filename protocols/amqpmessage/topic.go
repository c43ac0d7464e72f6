package amqpmessage

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// needsTopicHeader reports whether the routing key of an MQTT topic is truncated, does not show which dots were separators,
// or has a * that would become a wildcard.
func needsTopicHeader(topic []byte) bool {
	return len(topic) > maxShort || bytes.IndexByte(topic, '.') >= 0 || bytes.IndexByte(topic, '*') >= 0
}

// keyOfTopic is kernel.KeyOfName in the Reader's buffer.
func (r *Reader) keyOfTopic(topic string) string {
	start := len(r.text)
	r.text = append(r.text, topic...)

	made := r.text[start:]
	for i := range made {
		if made[i] == '/' {
			made[i] = '.'
		}
	}
	return alias(made)
}

// showKeptTopic sets kernel.HeaderStatedTopic in a message that has got another address. A user property must not pose as the topic.
func (r *Reader) showKeptTopic() {
	if r.hasRawTable {
		r.table, r.hasRawTable = append(r.table[:0], r.rawTable...), false
	}
	r.table = fieldtable.Keep(r.table, func(name, _ []byte) bool { return string(name) != kernel.HeaderStatedTopic })
	r.field(kernel.HeaderStatedTopic, r.keptTopic)
}
