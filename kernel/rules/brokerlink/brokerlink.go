// Package brokerlink defines the retained topics by which other brokers say whether they are connected. A bridge of
// Mosquitto, or a shovel with a state topic, retains "1" on its topic when it connects, and has the retained will "0" there.
package brokerlink

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	prefix = kernel.SystemRoot + "/broker/connection/"
	suffix = "/state"
)

// State is what the latest message of a link says.
type State string

// The states of a link.
const (
	Up      State = "up"
	Down    State = "down"
	Unknown State = "unknown" // the payload is neither 1 nor 0
)

// Link is the connection of another broker to this one, as its state topic describes it.
type Link struct {
	ID    string
	State State
	Since int64 // when the state was published, in Unix milliseconds; 0 if that is unknown
}

// Topic returns the state topic of a link.
func Topic(id string) string { return prefix + id + suffix }

// IsTopic reports whether a topic is the state topic of a link.
func IsTopic(topic string) bool { return ID(topic) != "" }

// ID returns the ID in the state topic of a link, or "" for any other topic.
func ID(topic string) string {
	rest, hasPrefix := strings.CutPrefix(topic, prefix)
	if !hasPrefix {
		return ""
	}

	id, hasSuffix := strings.CutSuffix(rest, suffix)
	if !hasSuffix || len(id) > kernel.MaxName || strings.Contains(id, "/") {
		return ""
	}
	return id
}
