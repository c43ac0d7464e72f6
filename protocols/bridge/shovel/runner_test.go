package shovel_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

var (
	errFailed = errors.New("the target has failed")
	errDenied = shovel.Denial(errors.New("not authorized"))
)

// attempt is one message that the target has got.
type attempt struct {
	offset int64
	key    string
	count  int           // of the attempts of this message, including this one
	at     time.Duration // since the start
}

// model is a Task with a source and a target in memory. It checks the invariants of DESIGN.md.
type model struct {
	keys        []string // of the messages, by offset
	independent bool
	concurrency int
	maxAttempts int
	// answer returns the time that an attempt takes, and its outcome.
	answer func(attempt) (time.Duration, error)
	// hangsUp reports whether the source is lost at a call of Receive. It may be nil.
	hangsUp func(call int) bool

	mu          sync.Mutex
	start       time.Time
	receives    int
	attempts    []attempt
	counts      map[int64]int
	inFlight    map[string]bool
	outcomes    map[int64]time.Duration // when the target or the dead-letter queue first had each message
	deadLetters []int64
	settled     map[int64]bool
	violations  []string
}

// run moves the messages for at most a time, and reports whether the runner has finished.
func (m *model) run(limit time.Duration) (finished bool) {
	m.start, m.counts, m.inFlight = time.Now(), map[int64]int{}, map[string]bool{}
	m.outcomes, m.settled = map[int64]time.Duration{}, map[int64]bool{}

	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return shovel.NewRunner(m, 0, zerolog.Nop()).Move(ctx)
}

func (m *model) violate(format string, args ...any) {
	m.violations = append(m.violations, fmt.Sprintf(format, args...))
}

func (m *model) OpenSource(context.Context) (shovel.Source, error) {
	return &modelSource{model: m}, nil
}
func (m *model) OpenTarget(context.Context) (shovel.Target, error) { return m, nil }
func (m *model) Admit(context.Context) error                       { return nil }
func (m *model) Prepare(*shovel.Message)                           {}
func (m *model) Wait(*shovel.Message)                              {}
func (m *model) Settled(context.Context, []*shovel.Message) error  { return nil }
func (m *model) Concurrency() int                                  { return m.concurrency }
func (m *model) Close()                                            {}

func (m *model) Refuse(_ context.Context, refused []*shovel.Message) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, message := range refused {
		m.deadLetters = append(m.deadLetters, message.Offset)
		m.outcomes[message.Offset] = time.Since(m.start)
	}
	return len(refused), nil
}

func (m *model) Send(_ context.Context, batch []*shovel.Message) error {
	for _, message := range batch {
		var takes time.Duration
		takes, message.Err = m.begin(message)
		time.Sleep(takes)
		m.end(message)
		if message.Err != errFailed && message.Err != errHangUp {
			continue
		}

		message.Failures++
		if message.Failures == m.maxAttempts {
			message.Err = shovel.Refusal(shovel.ErrTooManyAttempts)
		} else if len(batch) > 1 { // a hang-up names no message
			message.Err = errFailed
		}
		break
	}
	return nil
}

func (m *model) begin(message *shovel.Message) (time.Duration, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.inFlight[message.Key] {
		m.violate("key %s has two requests at once", message.Key)
	}
	m.inFlight[message.Key] = true
	m.counts[message.Offset]++
	a := attempt{message.Offset, message.Key, m.counts[message.Offset], time.Since(m.start)}
	m.attempts = append(m.attempts, a)
	return m.answer(a)
}

func (m *model) end(message *shovel.Message) {
	m.mu.Lock()
	defer m.mu.Unlock()

	delete(m.inFlight, message.Key)
	if _, repeated := m.outcomes[message.Offset]; message.Err == nil && !repeated {
		m.outcomes[message.Offset] = time.Since(m.start)
	}
}

// modelSource returns the unsettled messages of a model.
type modelSource struct {
	*model
	next int64
}

func (s *modelSource) Receive(context.Context) (batch []*shovel.Message, _ error) {
	const prefetch = 7
	s.mu.Lock()
	defer s.mu.Unlock()

	s.receives++
	if s.hangsUp != nil && s.hangsUp(s.receives) {
		return nil, io.EOF
	}
	for ; s.next < int64(len(s.keys)) && len(batch) < prefetch; s.next++ {
		if !s.settled[s.next] {
			batch = append(batch, &shovel.Message{
				View:        &kernel.View{},
				Offset:      s.next,
				Key:         s.keys[s.next],
				Independent: s.independent,
			})
		}
	}

	if len(batch) == 0 {
		return nil, shovel.ErrEnd
	}
	return batch, nil
}

func (s *modelSource) Settle(_ context.Context, batch []*shovel.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, m := range batch {
		if _, ok := s.outcomes[m.Offset]; !ok || s.settled[m.Offset] {
			s.violate("message %d is settled twice, or without an outcome", m.Offset)
		}
		if !s.independent && m.Offset > 0 && !s.settled[m.Offset-1] {
			s.violate("the position passes message %d", m.Offset-1)
		}
		s.settled[m.Offset] = true
	}
	return nil
}

func (s *modelSource) Lag(context.Context) (int64, error) { return -1, nil }

// check returns the first violation after a run that has finished.
func (m *model) check() error {
	if len(m.violations) > 0 {
		return errors.New(m.violations[0])
	}
	if len(m.settled) != len(m.keys) {
		return fmt.Errorf("got %d settled messages at the end, want %d", len(m.settled), len(m.keys))
	}

	latest := map[string]time.Duration{}
	for offset, key := range m.keys {
		if slices.Contains(m.deadLetters, int64(offset)) {
			continue
		}
		at := m.outcomes[int64(offset)]
		if at < latest[key] {
			return fmt.Errorf("message %d has overtaken an earlier one of key %s", offset, key)
		}
		latest[key] = at
	}
	return nil
}

// roundRobin returns the keys of n messages, which are the numbers below keys in turn.
func roundRobin(n, keys int) (list []string) {
	for i := range n {
		list = append(list, fmt.Sprint(i%keys))
	}
	return list
}

func TestOvertakingLosesNothingAndKeepsTheOrderOfEachKey(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		keys := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c", "d", "e", "f", "denied"}), 1, 60).Draw(t, "keys")
		keys = append(keys, "last") // so that each denied message is overtaken
		failures := rapid.SliceOfN(rapid.SampledFrom([]int{0, 0, 0, 1, 3}), len(keys), len(keys)).Draw(t, "failures")
		millis := rapid.SliceOfN(rapid.IntRange(1, 300), len(keys), len(keys)).Draw(t, "millis")
		hangUps := rapid.SliceOfN(rapid.IntRange(1, 12), 0, 3).Draw(t, "hangUps")
		m := &model{
			keys:        keys,
			independent: rapid.Bool().Draw(t, "independent"),
			concurrency: rapid.IntRange(1, 4).Draw(t, "concurrency"),
			hangsUp:     func(call int) bool { return slices.Contains(hangUps, call) },
		}

		if m.concurrency == 1 && slices.Contains(keys, "denied") {
			m.hangsUp = nil // the message that would overtake a repeated one may be settled
		}
		m.answer = func(a attempt) (takes time.Duration, outcome error) {
			if a.count <= failures[a.offset] {
				outcome = errFailed
			} else if a.key == "denied" && m.concurrency == 1 {
				outcome = errDenied
			}
			return time.Duration(millis[a.offset]) * time.Millisecond, outcome
		}

		rapid.SyncTest(t, func(t *rapid.T) {
			if !m.run(time.Hour) {
				t.Fatalf("the runner has not finished; it has settled %d of %d messages", len(m.settled), len(keys))
			}
			if err := m.check(); err != nil {
				t.Fatal(err)
			}
			if slices.ContainsFunc(m.deadLetters, func(offset int64) bool { return keys[offset] != "denied" }) {
				t.Fatalf("got the dead letters %v, want only denied messages", m.deadLetters)
			}
		})
	})
}

// The time is simulated, so the shares are those of the schedule alone.
func TestFailuresOfSomeRequestsLeaveMostOfTheRate(t *testing.T) {
	const messages, keys, latency = 8000, 1000, 200 * time.Millisecond
	const ideal = messages * latency / 64

	for name, c := range map[string]struct {
		fails func(attempt) bool
		takes time.Duration // of a failure
		share float64
	}{
		"no failures":         {func(attempt) bool { return false }, 0, 0.98},
		"one key fails":       {func(a attempt) bool { return a.key == "7" }, latency, 0.9},
		"one key hangs":       {func(a attempt) bool { return a.key == "7" }, 15 * time.Second, 0.9},
		"5 % fail":            {func(a attempt) bool { return (a.offset*7919+int64(a.count)*31)%20 == 0 }, latency, 0.7},
		"5 % fail at once":    {func(a attempt) bool { return (a.offset*7919+int64(a.count)*31)%20 == 0 }, 0, 0.7},
		"the first keys fail": {func(a attempt) bool { return a.offset%keys < 100 }, 0, 0.7},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &model{keys: roundRobin(messages, keys), independent: true, concurrency: 64}
				m.answer = func(a attempt) (time.Duration, error) {
					if c.fails(a) {
						return c.takes, errFailed
					}
					return latency, nil
				}

				m.run(2 * ideal)

				var last time.Duration
				for _, at := range m.outcomes {
					last = max(last, at)
				}
				share := float64(len(m.outcomes)) / messages * float64(ideal) / float64(last)
				if share < c.share || len(m.violations) > 0 {
					t.Errorf("got %.2f of the rate and the violations %q, want at least %.2f and none",
						share, m.violations, c.share)
				}
			})
		})
	}
}

func TestOutageIsProbedWithDifferentKeysInTurn(t *testing.T) {
	for _, keys := range []int{20, 1000} {
		synctest.Test(t, func(t *testing.T) {
			const concurrency, outage = 16, time.Minute
			m := &model{keys: roundRobin(2*keys, keys), independent: true, concurrency: concurrency}
			m.answer = func(a attempt) (time.Duration, error) {
				if a.at < outage {
					return time.Millisecond, errFailed
				}
				return time.Millisecond, nil
			}

			finished := m.run(outage + 5*time.Second)

			failed := slices.DeleteFunc(m.attempts, func(a attempt) bool { return a.at >= outage })
			if most := 2*concurrency + int(outage/time.Second) + 10; len(failed) > most {
				t.Errorf("%d keys: got %d requests in the outage, want at most %d", keys, len(failed), most)
			}
			if most := len(failed)/keys + 2; slices.ContainsFunc(failed, func(a attempt) bool { return a.count > most }) {
				t.Errorf("%d keys: a message has had more than %d attempts of %d", keys, most, len(failed))
			}
			if err := m.check(); err != nil || !finished {
				t.Errorf("%d keys: got finished = %t and %v, want all messages soon after the outage", keys, finished, err)
			}
		})
	}
}

func TestRevokedAccountWaitsAndLosesNothing(t *testing.T) {
	for _, forbidden := range []string{"none", "0"} {
		synctest.Test(t, func(t *testing.T) {
			const revoked = time.Hour
			m := &model{keys: roundRobin(30, 5), concurrency: 1}
			m.answer = func(a attempt) (time.Duration, error) {
				if a.at < revoked || a.key == forbidden {
					return time.Millisecond, errDenied
				}
				return time.Millisecond, nil
			}

			finished := m.run(revoked + time.Minute)

			var want []int64
			for offset, key := range m.keys {
				if key == forbidden {
					want = append(want, int64(offset))
				}
			}

			if err := m.check(); err != nil || !finished || !slices.Equal(m.deadLetters, want) {
				t.Errorf("with topic %s forbidden: got finished = %t, %v and the dead letters %v, want %v",
					forbidden, finished, err, m.deadLetters, want)
			}
		})
	}
}

func TestLongRunOfDeniedMessagesDoesNotHideALaterTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const denied = 2 * shovel.MaxBatch
		m := &model{keys: append(slices.Repeat([]string{"debug"}, denied), "reading"), independent: true, concurrency: 1}
		m.answer = func(a attempt) (time.Duration, error) {
			if a.key == "debug" {
				return 0, errDenied
			}
			return 0, nil
		}

		finished := m.run(time.Minute)

		if !finished || len(m.deadLetters) != denied {
			t.Errorf("got finished = %t and %d dead letters, want true and %d", finished, len(m.deadLetters), denied)
		}
	})
}

var errHangUp = shovel.HangUp(io.EOF)

func TestHangUpMakesADeadLetterOnlyAfterAnotherMessageIsAccepted(t *testing.T) {
	for name, c := range map[string]struct {
		keys    []string
		outcome error         // of a photo
		outage  time.Duration // in which the broker hangs up on everything
		want    []int64
		settled int
	}{
		"overtaken":                         {[]string{"a", "photo", "b"}, errHangUp, 0, []int64{1}, 3},
		"not overtaken":                     {[]string{"a", "photo"}, errHangUp, 0, nil, 1},
		"nothing accepted after the second": {[]string{"photo", "photo", "a"}, errHangUp, 0, []int64{0}, 2},
		"timeouts":                          {[]string{"photo", "a"}, errFailed, 0, nil, 0},
		"outage":                            {roundRobin(20, 5), nil, time.Minute, nil, 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &model{keys: c.keys, independent: true, concurrency: 1}
			m.answer = func(a attempt) (time.Duration, error) {
				switch {
				case a.at < c.outage:
					return time.Millisecond, errHangUp
				case a.key == "photo":
					return time.Millisecond, c.outcome
				}
				return time.Millisecond, nil
			}

			m.run(5 * time.Minute)

			if !slices.Equal(m.deadLetters, c.want) || len(m.settled) != c.settled {
				t.Errorf("%s: got the dead letters %v and %d settled, want %v and %d",
					name, m.deadLetters, len(m.settled), c.want, c.settled)
			}
		})
	}
}

func TestExhaustedKeyGetsNoPausesOnlyWhileOthersSucceed(t *testing.T) {
	const perKey, limit = 100, 20 * time.Second // the pauses of one message take over 3 s
	for name, c := range map[string]struct {
		outageAt    time.Duration
		least, most int
	}{
		"others succeed":         {time.Hour, perKey, perKey},
		"outage":                 {0, 1, 21},
		"outage after a success": {time.Second, 1, 21},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &model{keys: roundRobin(3*perKey, 3), independent: true, concurrency: 4, maxAttempts: 10}
			m.answer = func(a attempt) (time.Duration, error) {
				if a.key == "0" || a.at >= c.outageAt {
					return time.Millisecond, errFailed
				}
				return 100 * time.Millisecond, nil
			}

			m.run(limit)

			if got := len(m.deadLetters); got < c.least || got > c.most {
				t.Errorf("%s: got %d dead letters, want %d to %d", name, got, c.least, c.most)
			}
		})
	}
}
