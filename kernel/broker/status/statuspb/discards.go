package statuspb

import (
	"math"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// NewRecentDiscards encodes d.
func NewRecentDiscards(d *kernel.RecentDiscards) *RecentDiscards {
	from := &d.Example
	m := &RecentDiscards{
		Reason:   uint32(d.Reason),
		Count:    d.Count,
		Harmless: d.Harmless,
		Losing:   d.Losing,
		Since:    d.Since.UnixMilli(),
		Tenant:   []byte(from.Tenant),
		Client:   []byte(from.Client),
		User:     []byte(from.User),
		Queue:    []byte(from.Queue),
		Exchange: []byte(from.Exchange),
		Topic:    []byte(from.Topic),
	}
	if from.Err != nil {
		m.Cause = []byte(from.Err.Error())
		m.Advice = []byte(kernel.AdviceOf(from.Err))
	}
	return m
}

// Kernel decodes m. The reason may be unknown to this program.
func (m *RecentDiscards) Kernel() kernel.RecentDiscards {
	d := kernel.RecentDiscards{
		Reason: kernel.DiscardReason(min(m.Reason,
			math.MaxUint8)),
		Count:    m.Count,
		Harmless: m.Harmless,
		Losing:   m.Losing,
		Since:    time.UnixMilli(m.Since),
		Example: kernel.DiscardSource{
			Tenant:   string(m.Tenant),
			Client:   string(m.Client),
			User:     string(m.User),
			Queue:    string(m.Queue),
			Exchange: string(m.Exchange),
			Topic:    string(m.Topic),
		},
	}
	if len(m.Cause) > 0 {
		d.Example.Err = &kernel.Error{Detail: string(m.Cause), Advice: string(m.Advice)}
	}
	return d
}
