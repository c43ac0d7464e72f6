package leader

import (
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// startTTL returns a, or a copy whose record's time to live begins now. The publisher's node has set the deadline with
// its own clock, but the leader's clock decides when the record expires. A deadline without kernel.HeaderTTL, as in MQTT
// messages, is left unchanged.
func startTTL(a *datagroup.Append) *datagroup.Append {
	if a.Record == nil {
		return a
	}

	deadline, ttl := -1, int64(-1)
	for i, h := range a.Record.Headers {
		switch h.Key {
		case kernel.HeaderExpiresAt:
			deadline = i
		case kernel.HeaderTTL:
			if n, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil {
				ttl = n
			}
		}
	}
	if deadline < 0 || ttl < 0 {
		return a
	}

	started, r := *a, *a.Record // other data groups may read them
	r.Headers = slices.Clone(r.Headers)
	r.Headers[deadline].Value = strconv.AppendInt(nil, kernel.Millis()+ttl, 10)
	started.Record = &r
	return &started
}
