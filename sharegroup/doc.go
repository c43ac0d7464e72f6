// Package sharegroup is the state machine for competing consumers: many consumers share
// one backlog, and each record is settled by one of them. An AMQP queue, an MQTT shared
// subscription and a Kafka share group (KIP-932) are all one [Group]. DESIGN.md explains
// the data structures.
//
// The package does no I/O, starts no goroutines and has no clock. The caller passes now,
// in nanoseconds of any monotonic clock, and the wall time for delayed retries. Results do not depend on map order, so the same
// events produce the same bytes. Nothing is safe for concurrent use.
//
// # Window
//
// A [Window] is the state of one group on one partition, in two layers.
//
// The replicated state is equal on all replicas: the ack floor (KIP-932: SPSO), settled
// ranges above it, failure counts, retry times, logged deaths, the delivery mark and the seek epoch. Only
// [Window.Apply], [Window.TrimTo] and [Window.Exclude] change it, at the same log positions on every
// replica. Apply is idempotent and monotonic, except that a seek raises the epoch and
// invalidates earlier settlements.
//
// The in-flight state exists on the leader, from [Window.Lead] to [Window.Unlead]: the
// holder of each record, the requeued records, the next unread offset and the pending
// settlement. Dropping it makes every unsettled record available again.
//
//	state      KIP-932        representation
//	unread     Available      at or above next, not settled, not closing
//	ranked     Available      unread, but below next and in the priority index
//	requeued   Available      a slot, in the page's requeued mask
//	held       Acquired       a slot, in the page's held mask
//	waiting    Available      no slot, in the waiting set: delayed, withheld, or behind a record with its key
//	settling   -              below next, no slot, not settled: in a pending or proposed
//	                          settlement, or waiting for its dead letter (Archiving)
//	settled    Acknowledged,  below the ack floor or in a settled range; only the
//	           Archived       Settlement distinguishes the two
//	closing    -              a hole at or above next; archived when next passes it. Also see EvictFrom
//
//	unread, requeued -> held      Acquire (acquired count + 1)
//	unread, requeued -> settling  PurgeBelow, EvictOldest, delivery limit
//	held -> requeued              Release; Fail, Expire, ReleaseAll (failure count + 1)
//	held -> waiting               the same, if Policy.Retry delays the outcome, or Policy.RequeueLast or Limit.Keeps applies
//	unread, requeued -> waiting   Pump or Acquire withholds a record that has failed often
//	unread -> requeued, waiting   AddKey, under Policy.OrderBy
//	waiting -> requeued           ReleaseDue; Apply of the previous record with the key;
//	                              Pump or Acquire, for a withheld record
//	waiting -> settling           PurgeBelow, EvictOldest
//	held -> settling              Accept, Reject, Gap, Hole, delivery limit
//	settling -> waiting           Keep
//	settling -> settled           Apply
//	any -> settled                TrimTo, Exclude, Apply
//	any -> unread                 Unlead and Lead, an applied seek
//
// Unread, ranked and requeued records are called available. A withheld record lets later ones pass; see withhold.go. A
// hole is an offset without a record. To archive a record is to settle it without accepting it.
//
// The tests check these invariants against a model with one entry per offset:
//
//   - No record is held by two consumers, and no unsettled record is lost.
//   - Within a priority level, first deliveries are in offset order. Requeued records come
//     first, lowest offset first.
//   - A record is flagged as redelivered if this leader delivered it before, or if it was
//     below the delivery mark at Lead. With Policy.ReadAhead, a record is delivered only
//     after an applied mark covers it, so no redelivery goes unflagged.
//   - Memory is proportional to the records in flight or settled out of order, not to the
//     backlog, unless that has priorities. An unacked record costs one page (about 800 bytes) and blocks no other.
//   - Only the holder can settle a record. Other consumers get [ErrStale].
//
// # Settlements
//
// Acks accumulate as ranges in a pending [Settlement]. [Window.Settle] returns its
// number, the ticket. [Window.Take] returns it for proposal, and every replica applies it once it is
// committed. Its contents are absolute, so a proposal that definitely failed can be
// retried unchanged within the same term.
//
// [Window.TakeDead] lists records that were rejected, evicted or over the delivery limit.
// With Policy.DeadLetter they are archived only by [Window.Archive], which the caller
// invokes after the dead letter is committed. A failover in between redelivers the
// record, unless [Window.LogDeath] was applied, so a dead letter can be duplicated but not lost.
//
// # Group
//
// A [Group] assigns the records of its windows round-robin to the consumers that have
// credit. The caller grants credit. Deliveries use it up; settling does not restore it.
//
// The caller feeds events and then pumps until no work is left:
//
//	append applied       w.Extend(end), on the leader
//	priorities           w.Prioritize before w.Extend, then w.Rank while w.Unranked
//	order by key         w.AddKey while w.Unkeyed, before g.Pump
//	delayed retry        g.ReleaseDue at g.NextRetry
//	settlement applied   w.Apply(&s), on every replica; completes tickets up to s.Seq
//	log start moved      w.TrimTo(start), on every replica
//	consumer event       g.Join, g.Grant, g.Stop, g.Leave
//	ack                  g.Settle
//	hole in a read       w.Hole
//	TTL or length limit  w.EvictOldest, w.EvictHead, w.EvictKept
//	consumer timeout     g.Overdue, periodically
//	timer                g.Expire at g.NextDeadline; w.Decay every second while w.Ahead
//	graceful shutdown    g.Exact, and no Pump afterwards
//	after any event      g.Pump(now, budget), then read and send the assignments
//	after pumping        for w := range g.Dirty(): w.TakeDead, and w.Take with the next
//	                     entry, or at once if w.Blocked or a caller waits for a ticket
//
// If Pump reports more work, the caller moves the group to the end of its run queue so
// that a busy group cannot starve others. [Group.Acquire] and [Group.AcquireFrom] pull
// records, for basic.get and ShareFetch.
package sharegroup
