package store

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
)

const simSender = 9

// worldSender numbers its appends. After an error or a disconnect it asks the leader which were applied,
// and sends the others again. Each data group has one.
type worldSender struct {
	worldConn
	order  *int // the connection of all attempts, which keep their order
	sender *Sender
	recall <-chan fsm.CommandResult // of the barrier of Sender.Recall
	queue  []*worldAppend           // not confirmed; the first len(tries) have the numbers from base on
	tries  []*attempt
	base   uint64
	splits int // of its data group that it knows
}

// worldAppend is a message for those of its partitions that one data group has.
type worldAppend struct {
	s      *worldMessage
	parts  []PartitionID
	stored bool
}

func (p *worldSender) leave() {
	if p.sender != nil {
		p.sender.Close()
	}
	p.life, p.sender, p.recall = nil, nil, nil
}

func (p *worldSender) act() {
	if p.life != nil && (p.life.gone || !p.life.serves()) {
		p.leave()
	}
	if !p.connect() || !p.resume() {
		return
	}
	for len(p.tries) > 0 && p.queue[0].stored {
		p.queue, p.tries = p.queue[1:], p.tries[1:]
		p.base++
	}

	p.sender.Forget(p.base)
	for n := p.w.rng.Intn(4); n > 0 && !p.w.faultless && len(p.queue) < 12; n-- {
		if parts := p.life.view.among(p.w.truth.someParts()); len(parts) > 0 {
			s := p.w.truth.newSent(parts...)
			s.numbered = true
			p.queue = append(p.queue, &worldAppend{s: s, parts: parts})
		}
	}

	for sender, g := p.sender, p.life.g; p.sender == sender && len(p.tries) < len(p.queue); {
		a, number := p.queue[len(p.tries)], p.base+uint64(len(p.tries))
		p.tries = append(p.tries, p.w.truth.try(a.s, a.parts, p.life, p.order, func(res kernel.Result) {
			a.stored = res.Err == nil
		}))
		if err := g.Append(g.Targets(a.parts...), numbered(a.s.token), sender, number); err != nil {
			p.leave()
		}
	}
}

// resume opens a Sender, and resolves the appends in doubt as Sender.Recall does, but without blocking.
func (p *worldSender) resume() bool {
	g, first := p.life.g, p.base+uint64(len(p.tries))
	if p.sender == nil {
		done := &worldSenderOutcomes{p: p}
		p.sender = NewSender(g, g.prop.term, simSender, first, done)
		done.sender = p.sender
		var err error
		if p.recall, err = g.prop.commandIn(g.prop.term, fsm.BarrierCommand()); err != nil {
			p.leave()
			return false
		}
	}

	if p.recall == nil {
		return true
	}
	select {
	case res := <-p.recall:
		if res.Err != nil {
			p.leave()
			return false
		}
	default:
		return false
	}

	applied := g.fsm.SenderOutcomes(simSender, p.base, first)
	for i, a := range p.tries {
		switch {
		case i >= len(applied):
			a.refused = true
		case !a.answered:
			a.Completed(0, applied[i])
		}
	}

	p.queue = slices.DeleteFunc(p.queue, func(a *worldAppend) bool { return a.stored })
	p.recall, p.tries, p.base = nil, nil, first
	for ; p.splits < p.life.view.splits; p.splits++ {
		p.divide(p.data.splits[p.splits].to)
	}
	return true
}

// divide passes the queued appends for the partitions that have left to a sender of the new group.
// None is in doubt.
func (p *worldSender) divide(to *worldDataGroup) {
	next := &worldSender{worldConn: worldConn{w: p.w, data: to}, order: p.order, base: 1}
	p.w.clients = append(p.w.clients, next)
	leaving := to.owned[to.id]
	p.queue = slices.DeleteFunc(p.queue, func(a *worldAppend) bool {
		if parts := leaving.among(a.parts); len(parts) > 0 {
			p.w.seen.divided++
			next.queue = append(next.queue, &worldAppend{s: a.s, parts: parts})
		}
		a.parts = slices.DeleteFunc(slices.Clone(a.parts), leaving.has)
		return len(a.parts) == 0
	})
}

func (p *worldSender) done() bool {
	p.act()
	return len(p.queue) == 0
}

// worldSenderOutcomes receives the outcomes of one Sender. Those of an earlier one are lost.
type worldSenderOutcomes struct {
	p      *worldSender
	sender *Sender
}

func (o *worldSenderOutcomes) Completed(number uint64, res kernel.Result) {
	switch p := o.p; {
	case p.sender != o.sender:
	case res.Err != nil:
		p.leave()
	default:
		p.tries[number-p.base].Completed(0, res)
	}
}

func (*worldSenderOutcomes) Flush() {}

// continues reports whether an entry has an effect, given its sender section.
func (d *worldDataGroup) continues(r *entry.Reader, term uint64) bool {
	var a entry.Appends
	entry.NewDecoder(r.Body).Appends(&a)
	if r.Term != term || a.First != d.lastNumber+1 && (a.First <= d.lastNumber || a.Floor < a.First) {
		return false
	}
	d.lastNumber = a.Last
	return true
}
