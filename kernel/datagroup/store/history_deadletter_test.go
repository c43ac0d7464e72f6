package store

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

// simLimited is the index in simTopics of the topic whose group has limits. Its dead
// letters go to a separate partition, history.deadLetterPart.
const simLimited = 3

func simLimits() *kernel.Limits {
	l := kernel.NoLimits()
	l.MessageTTL = time.Second
	l.MaxLength = 6
	l.DeliveryLimit = 2
	l.DeadLetter = true
	l.MaxPriority = 2
	return &l
}

// digTomb creates the dead-letter partition.
func (h *history) digTomb() bool {
	res, ok := h.do(fsm.CreatePartitionsCommand(topicN(90), []PartitionSpec{{Retention: kernel.RetainDay}}, 1))
	if ok {
		h.deadLetterPart = PartitionID(res.IDs[0])
	}
	return ok
}

// deadLetterPublish is the completion of a dead-letter publish in a history.
type deadLetterPublish struct {
	h *history
	b *DeadLetterBatch
	i int
}

// onDeadLetters implements Config.OnDeadLetters. A record may be archived only after its dead
// letter is stored.
func (h *history) onDeadLetters(b *DeadLetterBatch) {
	for i := range b.Letters {
		if !h.last && h.rng.Intn(10) == 0 { // force a retry
			b.Done(i, true)
			continue
		}
		r := b.Letters[i].Record.Record()
		if err := h.g.Append(h.g.Targets(h.deadLetterPart), &r, &deadLetterPublish{h, b, i}, 0); err != nil {
			b.Done(i, true)
		}
	}
}

func (d *deadLetterPublish) Completed(_ uint64, res kernel.Result) {
	h, v := d.h, d.b.Letters[d.i].Record
	if res.Err == nil {
		h.seen.deadLettered++
		h.deadLettered[numberOf(v)] = true
		for _, g := range h.model.groupList {
			if g.dying { // only now may the record be settled
				g.acked[place{h.limited, v.Offset}] = true
			}
		}
	}
	d.b.Done(d.i, res.Err != nil)
}

func (d *deadLetterPublish) Flush() {}

// checkTomb checks that every confirmed dead letter is stored. checkWindow detects
// records archived without one, so together they show that no record is lost.
func (h *history) checkTomb() {
	p := h.g.partition(h.deadLetterPart)
	if p == nil {
		return
	}
	there := make(map[uint64]bool)
	c := p.Log.Cursor()
	for {
		v, err := c.Next()
		if h.left != nil {
			return
		}
		if err != nil {
			h.failf("read dead-letter partition: %v", err)
			return
		}

		if v == nil {
			break
		}
		there[numberOf(v)] = true
	}

	for n := range h.deadLettered {
		if !there[n] {
			h.failf("confirmed dead letter of record %d is missing", n)
		}
	}
}
