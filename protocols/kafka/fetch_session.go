package kafka

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// A fetch session (KIP-227) remembers a client's partitions. Its requests then list only the partitions whose position
// has changed, and its responses only the partitions with records, an error or new offsets. Permissions and leader
// epochs are still checked for every partition on every request. A client that gets no session, or loses it, sends full
// requests.

// Limits of the fetch sessions of a node.
const (
	maxFetchSessions     = 1000    // Kafka's max.incremental.fetch.session.cache.slots
	maxSessionPartitions = 200_000 // in all sessions
	// sessionIdleTime is how long a session must be unused before a new one may evict it.
	sessionIdleTime = 2 * time.Minute
)

// fetchSessions is the cache of a node's sessions. The zero value is ready, and it is safe for
// concurrent use.
type fetchSessions struct {
	mu         sync.Mutex
	byID       map[int32]*fetchSession
	partitions int       // in all sessions
	swept      time.Time // last search for idle sessions
}

// fetchSession is one session.
type fetchSession struct {
	id       int32
	owner    kernel.Identity
	topicIDs bool // its requests identify topics by ID

	counted int       // its share of fetchSessions.partitions; guarded by fetchSessions.mu
	used    time.Time // guarded by fetchSessions.mu

	mu    sync.Mutex
	epoch int32 // of the next request
	order []*sessionPartition
	byKey map[sessionKey]*sessionPartition
}

// sessionKey identifies a partition by topic name or by topic ID.
type sessionKey struct {
	name  string
	id    kernel.TopicID
	index int32
}

// sessionPartition is what the client last asked of a partition, and what it was last told.
type sessionPartition struct {
	sessionKey
	offset                int64
	leaderEpoch, maxBytes int32
	told                  bool
	bounds                fetchBounds
	served                bool // the response being built has records of this partition
}

// fetchBounds are the offsets that a response reports for a partition.
type fetchBounds struct{ start, stable, end int64 }

// open returns the session of a request, which is nil if it has none, or an error code. It adds the
// partitions that an incremental request omits to req.Topics.
func (fs *fetchSessions) open(owner kernel.Identity, req *kmsg.FetchRequest, now time.Time) (*fetchSession, int16) {
	owner.Grant = nil // Grant differs between connections and after a renewal
	if req.Version < 7 || (req.SessionID == 0 && req.SessionEpoch == -1) {
		return nil, 0
	}

	s := fs.find(owner, req.SessionID)
	if req.SessionEpoch == 0 || req.SessionEpoch == -1 { // a full request, which closes its session
		if s != nil {
			fs.close(s)
		}
		if req.SessionEpoch == -1 {
			return nil, 0
		}
		return fs.create(owner, req, now), 0
	}

	if s == nil {
		return nil, kerr.FetchSessionIDNotFound.Code
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.topicIDs != (req.Version >= 13):
		return nil, kerr.FetchSessionTopicIDError.Code
	case req.SessionEpoch != s.epoch:
		return nil, kerr.InvalidFetchSessionEpoch.Code
	}

	if !s.update(req) || !fs.resize(s, len(s.order), now) {
		fs.close(s)
		return nil, kerr.FetchSessionIDNotFound.Code
	}

	req.Topics = s.topics()
	if len(s.order) == 0 { // as in Kafka, a session ends with its last partition
		fs.close(s)
		return nil, 0
	}
	return s, 0
}

// size returns the number of partitions in a session, or 0 if there is no such session.
func (fs *fetchSessions) size(id int32) int {
	if id == 0 {
		return 0
	}

	fs.mu.Lock()
	defer fs.mu.Unlock()
	if s := fs.byID[id]; s != nil {
		return s.counted
	}
	return 0
}

// find returns a session if it belongs to owner, and nil otherwise.
func (fs *fetchSessions) find(owner kernel.Identity, id int32) *fetchSession {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if s := fs.byID[id]; s != nil && s.owner == owner {
		return s
	}
	return nil
}

// create returns a new session with the partitions of a full request, or nil if there is no room.
func (fs *fetchSessions) create(owner kernel.Identity, req *kmsg.FetchRequest, now time.Time) *fetchSession {
	size := 0
	for i := range req.Topics {
		size += len(req.Topics[i].Partitions)
	}

	s := &fetchSession{owner: owner, topicIDs: req.Version >= 13, byKey: map[sessionKey]*sessionPartition{}}
	s.mu.Lock()
	defer s.mu.Unlock()

	if size == 0 || !fs.add(s, size, now) {
		return nil
	}
	if !s.update(req) {
		fs.close(s)
		return nil
	}
	return s
}

// add gives a session of size partitions an ID, and reports whether there is room for it.
func (fs *fetchSessions) add(s *fetchSession, size int, now time.Time) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	if !fs.makeRoom(1, size, now) {
		return false
	}

	for s.id == 0 || fs.byID[s.id] != nil {
		s.id = rand.Int32()
	}
	if fs.byID == nil {
		fs.byID = map[int32]*fetchSession{}
	}

	fs.byID[s.id] = s
	fs.partitions += size
	s.counted = size
	s.used = now
	return true
}

// resize records the use of a session and its new size. It reports whether the session is open and
// has room.
func (fs *fetchSessions) resize(s *fetchSession, size int, now time.Time) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	s.used = now
	if fs.byID[s.id] != s || !fs.makeRoom(0, size-s.counted, now) {
		return false
	}
	fs.partitions += size - s.counted
	s.counted = size
	return true
}

// makeRoom reports whether more sessions and partitions fit. If they do not, it evicts the idle
// sessions, at most once per second. The caller holds mu.
func (fs *fetchSessions) makeRoom(sessions, partitions int, now time.Time) bool {
	fits := func() bool {
		return len(fs.byID)+sessions <= maxFetchSessions && fs.partitions+partitions <= maxSessionPartitions
	}
	if fits() || now.Sub(fs.swept) < time.Second {
		return fits()
	}

	fs.swept = now
	for id, s := range fs.byID {
		if now.Sub(s.used) >= sessionIdleTime {
			fs.partitions -= s.counted
			delete(fs.byID, id)
		}
	}
	return fits()
}

// close removes a session unless it is gone already.
func (fs *fetchSessions) close(s *fetchSession) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.byID[s.id] == s {
		fs.partitions -= s.counted
		delete(fs.byID, s.id)
	}
}

// update applies a request and advances the epoch. It returns false for a topic name that is too long
// to keep. The caller holds s.mu.
func (s *fetchSession) update(req *kmsg.FetchRequest) bool {
	s.epoch = s.epoch%math.MaxInt32 + 1
	for _, t := range req.Topics {
		if len(t.Topic) > kafkaname.MaxLength {
			return false
		}
		for i := range t.Partitions {
			q := &t.Partitions[i]
			key := sessionKey{t.Topic, t.TopicID, q.Partition}
			p := s.byKey[key]
			if p == nil {
				p = &sessionPartition{sessionKey: key}
				s.byKey[key] = p
				s.order = append(s.order, p)
			}
			p.offset = q.FetchOffset
			p.leaderEpoch = q.CurrentLeaderEpoch
			p.maxBytes = q.PartitionMaxBytes
		}
	}

	for _, t := range req.ForgottenTopics {
		for _, index := range t.Partitions {
			delete(s.byKey, sessionKey{t.Topic, t.TopicID, index})
		}
	}

	if len(s.byKey) < len(s.order) {
		s.order = slices.DeleteFunc(s.order, func(p *sessionPartition) bool { return s.byKey[p.sessionKey] == nil })
	}
	return true
}

// topics returns the session's partitions as those of a full request. The caller holds s.mu.
func (s *fetchSession) topics() (topics []kmsg.FetchRequestTopic) {
	all := make([]kmsg.FetchRequestTopicPartition, len(s.order))
	from := 0
	for i, p := range s.order {
		all[i] = kmsg.FetchRequestTopicPartition{
			Partition:          p.index,
			FetchOffset:        p.offset,
			CurrentLeaderEpoch: p.leaderEpoch,
			PartitionMaxBytes:  p.maxBytes,
		}
		if i+1 == len(s.order) || s.order[i+1].name != p.name || s.order[i+1].id != p.id {
			topics = append(topics, kmsg.FetchRequestTopic{Topic: p.name, TopicID: p.id, Partitions: all[from : i+1]})
			from = i + 1
		}
	}
	return topics
}

// trim removes from a completed fetch the partitions that have no records, no error and no new offsets. Partitions with
// records move to the end of the session's order, so that the same partitions cannot use up the size limit of every
// response.
func (s *fetchSession) trim(f *fetch) {
	s.mu.Lock()
	defer s.mu.Unlock()

	rest, topics, parts := f.parts, f.topics[:0], f.parts[:0]
	for _, t := range f.topics {
		before := len(parts)
		for _, part := range rest[:t.parts] {
			p := s.byKey[sessionKey{t.name, t.id, part.index}]
			if p == nil || p.report(&part) { // a later request may have removed it
				parts = append(parts, part)
			}
		}

		rest = rest[t.parts:]
		t.parts = len(parts) - before
		if t.parts > 0 {
			topics = append(topics, t)
		}
	}

	f.topics, f.parts = topics, parts
	var served []*sessionPartition
	s.order = slices.DeleteFunc(s.order, func(p *sessionPartition) bool {
		if p.served {
			served = append(served, p)
		}
		return p.served
	})

	for _, p := range served {
		p.served = false
	}
	s.order = append(s.order, served...)
}

// report records the result for a partition, and reports whether the response must have it.
func (p *sessionPartition) report(part *fetchPart) bool {
	bounds := fetchBounds{part.start, part.stable, part.end}
	p.served = len(part.chunks) > 0
	unread := part.code != 0 || part.preferred != noReplica
	news := p.served || unread || !p.told || bounds != p.bounds
	p.told = !unread // so that the first response after an error includes the partition
	p.bounds = bounds
	return news
}

// sessionID returns the ID of a session that may be nil.
func sessionID(s *fetchSession) int32 {
	if s == nil {
		return 0
	}
	return s.id
}
