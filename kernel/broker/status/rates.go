package status

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// sampleEvery is the interval between rate samples (RabbitMQ's default). A rate covers the
	// last one to two intervals.
	sampleEvery = 5 * time.Second
	// maxSamplingShare limits sampling to 1/maxSamplingShare of one core. With very many queues the interval grows
	// instead.
	maxSamplingShare = 100
)

// every calls fn, which returns the pause before its next call, until ctx ends.
func every(ctx context.Context, fn func(now time.Time) time.Duration) {
	pause := fn(time.Now())
	for wakeup.Sleep(ctx, pause) {
		pause = fn(time.Now())
	}
}

// sample samples what this node owns, so that the first query for an object has its rates.
func (s *Service) sample(now time.Time) (pause time.Duration) {
	s.process.sample(now)
	leaders := s.leaders()
	for _, l := range leaders {
		l.sample(now, queueHistorySpans/len(leaders))
	}
	return max(sampleEvery, s.sampling.Pause(time.Since(now), maxSamplingShare))
}

type counts [statuspb.NumCounters]int64

// series keeps the last two samples of each object of one kind. The zero value is ready to use,
// and it is safe for concurrent use.
type series[K comparable] struct {
	mu      sync.Mutex
	objects map[K]*samples
}

type samples struct {
	previous, last sample
	changed        time.Time
}

type sample struct {
	at     time.Time
	counts counts
}

// record keeps current as a sample if one is due, and returns the object's samples.
func (s *series[K]) record(key K, now time.Time, current counts) samples {
	s.mu.Lock()
	defer s.mu.Unlock()

	o := s.objects[key]
	if o == nil || wasReset(&o.last.counts, &current) {
		if s.objects == nil {
			s.objects = map[K]*samples{}
		}
		first := sample{now, current}
		o = &samples{previous: first, last: first, changed: now}
		s.objects[key] = o
	}

	before := o.last.counts
	before[statuspb.Saturated] = current[statuspb.Saturated] // grows while a stalled queue is idle
	if current != before {
		o.changed = now
	}

	// The margin keeps timer jitter from skipping a sample.
	if now.Sub(o.last.at) >= sampleEvery*9/10 {
		o.previous, o.last = o.last, sample{now, current}
	}
	return *o
}

// measure calls record, and returns the object's counts and rates.
func (s *series[K]) measure(key K, now time.Time, current counts) *statuspb.Measure {
	o := s.record(key, now, current)
	m := current.measure()
	seconds := now.Sub(o.previous.at).Seconds()
	m.TooNew = seconds < 1
	if !m.TooNew && current != o.previous.counts {
		m.Rates = make([]float64, len(current))
		for i := range current {
			m.Rates[i] = float64(current[i]-o.previous.counts[i]) / seconds
		}
	}
	if now.Sub(o.changed) >= sampleEvery {
		m.IdleSince = o.changed.UnixMilli()
	}
	return m
}

// measure returns the counts without rates.
func (c *counts) measure() *statuspb.Measure {
	n := len(c)
	for n > 0 && c[n-1] == 0 {
		n--
	}
	return &statuspb.Measure{Counts: slices.Clone(c[:n])}
}

// wasReset reports whether a counter went backwards, as it does when an object is deleted and
// created again.
func wasReset(before, after *counts) bool {
	for c := range statuspb.NumCounters {
		if !c.IsGauge() && c != statuspb.Saturated && after[c] < before[c] {
			return true
		}
	}
	return false
}

// has reports whether an object has samples.
func (s *series[K]) has(key K) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.objects[key] != nil
}

// prune forgets the objects that were last sampled before limit.
func (s *series[K]) prune(limit time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, o := range s.objects {
		if o.last.at.Before(limit) {
			delete(s.objects, key)
		}
	}
}
