package store

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// limited returns NoLimits modified by change.
func limited(change func(*kernel.Limits)) *kernel.Limits {
	l := kernel.NoLimits()
	change(&l)
	return &l
}

// limitedQueue creates a single-partition queue with limits.
func limitedQueue(t testing.TB, g *Replica, n byte, l *kernel.Limits) (PartitionID, ShareGroupID) {
	t.Helper()
	ids, err := g.CreatePartitions(soon(t), topicN(n), []PartitionSpec{{Retention: kernel.RetainDay}}, 1)
	must(t, err)
	return ids[0], group(t, g, ShareGroupSpec{
		Address:   kernel.QueueAddress("/", fmt.Sprint("q", n)),
		Topic:     topicN(n),
		Owner:     true,
		FromStart: true,
		Limits:    l,
	})
}

// readySoon waits until a group has n records ready.
func readySoon(t testing.TB, g *Replica, id ShareGroupID, n int64) {
	t.Helper()
	var ready int64
	if !comesTrue(func() bool { ready = g.Stats(id).Ready; return ready == n }) {
		t.Fatalf("%d ready, want %d", ready, n)
	}
}

// waitForFlushes waits for pending flushes, so that a flush backlog does not affect later
// publishes. It writes to the log meanwhile, so g must be the leader.
func waitForFlushes(t testing.TB, g *Replica) {
	t.Helper()
	for ctx := soon(t); g.snapshots.Queued() != 0; {
		must(t, g.Put(ctx, nil))
	}
}

// comesTrue reports whether ok returns true within a minute.
func comesTrue(ok func() bool) bool {
	return wait.Poll(wait.Timeout, func() error {
		if !ok() {
			return errors.New("not yet")
		}
		return nil
	}) == nil
}

func take(t testing.TB, c *Consumer, n int) (list []uint64) {
	t.Helper()
	must(t, c.Acquire(n, func(batch []kernel.Delivery, _ int64) {
		for _, d := range batch {
			list = append(list, numberOf(d.Record))
		}
	}))
	return list
}

// TestMessageTTL checks that records expire after the queue's TTL, and not earlier,
// without a consumer.
func TestMessageTTL(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) { l.MessageTTL = 300 * time.Millisecond }))
		begin := time.Now()
		publish(t, g, g.Targets(part), 0, 10)
		if ready, _, _ := g.Count(id); ready != 10 && time.Since(begin) < 290*time.Millisecond {
			t.Fatalf("ready before the TTL = %d, want 10", ready)
		}

		readySoon(t, g, id, 0)
		if d := time.Since(begin); d < 290*time.Millisecond {
			t.Errorf("records expired after %v, want about 300ms", d)
		}
		if n := g.cfg.Discards.Count(kernel.DiscardExpired); n != 10 {
			t.Errorf("expired = %d, want 10", n)
		}
	})
}

// TestRequeueKeepsTTL checks that a record requeued after its TTL expires, even if a
// consumer has credit.
func TestRequeueKeepsTTL(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		s := newSink()

		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(2)
		const ttl = 50 * time.Millisecond
		must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) { l.MessageTTL = ttl }), 2))
		publish(t, g, g.Targets(parts...), 0, 1)
		s.wait(t, 1)
		came := time.Now() // no earlier than the append time
		comesTrue(func() bool { return time.Since(came) > 2*ttl })
		c.Settle(kernel.Release, 0, 0, 0)

		if !comesTrue(func() bool { return g.cfg.Discards.Count(kernel.DiscardExpired) > 0 }) {
			t.Error("requeued record did not expire")
		}
		if n := len(s.wait(t, 1)); n != 1 {
			t.Errorf("record was delivered %d times, want 1", n)
		}
	})
}

// TestUnackedRecordsDoNotExpire checks that the TTL applies only to ready records.
func TestUnackedRecordsDoNotExpire(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		s := newSink()

		join(t, g, id, kernel.ConsumerOptions{}, s).Credit(1)
		must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) { l.MessageTTL = 50 * time.Millisecond }), 2))
		publish(t, g, g.Targets(parts...), 0, 2)
		s.wait(t, 1)
		readySoon(t, g, id, 0)
		if _, held, _ := g.Count(id); held != 1 || g.cfg.Discards.Count(kernel.DiscardExpired) != 1 {
			t.Errorf("got %d unacked and %d expired, want 1 and 1", held, g.cfg.Discards.Count(kernel.DiscardExpired))
		}
	})
}

// TestTTLZero checks that a record with a TTL of 0 is delivered only to a waiting
// consumer and expires when requeued.
func TestTTLZero(t *testing.T) {
	for _, own := range []bool{false, true} {
		both(t, func(t *testing.T, g *Replica) {
			l := limited(func(l *kernel.Limits) {
				if !own {
					l.MessageTTL = 0
				}
			})

			part, id := limitedQueue(t, g, 1, l)
			send := func(n uint64) {
				a := newAnswers()
				r := numbered(n)
				if own {
					r.Headers = []kernel.Header{{
						Key:   kernel.HeaderExpiresAt,
						Value: strconv.AppendInt(nil, time.Now().UnixMilli(), 10),
					}}
				}

				must(t, g.Append(g.Targets(part), r, a, n))
				a.wait(t, 1)
			}

			send(0)
			readySoon(t, g, id, 0)
			s := newSink()
			c := join(t, g, id, kernel.ConsumerOptions{}, s)
			c.Credit(2)
			send(1)
			send(2)
			send(3) // beyond the credit
			got := s.wait(t, 2)

			if got[0].packetID != 1 || got[1].packetID != 2 {
				t.Fatalf("deliveries = %+v, want records 1 and 2", got)
			}

			readySoon(t, g, id, 0)
			c.Settle(kernel.Release, 0, 1, 1)
			c.Credit(1)
			send(4)
			if got := s.wait(t, 3); got[2].packetID != 4 {
				t.Fatalf("deliveries = %+v, want record 4 third", got)
			}
			if n := g.cfg.Discards.Count(kernel.DiscardExpired); n != 3 {
				t.Errorf("expired = %d, want 3 (records 0, 3 and 1)", n)
			}
		})
	}
}

// TestPerMessageTTLWithoutConsumer checks that per-message expiry works without limits
// or consumers, and only at the head of the queue.
func TestPerMessageTTLWithoutConsumer(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		a := newAnswers()

		for n, ttl := range []time.Duration{100 * time.Millisecond, time.Hour, 0} {
			r := numbered(uint64(n))
			r.Headers = []kernel.Header{{
				Key:   kernel.HeaderExpiresAt,
				Value: strconv.AppendInt(nil, time.Now().Add(ttl).UnixMilli(), 10),
			}}
			must(t, g.Append(g.Targets(parts...), r, a, uint64(n)))
		}

		a.wait(t, 3)
		readySoon(t, g, id, 2) // the expired third record is not at the head
		c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
		if got := take(t, c, 3); !slices.Equal(got, []uint64{1}) {
			t.Fatalf("acquired %v, want [1]", got)
		}
	})
}

// TestSetLimits changes the limits of a non-empty queue. The highest revision wins.
func TestSetLimits(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 1, kernel.RetainDay)
		publish(t, g, g.Targets(parts...), 0, 10)
		must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) { l.MaxLength = 4 }), 7))
		if ready, _, _ := g.Count(id); ready != 4 {
			t.Fatalf("ready = %d, want 4", ready)
		}

		must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) { l.MaxLength = 1 }), 6))
		if ready, _, _ := g.Count(id); ready != 4 {
			t.Fatalf("ready after a stale revision = %d, want 4", ready)
		}

		must(t, g.SetLimits(soon(t), id, kernel.NoLimits(), 8))
		publish(t, g, g.Targets(parts...), 10, 20)
		if ready, _, _ := g.Count(id); ready != 14 {
			t.Fatalf("ready without limits = %d, want 14", ready)
		}

		must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) { l.MessageTTL = 0 }), 9))
		if ready, _, _ := g.Count(id); ready != 14 {
			t.Fatalf("ready after a TTL was set: got %d, want 14", ready)
		}
		code(t, g.SetLimits(soon(t), 999, kernel.NoLimits(), 1), kernel.CodeNotFound)
	})
}

// TestDropHead checks that overflow drops the oldest ready records and that unacked
// records do not count towards the limit.
func TestDropHead(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) { l.MaxLength = 3 }))
		c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
		publish(t, g, g.Targets(part), 0, 2)
		if got := take(t, c, 2); len(got) != 2 {
			t.Fatalf("acquired %v, want 2 records", got)
		}

		publish(t, g, g.Targets(part), 2, 10)
		if ready, held, _ := g.Count(id); ready != 3 || held != 2 {
			t.Fatalf("got %d ready and %d unacked, want 3 and 2", ready, held)
		}

		c.Settle(kernel.Release, 0, 0, 1) // these are the oldest, so they are dropped
		if ready, _, _ := g.Count(id); ready != 3 {
			t.Fatalf("ready after requeue = %d, want 3", ready)
		}
		if got := take(t, c, 10); !slices.Equal(got, []uint64{7, 8, 9}) {
			t.Fatalf("acquired %v, want [7 8 9]", got)
		}
		if n := g.cfg.Discards.Count(kernel.DiscardMaxLength); n != 7 {
			t.Errorf("max-length discards = %d, want 7", n)
		}
	})
}

// TestMaxBytes checks that the limit on ready payload bytes drops the oldest records,
// also after a restart.
func TestMaxBytes(t *testing.T) {
	n := newNode(t, vfstest.NewMem(), "data")
	g := n.open()

	part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) { l.MaxBytes = 30 }))
	publish(t, g, g.Targets(part), 0, 10) // 8 bytes each
	if ready, _, _ := g.Count(id); ready != 3 {
		t.Fatalf("ready = %d, want 3", ready)
	}

	n.close(g)
	g = n.open()
	publish(t, g, g.Targets(part), 10, 11)
	c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	if got := take(t, c, 10); !slices.Equal(got, []uint64{8, 9, 10}) {
		t.Fatalf("acquired %v, want [8 9 10]", got)
	}

	c.Leave()
	n.close(g)
}

// TestRejectPublish checks that the limit is exact for a synchronous publisher and that
// other targets still store a rejected publish.
func TestRejectPublish(t *testing.T) {
	for name, l := range map[string]*kernel.Limits{
		"count": limited(func(l *kernel.Limits) { l.MaxLength, l.Overflow = 3, kernel.RejectPublish }),
		"bytes": limited(func(l *kernel.Limits) { l.MaxBytes, l.Overflow = 31, kernel.RejectPublish }),
	} {
		t.Run(name, func(t *testing.T) {
			both(t, func(t *testing.T, g *Replica) {
				part, id := limitedQueue(t, g, 1, l)
				others, other := queue(t, g, 2, 1, kernel.RetainDay)
				send := func(n uint64, set *TargetSet) error {
					a := newAnswers()
					must(t, g.Append(set, numbered(n), a, n))
					return a.wait(t, 1)[n].Err
				}

				only := g.Targets(part)
				for n := range uint64(6) {
					if err := send(n, only); (err == nil) != (n < 3) || err != nil && !IsQueueFull(err) {
						t.Fatalf("publish %d = %v, want success below 3, then queue full", n, err)
					}
				}

				if err := send(6, g.Targets(part, others[0])); !IsQueueFull(err) {
					t.Fatalf("publish to both queues = %v, want queue full", err)
				}
				if ready, _, _ := g.Count(other); ready != 1 {
					t.Fatal("queue without a limit did not store the record")
				}

				c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
				if got := take(t, c, 10); !slices.Equal(got, []uint64{0, 1, 2}) {
					t.Fatalf("acquired %v, want [0 1 2]", got)
				}

				g.Count(id)                        // waits for the shard to update the length
				for n := uint64(10); n < 14; n++ { // unacked records do not count
					if err := send(n, only); (err == nil) != (n < 13) {
						t.Fatalf("publish %d = %v, want success only below 13", n, err)
					}
				}
			})
		})
	}
}

// Publishes arrive here while earlier ones are being applied, and each must count exactly once.
func TestRejectPublishIsExactForPipelinedPublishes(t *testing.T) {
	const limit = 300
	both(t, func(t *testing.T, g *Replica) {
		for round := range 40 {
			part, id := limitedQueue(t, g, byte(round+1), limited(func(l *kernel.Limits) {
				l.Overflow = kernel.RejectPublish
				if round%2 == 0 {
					l.MaxLength = limit
				} else {
					l.MaxBytes = limit * int64(len(numbered(0).Value))
				}
			}))
			targets := g.Targets(part)
			topic := g.shareGroup(id).topic

			a := newAnswers()
			sent := 0
			for ; topic.Ends.Load() < limit && sent < 100*limit; sent++ {
				must(t, g.Append(targets, numbered(0), a, uint64(sent)))
			}

			for n, result := range a.wait(t, sent) {
				if accepted := result.Err == nil; accepted != (n < limit) {
					t.Fatalf("round %d: publish %d = %v, want success exactly for the first %d", round, n, result.Err, limit)
				}
			}
		}
	})
}

// cemetery records dead letters.
type cemetery struct {
	mu      sync.Mutex
	letters []string
	refuse  int // number of attempts to fail
	// stopped tolerates consecutive duplicates. A dead letter is repeated if the group
	// closed before its source record was settled.
	stopped bool
}

func (c *cemetery) onDeadLetters(b *DeadLetterBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, l := range b.Letters {
		keep := c.refuse > 0
		if keep {
			c.refuse--
		} else {
			c.letters = append(c.letters, fmt.Sprint(numberOf(l.Record), " ", l.Reason))
		}
		b.Done(i, keep)
	}
}

func (c *cemetery) wait(t testing.TB, want ...string) {
	t.Helper()
	var got []string
	if !comesTrue(func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		got = slices.Clone(c.letters)
		if c.stopped {
			got = slices.Compact(got)
		}
		return slices.Equal(got, want)
	}) {
		t.Fatalf("dead letters %q, want %q", got, want)
	}
}

// TestDeadLetters checks each dead-letter reason and the retry of a failed dead-letter
// publish.
func TestDeadLetters(t *testing.T) {
	c := &cemetery{refuse: 1}
	g, err := OpenVolatile(Config{Shards: 2, Logger: zerolog.Nop(), OnDeadLetters: c.onDeadLetters})
	must(t, err)
	t.Cleanup(g.Close)

	part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) {
		l.MaxLength = 2
		l.DeadLetter = true
		l.DeliveryLimit = 0
	}))

	publish(t, g, g.Targets(part), 0, 3)
	c.wait(t, "0 maxlen")
	consumer := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	if got := take(t, consumer, 10); len(got) != 2 {
		t.Fatalf("acquired %v, want 2 records", got)
	}

	consumer.Settle(kernel.Reject, 0, 1, 1)
	c.wait(t, "0 maxlen", "1 rejected")
	consumer.Settle(kernel.Release, 0, 2, 2)
	c.wait(t, "0 maxlen", "1 rejected", "2 delivery_limit")
	must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) {
		l.MessageTTL, l.DeadLetter = 50*time.Millisecond, true
	}), 2))
	publish(t, g, g.Targets(part), 3, 4)
	c.wait(t, "0 maxlen", "1 rejected", "2 delivery_limit", "3 expired")
	must(t, g.SetLimits(soon(t), id, *limited(func(l *kernel.Limits) {
		l.MaxLength = 0
		l.Overflow = kernel.RejectPublishDeadLetter
		l.DeadLetter = true
	}), 3))

	if res := publish(t, g, g.Targets(part), 4, 5); !IsQueueFull(res[4].Err) {
		t.Fatalf("publish = %v, want queue full", res[4].Err)
	}

	c.wait(t, "0 maxlen", "1 rejected", "2 delivery_limit", "3 expired", "4 maxlen")
	readySoon(t, g, id, 0)
}

// TestLimitsSurviveRestart checks that checkpoints include limits and append times.
func TestLimitsSurviveRestart(t *testing.T) {
	now := time.UnixMilli(1_700_000_000_000)
	var mu sync.Mutex
	n := newNode(t, vfstest.NewMem(), "data")
	n.limits.FlushBytes, n.keep = 2<<10, 1
	n.now = func() time.Time { mu.Lock(); defer mu.Unlock(); return now }
	pass := func(d time.Duration) { mu.Lock(); defer mu.Unlock(); now = now.Add(d) }
	g := n.open()
	part, id := limitedQueue(t, g, 1, limited(func(l *kernel.Limits) { l.MessageTTL = time.Hour }))
	publish(t, g, g.Targets(part), 0, 10)
	pass(30 * time.Minute)
	for i := uint64(10); g.Metrics().Checkpoints.Load() < 2; i += 10 {
		publish(t, g, g.Targets(part), i, i+10)
		waitForFlushes(t, g)
	}

	n.close(g)
	pass(20 * time.Minute)
	g = n.open()
	if l, ok := g.Limits(id); !ok || l.MessageTTL != time.Hour {
		t.Fatalf("limits after restart = %+v, want a TTL of 1h", l)
	}

	before, _, _ := g.Count(id)
	pass(11 * time.Minute)
	c := join(t, g, id, kernel.ConsumerOptions{Pull: true}, nil)
	take(t, c, 0)
	if ready, _, _ := g.Count(id); ready != before-10 {
		t.Fatalf("ready = %d, want 10 fewer than %d", ready, before)
	}

	c.Leave()
	n.close(g)
}
