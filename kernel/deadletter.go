package kernel

import (
	"bytes"
	"encoding/json"
)

// Dead-letter headers. Only the broker writes them; a client header with such a name is
// stored under HeaderUser.
const (
	// HeaderDeath is UTF-8 JSON, an array of Death, newest first.
	HeaderDeath = "x-death"

	HeaderFirstDeathQueue    = "x-first-death-queue"
	HeaderFirstDeathReason   = "x-first-death-reason"
	HeaderFirstDeathExchange = "x-first-death-exchange"
	HeaderLastDeathQueue     = "x-last-death-queue"
	HeaderLastDeathReason    = "x-last-death-reason"
	HeaderLastDeathExchange  = "x-last-death-exchange"

	// HeaderTTL is the time to live that the publisher gave, in decimal milliseconds. It accompanies HeaderExpiresAt.
	HeaderTTL = "mq.ttl"
)

// IsDeathHeader reports whether a header name is one of those that only the
// broker writes about dead records.
func IsDeathHeader(name string) bool {
	switch name {
	case HeaderDeath, HeaderFirstDeathQueue, HeaderFirstDeathReason, HeaderFirstDeathExchange,
		HeaderLastDeathQueue, HeaderLastDeathReason, HeaderLastDeathExchange:
		return true
	}
	return false
}

// DeathReason is the reason a record was dead-lettered.
type DeathReason string

// Dead-letter reasons, as in RabbitMQ's x-death header.
const (
	DiedRejected DeathReason = "rejected"       // rejected by a consumer
	DiedExpired  DeathReason = "expired"        // TTL expired
	DiedMaxLen   DeathReason = "maxlen"         // queue length limit exceeded
	DiedLimit    DeathReason = "delivery_limit" // delivery limit exceeded
)

// Death is one x-death entry: how often a record was dead-lettered from one queue for
// one reason.
type Death struct {
	Queue       string      `json:"queue"`
	Reason      DeathReason `json:"reason"`
	Count       int64       `json:"count"`
	Time        int64       `json:"time"` // first occurrence, in Unix seconds
	Exchange    string      `json:"exchange"`
	RoutingKeys []string    `json:"routing-keys"`
	// Expiration is the TTL in milliseconds that was removed at the first dead-lettering.
	Expiration string `json:"original-expiration,omitempty"`
	// Truncated reports that older entries were dropped.
	Truncated bool `json:"cut,omitempty"`
	// Moved reports that a move, a shovel or a route has published the record since this and all
	// older entries were made.
	Moved bool `json:"moved,omitempty"`
	// DefaultLimit reports that the latest such death was at a delivery limit that nobody had set.
	DefaultLimit bool `json:"default_limit,omitempty"`
}

// MaxDeaths and MaxDeathBytes bound the x-death history. The oldest entries are dropped
// first.
const (
	MaxDeaths     = 1024
	MaxDeathBytes = 64 << 10 // about, as JSON
)

// size is about how many bytes a death takes up.
func (d *Death) size() int {
	n := 150 + len(d.Queue) + len(d.Exchange) + len(d.Expiration)
	for _, k := range d.RoutingKeys {
		n += 3 + len(k)
	}
	return n
}

// ReadDeaths decodes a HeaderDeath value. It returns nil for invalid input.
func ReadDeaths(value []byte) []Death {
	var list []Death
	if len(value) == 0 || json.Unmarshal(value, &list) != nil || len(list) > MaxDeaths {
		return nil
	}
	return list
}

// AddDeath returns list with d at the front. If list has an entry with the same queue and reason, that entry moves to
// the front instead and its Count rises. The oldest entries beyond MaxDeaths or MaxDeathBytes are dropped.
func AddDeath(list []Death, d Death) []Death {
	d.Count = 1
	cut, moved := false, false
	out := make([]Death, 1, len(list)+1)
	for _, old := range list {
		cut, old.Truncated = cut || old.Truncated, false
		if old.Queue == d.Queue && old.Reason == d.Reason {
			moved, old.Moved = old.Moved, false // the next entry takes over the mark
			old.Count++
			old.DefaultLimit = d.DefaultLimit
			d = old
			continue
		}
		old.Moved, moved = old.Moved || moved, false
		out = append(out, old)
	}

	out[0] = d
	size, n := 0, 0
	for n < min(len(out), MaxDeaths) {
		size += out[n].size()
		if size > MaxDeathBytes && n > 0 {
			break
		}
		n++
	}
	out[n-1].Truncated = cut || n < len(out)
	return out[:n]
}

// DeathCycle reports whether routing to queue would form a dead-letter cycle: the record
// came from there, and has been neither rejected by a consumer nor moved since. A truncated
// history that might hide a cycle counts as one.
//
// The default delivery limit must discard nothing, so a death at that limit counts like a rejection. The exception is a
// dead letter to its own queue, which would be delivered again at once; its record returns with a delay instead.
func DeathCycle(list []Death, queue string) bool {
	for i, d := range list {
		returnsAtOnce := i == 0 && d.Queue == queue
		if d.Reason == DiedRejected || d.Moved || (d.DefaultLimit && !returnsAtOnce) {
			return false
		}
		if d.Queue == queue || d.Truncated {
			return true
		}
	}
	return false
}

// AppendDeaths appends the value of HeaderDeath to dst.
func AppendDeaths(dst []byte, list []Death) []byte {
	b := bytes.NewBuffer(dst)
	enc := json.NewEncoder(b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(list) // strings and numbers only
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}
