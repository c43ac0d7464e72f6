package raftgroup

import (
	"math"
	"time"

	"github.com/trivium-mq/trivium/storage/checkpoint"
)

// A recovery that loses history also loses the latest terms. Kafka clients remember terms as leader epochs, and ignore
// a leader with a lower epoch (KIP-320), so the recovered group must jump to a higher term. A fixed jump would give the
// same terms twice if one backup is restored twice. The new term is therefore derived from the time of the recovery.
//
// The term clock counts half seconds since termOrigin. No group's term exceeds it: a recovery sets the term
// to the clock's value, and elections are less frequent than its ticks. The term of a recovery is therefore
// at least that of any earlier leader, in any copy of the group. It stays below 2^31 until 2060.
const (
	termTick = 500 * time.Millisecond
	// maxClockTerm is the highest value of the term clock that is trusted. It leaves room for 6,000 jumps of termGap.
	maxClockTerm = math.MaxInt32 - 1<<26
	// termGap is the jump if the system clock is wrong.
	termGap = 10_000
	// maxTermLead is how far a term may be ahead of the clock before the clock counts as wrong.
	maxTermLead = 10
)

var termOrigin = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// keyRecovered holds the Config.Recovered for which the replica has skipped terms, in Unix nanoseconds.
const keyRecovered = "Recovered"

// termClock returns the value of the term clock at a time, or 0 if the time cannot be right.
func termClock(t time.Time) uint64 {
	ticks := t.Sub(termOrigin) / termTick
	if ticks < 0 || ticks > maxClockTerm {
		return 0
	}
	return uint64(ticks)
}

// termAfterRecovery returns the current term with which a replica continues after a recovery.
func termAfterRecovery(term uint64, recovered, now time.Time) uint64 {
	clockIsWrong := termClock(recovered) == 0 || term > termClock(now)+maxTermLead
	if clockIsWrong {
		return term + termGap
	}
	return max(term, termClock(recovered))
}

// skipTerms raises the stored term once for each Config.Recovered. The library must not be running.
func (g *Group) skipTerms(newest checkpoint.Meta) error {
	log, recovered := g.cfg.Group, g.cfg.Recovered
	if recovered.IsZero() {
		return nil
	}

	_, _, term, err := End(log, newest)
	if err != nil {
		return err
	}

	stamp := uint64(recovered.UnixNano())
	if done, _ := log.GetUint64([]byte(keyRecovered)); done != stamp { // 0 if absent
		term = termAfterRecovery(term, recovered, time.Now())
		if err := Begin(log, term); err != nil {
			return err
		}
		if err := log.SetUint64([]byte(keyRecovered), stamp); err != nil {
			return err
		}
	}

	// A sole voter elects itself at once, so restarts just after a recovery could outrun the clock. Each restart needs
	// two ticks, because Kafka's leader epoch counts both the new term and the process that has ended.
	restarts := term - min(term, termClock(recovered))
	usedTicks := term + restarts
	if now := termClock(time.Now()); now != 0 && now <= usedTicks && usedTicks <= now+maxTermLead {
		time.Sleep(time.Until(termOrigin.Add(time.Duration(usedTicks+1) * termTick)))
	}
	return nil
}
