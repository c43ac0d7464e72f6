package placement

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// A leader decides trims from its shard's state. An in-flight change can invalidate that
// decision: a new, rewound or newly owning group needs old records, and so does a longer
// retention. The proposer therefore tracks such changes until the shard has seen them or
// they fail, and proposes no trim of that topic meanwhile. One proposer orders all trims
// and changes of a term, so replicas need no check.

// changes counts the in-flight changes per topic. The proposer owns it.
type changes map[kernel.TopicID]int

func (c changes) begin(topics ...kernel.TopicID) {
	for _, id := range topics {
		c[id]++
	}
}

func (c changes) end(id kernel.TopicID) {
	if c[id]--; c[id] <= 0 {
		delete(c, id)
	}
}

// changed is called by a topic's shard when a change has been applied or has failed.
func (p *proposer) changed(id kernel.TopicID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changes.end(id)
}

// changed ends the changes of resolved proposals in their shards, which have already
// received the events.
func (g *Group) changed(flights []*proposal) {
	for _, f := range flights {
		for _, id := range f.changes {
			t := g.fsm.topic(id)
			if t == nil || !t.shard.ask(func() { t.shard.changed(id) }) {
				g.prop.changed(id)
			}
		}
	}
}

// changed ends a change. Trims of this step may have been decided before it came.
func (s *shard) changed(id kernel.TopicID) {
	s.commitTrims()
	s.prop.changed(id)
}

// move proposes window seeks made in term and returns the result channel.
func (p *proposer) move(term uint64, section []byte, topic kernel.TopicID) (<-chan commandResult, error) {
	p.mu.Lock()
	if p.stopped || p.term == 0 || p.term != term {
		p.mu.Unlock()
		return nil, errNotLeading
	}
	barrier := barrierCommand()
	d := p.entryFor(len(section) + len(barrier))
	d.settles = append(d.settles, section...)
	d.size += len(section)
	ch := p.request(d, barrier, topic)
	due := p.due()
	p.mu.Unlock()
	if due {
		p.sendDue()
	}
	return ch, nil
}

// unlessChanging proposes a shard's command, or returns errChanging while changes of the
// topic are in flight.
func (p *proposer) unlessChanging(body []byte, topic kernel.TopicID) (<-chan commandResult, error) {
	p.mu.Lock()
	changing := p.changes[topic] > 0
	p.mu.Unlock()
	if changing { // otherwise the shard has seen all seeks, since only it makes them
		return nil, errChanging
	}
	return p.command(body)
}

// trimRequest is a trim to be logged.
type trimRequest struct {
	part  *partition
	start int64
}

// trim proposes trims decided in term. It returns those whose topics are changing, which
// must be decided again. It does not modify its argument.
func (p *proposer) trim(term uint64, cuts []trimRequest) (left []trimRequest) {
	p.mu.Lock()
	if p.stopped || p.term == 0 || p.term != term {
		p.mu.Unlock() // its leadership is over
		return nil
	}
	d := p.entryFor(len(cuts) * entry.TrimSectionSize)
	before := len(d.trims)
	for _, c := range cuts {
		if p.changes[c.part.topic.id] > 0 && !staleTrims {
			left = append(left, c)
			continue
		}
		d.trims = entry.AppendTrimSection(d.trims, c.part.id, c.start)
	}
	d.size += len(d.trims) - before
	p.leave(d)
	return left
}

// retry adds a rejected proposal's settlements to the open entry. Trims are dropped,
// because changes may have overtaken them.
func (p *proposer) retry(f *proposal) {
	d := p.entryFor(len(f.settles))
	d.settles = append(d.settles, f.settles...)
	d.size += len(f.settles)
	d.proposal.changes = append(d.proposal.changes, f.changes...) // seeks are settlements
	f.changes = f.changes[:0]
}

// belowEnd reports whether the group may start before the log end.
func (s *GroupSpec) belowEnd() bool {
	return s.FromStart && s.Start.Kind == 0 || s.Start.Kind != 0 && s.Start.Kind != kernel.AtEnd
}

// changing lists the topics that a new group changes.
func (s *GroupSpec) changing() []kernel.TopicID {
	if !s.belowEnd() {
		return nil // any trim is below its start
	}
	return []kernel.TopicID{s.Topic}
}

// commitTrims proposes the trims of this step.
func (s *shard) commitTrims() {
	if len(s.cuts) == 0 {
		return
	}
	for _, c := range s.prop.trim(s.term, s.cuts) {
		c.part.trim.asked = 0
		s.queueTrim(c.part)
	}
	clear(s.cuts)
	s.cuts = s.cuts[:0]
}
