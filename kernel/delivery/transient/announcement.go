package transient

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// A node that does not answer a Sync may still have a lease. The subscribers' node therefore
// announces the version of its filters in the catalog. Once that change is complete, every node with
// a lease has seen it, and does not publish until it has that version.

// announcementPrefix and a Raft ID form the catalog key of an announcement. The value is the
// process ID in 4 bytes and the version in 8, both big-endian.
const announcementPrefix = "filters/"

// announcer holds this node's latest announcement, which concurrent calls of Sync share.
type announcer struct {
	turn     chan struct{} // a lock that a context can interrupt; capacity 1
	version  uint64
	revision uint64
}

// announceVersion returns the catalog revision of an announcement of version or a later one.
func (s *Service) announceVersion(ctx context.Context, version uint64) (revision uint64, err error) {
	a := &s.announcer
	select {
	case a.turn <- struct{}{}:
	case <-ctx.Done():
		return 0, ctx.Err()
	}

	defer func() { <-a.turn }()
	if a.version >= version {
		return a.revision, nil
	}

	s.mu.Lock()
	version = s.version
	s.mu.Unlock()

	id := s.cfg.Controller.Process()
	node, _ := s.cfg.Controller.State().Process(id)
	value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, uint32(id)), version)

	// The command does not end with ctx, because an abandoned command could overwrite a later announcement.
	res, err := s.cfg.Controller.Submit(s.ctx, catalog.PutValue{Key: announcementPrefix + node, Value: value})
	if err != nil {
		return 0, err
	}
	a.version, a.revision = version, res.Revision
	return a.revision, nil
}

// announcedVersion returns the latest version that a process has announced, or 0.
func announcedVersion(state *catalog.State, id kernel.ProcessID, node string) uint64 {
	value, _ := state.Value(announcementPrefix + node)
	if len(value) != 12 || binary.BigEndian.Uint32(value) != uint32(id) {
		return 0
	}
	return binary.BigEndian.Uint64(value[4:])
}

// AwaitFilters returns once this node knows the filters of the others, or when stop is closed. A
// publisher must call it after it has checked the lease. It waits only after the start of the process
// or an announcement, for at most 10 seconds, and otherwise costs two atomic loads.
func (s *Service) AwaitFilters(stop <-chan struct{}) {
	for wanted := s.wanted.Load(); s.ready.Load() < wanted; {
		changed := s.changed.Wait()
		if s.ready.Load() >= wanted {
			return
		}
		select {
		case <-changed:
		case <-stop:
			return
		case <-s.ctx.Done():
			return
		}
	}
}

// HasFilters reports whether AwaitFilters would return at once.
func (s *Service) HasFilters() bool {
	wanted := s.wanted.Load()
	return s.ready.Load() >= wanted
}

// fetchFilters waits, for at most syncTimeout, until the links have received the filters of the other nodes. It then
// raises s.ready to wanted, which ends the waits in AwaitFilters.
func (s *Service) fetchFilters(wanted uint64) {
	if s.cfg.Controller.AwaitRevision(s.ctx, s.announcedAt.Load()) != nil {
		return
	}

	timeout := time.NewTimer(syncTimeout)
	defer timeout.Stop()

	for giveUp := false; ; {
		linkChanged, catalogChanged := s.changed.Wait(), s.cfg.Controller.Changed()
		if !s.lacksFilters(giveUp) {
			break
		}
		if giveUp {
			s.cfg.Logger.Warn().Msg(
				"failed to fetch the non-durable subscriptions of another node; they miss this node's messages until it is reachable")
			break
		}

		select {
		case <-linkChanged:
		case <-catalogChanged:
		case <-timeout.C:
			giveUp = true
		case <-s.ctx.Done():
			return
		}
	}

	for old := s.ready.Load(); old < wanted && !s.ready.CompareAndSwap(old, wanted); {
		old = s.ready.Load()
	}
	s.changed.Broadcast()
}

// lacksFilters reports whether this process may have missed subscriptions of another process that is not fenced. That
// is possible if the other process has announced its filters, or was registered first. See link.lacks for giveUp.
func (s *Service) lacksFilters(giveUp bool) (lacks bool) {
	self, state := s.cfg.Controller.Process(), s.cfg.Controller.State()
	if _, registered := state.Process(self); !registered {
		return false // there is no lease, and the next process fetches them
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	state.Processes(func(id kernel.ProcessID, node string) {
		version := announcedVersion(state, id, node)
		if id == self || (id > self && version == 0) || state.ProcessFenced(id) {
			return
		}
		l := s.links[id]
		lacks = l == nil || l.owner != self || l.lacks(version, giveUp) || lacks
	})
	return lacks
}
