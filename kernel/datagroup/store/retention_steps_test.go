package store

import (
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
)

func TestRetentionTrimsInSteps(t *testing.T) {
	var one record.Builder
	one.Append(numbered(1))
	byAge := func(records int64) kernel.Retention { return kernel.Retention{Age: time.Duration(records) * time.Hour} }
	bySize := func(records int64) kernel.Retention {
		return kernel.Retention{Bytes: records * int64(len(one.Bytes()))}
	}

	for name, c := range map[string]struct {
		retain      func(records int64) kernel.Retention
		limit, step int64 // in records, of which one arrives each hour
	}{
		"size":     {bySize, 800, 100},
		"age":      {byAge, 160, 20},
		"long age": {byAge, 800, 24},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.UnixMilli(1_700_000_000_000)
			g := newReplica(Config{Shards: 1, Logger: zerolog.Nop(), Now: func() time.Time { return now }})
			g.fsm.SetLog(log.NewVolatile())
			applyAt(g, now.UnixMilli(), fsm.CreatePartitionsCommand(topicN(1), []PartitionSpec{{Retention: c.retain(c.limit)}}, 1))
			s, p := g.shards[0], g.partition(1)

			var trims int
			for p.Log.End() < c.limit+10*c.step {
				now = now.Add(time.Hour)
				applyAt(g, now.UnixMilli(), nil)
				if p.Log.End()%7 == 0 {
					p.trim = trimState{retention: p.trim.retention} // as on a new leader
				}
				if start := s.deletable(p); start > p.Log.Start() {
					p.Log.Trim(start)
					trims++
				}

				if got := p.Log.End() - p.Log.Start(); got < min(c.limit, p.Log.End()) || got > c.limit+c.step {
					t.Fatalf("records kept of %d: got %d, want %d and at most %d more", p.Log.End(), got, c.limit, c.step)
				}
			}
			if trims < 9 || trims > 11 {
				t.Errorf("trims during ten steps: got %d, want 9 to 11", trims)
			}

			s.term = 1
			s.setRetention(p, c.retain(c.limit-2))
			if got := p.Log.End() - s.deletable(p); got != c.limit-2 {
				t.Errorf("records kept under a lowered limit: got %d, want %d", got, c.limit-2)
			}
		})
	}
}

// Only whole batches are deleted, so a partition may keep one batch that crosses its limit. That batch is part of the
// step, not an addition to it.
func TestSizeRetentionExceedsItsLimitByOneStepAtMost(t *testing.T) {
	var one record.Builder
	one.Append(numbered(1))
	batch := int64(len(one.Bytes()))

	for limit := batch / 2; limit < 30*batch; limit += batch / 3 {
		g := newReplica(Config{Shards: 1, Logger: zerolog.Nop()})
		g.fsm.SetLog(log.NewVolatile())
		applyAt(g, 1, fsm.CreatePartitionsCommand(topicN(1), []PartitionSpec{{Retention: kernel.Retention{Bytes: limit}}}, 1))
		s, p := g.shards[0], g.partition(1)
		most := limit + max(limit/stepsPerLimit, batch-1)

		for p.Log.End() < 50 {
			applyAt(g, 1, nil)
			p.Log.Trim(s.deletable(p))

			least := min(limit, p.Log.End()*batch)
			if got := p.Log.Bytes(); got < least || got > most {
				t.Fatalf("bytes kept in batches of %d under a limit of %d: got %d, want %d to %d", batch, limit, got, least, most)
			}
		}
	}
}
