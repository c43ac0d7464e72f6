package store

import "github.com/trivium-mq/trivium/sharegroup"

// The ramp-up of a consumer ends after this many records or bytes.
const (
	rampUpRecords = 512
	rampUpBytes   = 1 << 20
)

// rampUp tracks the first deliveries to a consumer. An adapter grants little credit until it
// knows the size of the messages, so running out of credit does not yet mean that the consumer
// cannot keep up. Consumers with a lower priority wait for its next grant.
type rampUp struct {
	over    bool
	records int
	bytes   int
}

// expect declares that the consumer gets more credit as long as it holds fewer than capacity records.
func (r *rampUp) expect(g *sharegroup.Group, id sharegroup.ConsumerID, capacity int) {
	if !r.over {
		g.ExpectRefill(id, capacity)
	}
}

// delivered counts one delivery and reports whether it ended the ramp-up.
func (r *rampUp) delivered(g *sharegroup.Group, id sharegroup.ConsumerID, records, bytes int) (ended bool) {
	if r.over {
		return false
	}

	r.records += records
	r.bytes += bytes
	if r.records >= rampUpRecords || r.bytes >= rampUpBytes {
		r.over = true
		g.ExpectRefill(id, 0)
	}
	return r.over
}
