package store

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// The ramp-up of a consumer ends after this many records or bytes.
const (
	rampUpRecords = 512
	rampUpBytes   = 1 << 20
)

// rampUp tracks the first deliveries to a consumer. An adapter grants little credit until it
// knows the size of the messages, so running out of credit does not yet mean that the consumer
// cannot keep up. Consumers with a lower priority wait for its next grant.
type rampUp struct {
	prefetch int // 0 once the ramp-up is over
	records  int
	bytes    int
}

// start begins the ramp-up of a consumer that gets credit from its adapter.
func (r *rampUp) start(g *sharegroup.Group, id sharegroup.ConsumerID, opt *kernel.ConsumerOptions) {
	if opt.Pull || opt.Fetches {
		return
	}
	r.prefetch = opt.Prefetch
	if opt.Prefetch == 0 || opt.AutoSettle {
		r.prefetch = math.MaxInt
	}
	g.ExpectRefill(id, r.prefetch)
}

// delivered counts one delivery and reports whether it ended the ramp-up.
func (r *rampUp) delivered(g *sharegroup.Group, id sharegroup.ConsumerID, records, bytes int) (ended bool) {
	if r.prefetch == 0 {
		return false
	}
	r.records += records
	r.bytes += bytes
	if r.records >= rampUpRecords || r.bytes >= rampUpBytes {
		r.prefetch = 0
		g.ExpectRefill(id, 0)
	}
	return r.prefetch == 0
}

// lent handles a consumer with a shared prefetch that was lent some or all of its credit. If the
// shared prefetch withheld any, the consumer is busy once it has used the rest.
func (r *rampUp) lent(g *sharegroup.Group, id sharegroup.ConsumerID, all bool) {
	switch {
	case r.prefetch == 0:
	case all:
		g.ExpectRefill(id, r.prefetch)
	default:
		g.ExpectRefill(id, 0)
	}
}

// refillWaits lists the groups in which consumers wait for another's credit, or limits wait
// for a consumer's. Each tick serves them again, so that the wait can time out.
type refillWaits []*shareGroup

func (w *refillWaits) add(sg *shareGroup) {
	if !sg.refillWatched {
		sg.refillWatched = true
		*w = append(*w, sg)
	}
}

// take empties the list and returns its groups.
func (w *refillWaits) take() []*shareGroup {
	groups := *w
	*w = nil
	for _, sg := range groups {
		sg.refillWatched = false
	}
	return groups
}
