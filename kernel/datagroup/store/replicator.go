package store

import "github.com/trivium-mq/trivium/storage/raftgroup"

// replicator is the log under a group: a raftgroup.Group for durable data, or a memLog
// for non-durable data.
type replicator interface {
	// Propose hands over an entry without waiting. On success the state machine applies the entry. Otherwise failed is
	// called at most once, by Propose itself or later, with an error matching raftgroup.ErrNotApplied or ErrUnknown.
	Propose(data []byte, failed func(error))
	// Candidacy returns the last term in which this node may have appended proposals.
	Candidacy() uint64
}

// memLog is the log of an in-memory group: it commits immediately and stores nothing.
// One goroutine applies entries, so they batch up under load.
type memLog struct {
	fsm     raftgroup.Machine
	box     mailbox[[]byte]
	index   uint64
	entries []raftgroup.Entry
	ended   chan struct{}
}

func newMemLog(m raftgroup.Machine) *memLog {
	return &memLog{fsm: m, box: newMailbox[[]byte](), ended: make(chan struct{})}
}

// run steps the log until it is closed.
func (l *memLog) run() {
	defer close(l.ended)
	for range l.box.wake {
		for l.step() {
		}
		if l.box.isClosed() {
			for l.step() {
			}
			return
		}
	}
}

// Close ends run, after everything proposed has been applied.
func (l *memLog) Close() error {
	l.box.close()
	<-l.ended
	return nil
}

// VolatileTerm is the only term of a memLog.
const VolatileTerm = 1

// Propose implements replicator.
func (l *memLog) Propose(data []byte, failed func(error)) {
	if !l.box.post(data) {
		failed(raftgroup.ErrNotApplied)
	}
}

// step applies the proposed entries and reports whether there were any.
func (l *memLog) step() bool {
	proposed := l.box.take()
	for _, data := range proposed {
		l.index++
		l.entries = append(l.entries, raftgroup.Entry{Index: l.index, Term: VolatileTerm, Data: data})
	}
	l.box.recycle(proposed)
	if len(l.entries) == 0 {
		return false
	}
	l.fsm.Apply(l.entries)
	clear(l.entries)
	l.entries = l.entries[:0]
	return true
}

// Candidacy implements replicator.
func (l *memLog) Candidacy() uint64 { return VolatileTerm }
