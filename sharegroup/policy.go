package sharegroup

import "math"

// Policy holds a group's settings. Only the leader uses it, and settlements carry
// results, so it may change at any time.
type Policy struct {
	// Limit is the point at which a record is archived instead of requeued.
	Limit Limit
	// CountFailed makes counted returns durable also without a limit on them.
	CountFailed bool
	// DeadLetter holds archiving back until the driver says, by Archive, that the
	// copy of the record is safe. Otherwise a dead record is archived at once.
	DeadLetter bool
	// ReadAhead is how the redelivered flag survives a crash. 0: deliveryMark is logged
	// with the next settlement, and a record delivered but not yet covered
	// comes back unmarked. n > 0: nothing is delivered that an applied deliveryMark
	// does not cover; at a low rate just that is marked redelivered, and under load
	// up to n records more, which are reserved ahead.
	ReadAhead int

	// Levels is the number of priority levels, up to MaxLevels. Below 2, records have no
	// priorities. A higher level is delivered first, and a requeued record returns to its
	// level. See Window.Prioritize.
	Levels int
	// Weighted delivers requeued records first and gives every third turn to level 0,
	// like RabbitMQ's quorum queues.
	Weighted bool

	// SingleActive delivers to one consumer at a time. When it stops or leaves, the
	// consumer with the highest priority that joined first takes over.
	SingleActive bool
	// Preempt lets a consumer with a higher priority replace the active one, after that
	// one has settled its records.
	Preempt bool
	// DeferElection leaves the group without an active consumer for now, so that the
	// previous one can rejoin after a failover.
	DeferElection bool

	// RequeueLast puts a record that a consumer returns with Nack or Fail behind those that are ready, as
	// RabbitMQ's quorum queues do without a delivery limit. It has no effect with OrderBy.
	RequeueLast bool
	// UnlimitedRoom is the free capacity that Group.Room assumes for a consumer with UnlimitedCapacity.
	UnlimitedRoom int
	// Retry delays redeliveries.
	Retry RetryPolicy
	// OrderBy, unless it is empty, delivers one record per key at a time, in offset order. It names
	// the source of the keys, which are read again when it changes. Priorities then apply among the
	// first records of the keys. See Window.AddKey.
	OrderBy string
	// Paused stops all deliveries. Consumers keep their records and can settle them.
	Paused bool

	// ConsumerTimeout is how long a consumer may hold a record, in nanoseconds; 0 is
	// unlimited. See Group.Overdue.
	ConsumerTimeout int64
}

// Limit archives a record when its count of failed deliveries exceeds Max. As with
// RabbitMQ's x-delivery-limit, Max = 20 allows 20 redeliveries. The zero value is no limit.
type Limit struct {
	Enabled bool
	Max     uint32
}

// CountsFailures reports whether counted returns are logged.
func (p *Policy) CountsFailures() bool { return p.CountFailed || p.Limit.Enabled || p.Retry.Enabled() }

// over reports whether a record that failed this often must not be delivered again.
func (p *Policy) over(failed uint16) bool { return p.Limit.Enabled && uint32(failed) > p.Limit.Max }

// bump is a saturating increment.
func bump(n uint16) uint16 {
	if n == math.MaxUint16 {
		return n
	}
	return n + 1
}
