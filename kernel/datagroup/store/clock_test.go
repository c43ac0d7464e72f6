package store

import (
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
)

// steppedClockReplica has one partition whose retention and message TTL are an hour, and a clock that
// the test advances and steps.
type steppedClockReplica struct {
	*Replica
	elapsed, step time.Duration
}

func newSteppedClockReplica() *steppedClockReplica {
	r := new(steppedClockReplica)
	r.Replica = newReplica(Config{
		Shards:    1,
		Logger:    zerolog.Nop(),
		Now:       func() time.Time { return time.UnixMilli(1_700_000_000_000).Add(r.elapsed) },
		ClockStep: func() time.Duration { return r.step },
	})
	r.fsm.SetLog(log.NewVolatile())

	limits := kernel.NoLimits()
	limits.MessageTTL = time.Hour
	r.apply(fsm.CreatePartitionsCommand(topicN(1), []PartitionSpec{{Retention: kernel.Retention{Age: time.Hour}}}, 1))
	r.apply(fsm.CreateShareGroupCommand(ShareGroupSpec{
		Address: kernel.QueueAddress("/", "q"),
		Topic:   topicN(1),
		Limits:  &limits,
	}, 1))
	return r
}

// apply logs a command, or a record if command is nil.
func (r *steppedClockReplica) apply(command []byte) {
	applyAt(r.Replica, r.clock.wall(), command)
	r.shards[0].step()
	r.old() // a leader looks at every tick
}

// old returns how many records are beyond the retention, and how many beyond the TTL.
func (r *steppedClockReplica) old() (retention, ttl int64) {
	p := r.partition(1)
	expired := r.arrivals.before(&p.Partition, r.clock.wall()-time.Hour.Milliseconds())
	return r.shards[0].deletable(p), min(expired, p.Log.End())
}

func (r *steppedClockReplica) wantOld(t *testing.T, after time.Duration, want int64) {
	t.Helper()
	r.elapsed += after
	if retention, ttl := r.old(); retention != want || ttl != want {
		t.Errorf("after %v: got %d records beyond the retention and %d beyond the TTL, want %d", r.elapsed, retention, ttl, want)
	}
}

const year = 365 * 24 * time.Hour

func TestRecordsFromTheFutureHoldUpNothing(t *testing.T) {
	for _, ahead := range []time.Duration{20 * time.Minute, 90 * time.Minute, 10 * year} {
		r := newSteppedClockReplica()
		r.apply(nil)
		r.elapsed += 10 * time.Minute
		r.step = ahead
		applyAt(r.Replica, r.clock.wall(), nil)
		r.step = 0
		r.apply(fsm.BarrierCommand())
		r.elapsed += 10 * time.Minute
		r.apply(nil)

		r.wantOld(t, 38*time.Minute, 0) // each record is checked one step of the retention after it has become old
		r.wantOld(t, 10*time.Minute, 1)
		r.wantOld(t, 10*time.Minute, 2)
		r.wantOld(t, 10*time.Minute, 3)
	}
}

func TestStartInThePastAgesNoEarlierRecord(t *testing.T) {
	r := newSteppedClockReplica()
	r.apply(nil)
	r.step = -50 * year
	r.apply(nil)
	r.wantOld(t, time.Minute, 0)

	r.step = 0
	r.apply(nil)
	r.wantOld(t, 50*time.Minute, 0)
	r.wantOld(t, 18*time.Minute, 3)
}

func TestManyClockStepsDeleteNothingEarly(t *testing.T) {
	r := newSteppedClockReplica()
	for range 40 {
		r.step = 0
		r.apply(nil)
		r.step = -year
		r.apply(nil)
	}

	r.step = 0
	r.wantOld(t, 50*time.Minute, 0)
	r.wantOld(t, 18*time.Minute, 80)
}

func TestRetentionWaitsWhileClocksDisagree(t *testing.T) {
	r := newSteppedClockReplica()
	r.apply(nil)
	r.elapsed += 2 * time.Hour

	kernel.SetClusterTime(kernel.ClusterTime{InDoubt: true})
	waiting, _ := r.old()
	kernel.SetClusterTime(kernel.ClusterTime{})
	if agreed, _ := r.old(); waiting != 0 || agreed != 1 {
		t.Errorf("deletable records: got %d in doubt and %d afterwards, want 0 and 1", waiting, agreed)
	}
}
