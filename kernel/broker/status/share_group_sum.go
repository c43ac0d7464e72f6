package status

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
)

// addShareGroup adds the figures of another data group to those of a share group. It lists at most
// maxConsumers consumers.
func addShareGroup(sum, part *statuspb.ShareGroup, maxConsumers int) {
	sum.Measure = addMeasures(sum.Measure, part.Measure)
	sum.ConsumerCount = max(sum.ConsumerCount, part.ConsumerCount) // each consumer joins every data group
	sum.Space = addSpaces(sum.Space, part.Space)
	sum.Blocked = sum.Blocked || part.Blocked
	sum.Full = sum.Full || part.Full
	sum.DeadLetters += part.DeadLetters
	sum.Transaction = olderTransaction(sum.Transaction, part.Transaction)
	sum.History = addHistories(sum.History, part.History)
	sum.Consumers = addConsumers(sum.Consumers, part.Consumers, maxConsumers)
	sum.Progress = append(sum.Progress, part.Progress...)
	slices.SortFunc(sum.Progress, func(a, b *datagrouppb.Progress) int { return cmp.Compare(a.Partition, b.Partition) })
	if b := part.Backlog; b != nil {
		sum.Backlog = &statuspb.BacklogSize{
			Bytes:  sum.Backlog.GetBytes() + b.Bytes,
			Oldest: earlier(b.Oldest, sum.Backlog.GetOldest()),
		}
	}

	if r := part.Route; r != nil {
		sum.Route = &statuspb.Route{
			Routed:   sum.Route.GetRouted() + r.Routed,
			Rejected: sum.Route.GetRejected() + r.Rejected,
			Blocked: cmp.Or(sum.Route.GetBlocked(),
				r.Blocked),
			LastRejection: cmp.Or(sum.Route.GetLastRejection(), r.LastRejection),
			Stuck:         sum.Route.GetStuck() || r.Stuck,
			RejectedSince: earlier(r.RejectedSince, sum.Route.GetRejectedSince()),
			Skipped:       addSkipped(sum.Route.GetSkipped(), r.Skipped),
		}
	}
}

// addSkipped combines the records that a route has skipped in two data groups. Both arguments may be nil.
func addSkipped(a, b *statuspb.SkippedRecords) *statuspb.SkippedRecords {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	if b.Time > a.Time {
		a, b = b, a
	}

	sum := proto.CloneOf(a)
	sum.Count += b.Count
	sum.Since = min(a.Since, b.Since)
	return sum
}

// addSpaces returns the space of two parts of a topic. Both may be nil.
func addSpaces(a, b *statuspb.Space) *statuspb.Space {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return &statuspb.Space{Disk: a.Disk + b.Disk, Bucket: a.Bucket + b.Bucket, Oldest: earlier(a.Oldest, b.Oldest)}
}

// earlier returns the earlier of two times, ignoring a time of 0, which means unknown.
func earlier(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// addMeasures returns the measure of two parts of an object. Both may be nil.
func addMeasures(a, b *statuspb.Measure) *statuspb.Measure {
	sum := &statuspb.Measure{}
	sum.Add(a)
	sum.Add(b)
	if c := statuspb.Saturated; int(c) < len(sum.Rates) { // the parts wait for credit at the same time
		sum.Rates[c] = max(a.Rate(c), b.Rate(c))
	}
	if a.GetIdleSince() != 0 && b.GetIdleSince() != 0 {
		sum.IdleSince = max(a.IdleSince, b.IdleSince)
	}
	return sum
}

// addConsumers merges the consumers that two data groups list. A Kafka client has a connection to each.
func addConsumers(list, more []*statuspb.ConsumerState, limit int) []*statuspb.ConsumerState {
	type key struct {
		connection uint64
		channel    int32
		tag        string
	}
	known := make(map[key]*statuspb.ConsumerState, len(list))
	for _, c := range list {
		known[key{c.Connection, c.Channel, string(c.Tag)}] = c
	}

	for _, c := range more {
		if same := known[key{c.Connection, c.Channel, string(c.Tag)}]; same != nil {
			same.Unacked += c.Unacked
		} else if len(list) < limit {
			list = append(list, c)
		}
	}
	return list
}

// addHistories returns the sum of two histories, with one point for each point of a from the time at which both have
// begun. The counts of b at those times are interpolated linearly. The last points of a and b are both current, so they
// are added as they are.
func addHistories(a, b []*statuspb.QueuePoint) (sum []*statuspb.QueuePoint) {
	next := 0
	for i, p := range a {
		if len(b) == 0 {
			return a
		}

		at := min(p.Time, b[len(b)-1].Time)
		if i == len(a)-1 {
			at = b[len(b)-1].Time
		}
		if at < b[0].Time {
			continue
		}

		for b[next].Time < at {
			next++
		}
		from, to := b[max(next-1, 0)], b[next]
		between := func(x, y int64) int64 {
			return y - int64(float64(y-x)*float64(to.Time-at)/float64(max(to.Time-from.Time, 1)))
		}
		sum = append(sum, &statuspb.QueuePoint{
			Time:    p.Time,
			Ready:   p.Ready + between(from.Ready, to.Ready),
			Unacked: p.Unacked + between(from.Unacked, to.Unacked),
			Published: p.Published + between(from.Published,
				to.Published),
			Delivered: p.Delivered + between(from.Delivered, to.Delivered),
			Settled:   p.Settled + between(from.Settled, to.Settled),
			Rejected:  p.Rejected + between(from.Rejected, to.Rejected),
		})
	}
	return sum
}
