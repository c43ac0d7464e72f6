package sharegroup

import (
	"encoding/binary"
	"iter"
	"slices"
)

// A dead record normally is in-flight state: its dead letter is stored within milliseconds, and after a failover the
// record is available again. If the dead letter has to wait, the caller logs the death. The record then stays dead under
// later leaders, whatever the policy is by then, until it is settled or the group is moved by a seek.

// Death is the replicated state of a dead record.
type Death struct {
	Offset int64
	Reason Reason
	// AtLeastOnce is only stored here. It tells the caller that the dead letter must wait until a target takes it.
	AtLeastOnce bool
}

// atLeastOnceBit marks Death.AtLeastOnce in the byte of the reason.
const atLeastOnceBit = 0x80

// LogDeath adds a record that TakeDead has listed to the pending settlement. It ignores a record that is no longer dead.
// The settlement then has a format that needs cluster version 2.
func (w *Window) LogDeath(d Death) {
	if f := w.inFlight; f != nil && w.isSettling(d.Offset) {
		f.pending.Deaths = append(f.pending.Deaths, d)
		w.markDirty()
	}
}

// Deaths yields the unsettled records whose deaths are logged, in offset order. A new leader neither delivers them nor
// lists them in TakeDead. The caller must call Archive for each, once its dead letter is stored.
func (w *Window) Deaths() iter.Seq[Death] {
	return func(yield func(Death) bool) {
		for offset, code := range w.deaths.all() {
			if !yield(deathOf(offset, code)) {
				return
			}
		}
	}
}

// HasDeaths reports whether Deaths yields anything. It also works on followers.
func (w *Window) HasDeaths() bool { return w.deaths.len > 0 }

// applyDeaths adds the deaths of a settlement to the replicated state. Of two for one record, the higher code wins, so
// that their order does not matter.
func (w *Window) applyDeaths(list []Death) {
	for _, d := range list {
		if old, _ := w.deaths.get(d.Offset); d.code() > old && !w.Settled(d.Offset) {
			w.deaths.set(d.Offset, d.code())
		}
		if w.inFlight == nil {
			continue
		}

		w.inFlight.unblock(d.Offset, d.Offset)
		if w.freesKey(d.Offset) {
			w.inFlight.releaseKeys(d.Offset, d.Offset)
		}
	}
}

// freesKey reports whether a record holds back no later one with its key, because its death is logged and no leader will
// deliver it. The exception is Death.AtLeastOnce, under which the next record follows only the stored dead letter. An expired
// record frees its key even then, or the later ones would expire too.
func (w *Window) freesKey(offset int64) bool {
	code, isDead := w.deaths.get(offset)
	d := deathOf(offset, code)
	return isDead && (d.Reason == Expired || !d.AtLeastOnce)
}

// resumeDeaths keeps a new leader from delivering the records that are logged as dead; see evict_from.go for the sets.
func (w *Window) resumeDeaths() {
	for offset := range w.deaths.all() {
		w.inFlight.closing.add(offset, offset)
		w.inFlight.dying.add(offset, offset)
	}
}

func (d Death) code() byte {
	if d.AtLeastOnce {
		return byte(d.Reason) | atLeastOnceBit
	}
	return byte(d.Reason)
}

func deathOf(offset int64, code byte) Death {
	return Death{Offset: offset, Reason: Reason(code &^ atLeastOnceBit), AtLeastOnce: code&atLeastOnceBit != 0}
}

// normalizeDeaths sorts by offset and keeps the highest code of each.
func normalizeDeaths(list []Death) []Death {
	slices.SortFunc(list, func(a, b Death) int {
		if a.Offset != b.Offset {
			return compare(a.Offset, b.Offset)
		}
		return int(b.code()) - int(a.code())
	})
	return slices.CompactFunc(list, func(a, b Death) bool { return a.Offset == b.Offset })
}

// appendDeaths encodes deaths in offset order, each relative to the one before.
func appendDeaths(dst []byte, list []Death) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	var base int64
	for _, d := range list {
		dst = append(binary.AppendUvarint(dst, uint64(d.Offset-base)), d.code())
		base = d.Offset + 1
	}
	return dst
}

// deaths appends the output of appendDeaths to dst.
func (r *reader) deaths(dst []Death) []Death {
	var base int64
	for n := r.length(); n > 0 && r.err == nil; n-- {
		d := deathOf(r.offset(base), r.byte())
		if d.Reason < Rejected || d.Reason > Abandoned {
			r.fail("reason of death %d", d.Reason)
		}
		dst = append(dst, d)
		base = d.Offset + 1
	}
	return dst
}
