package kafka

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
)

// A share session (KIP-932) belongs to one connection and has one kernel consumer per topic and data group. Ending the
// session or the connection releases the records that those consumers hold. Only the connection's writer goroutine uses
// sessions, so their requests run in order.
//
// The partitions that another node leads get NOT_LEADER_OR_FOLLOWER.

// Special values of ShareSessionEpoch.
const (
	openSessionEpoch  = 0
	closeSessionEpoch = -1
)

// Limits of share sessions.
const (
	maxShareSessions   = 16     // per connection
	maxSharePartitions = 10_000 // per session and per request
)

type shareSessionKey struct{ group, member string }

type shareSession struct {
	conn *conn
	shareSessionKey
	tag    string // names the consumers in listings
	epoch  int32  // expected in the next request
	topics []*shareTopic
	turn   int // index of the topic that is served first

	// These are looked up again for each request.
	config    groupConfig
	configErr error
}

// shareTopic holds a share session's partitions of one topic in one data group.
type shareTopic struct {
	id         kernel.TopicID
	location   kernel.Location   // zero while the topic is unknown
	partitions []int32           // to fetch from, ascending
	consumer   *consume.Consumer // nil until it has joined, and after an error
	count      int32             // number of partitions that the topic is known to have
	epoch      int32             // leader epoch in which the consumer joined
}

// shareError is an error code with its message.
type shareError struct {
	code int16
	text *string
}

func newShareError(code *kerr.Error, format string, args ...any) shareError {
	return shareError{code.Code, optional(fmt.Sprintf(format, args...))}
}

// sharePartitionError maps a kernel error to the codes that share consumers expect for a
// partition.
func sharePartitionError(err error) shareError {
	if err == nil {
		return shareError{}
	}
	e := shareError{topicCode(err), message(err)}
	switch kernel.CodeOf(err) {
	case kernel.CodeUnknown: // leadership was lost during the commit
		e.code = kerr.NotLeaderForPartition.Code
	case kernel.CodeLimit: // disk space
		e.code = kerr.KafkaStorageError.Code
	}
	return e
}

// shareSession opens, continues or prepares to close the session of a request.
func (c *conn) shareSession(group, member *string, epoch int32, clientID string) (*shareSession, shareError) {
	if group == nil || kernel.CheckName(topology.KindGroup, *group) != nil ||
		member == nil || *member == "" || len(*member) > maxShareMemberID {
		return nil, newShareError(kerr.InvalidRequest, "the group ID or member ID is invalid")
	}
	if err := c.client.access.AllowOperation(kernel.OpRead, topology.KindGroup, *group); kernel.UnavailableOrUnknown(err) {
		return nil, newShareError(kerr.ShareSessionNotFound, "%v", err) // the client opens another session
	} else if err != nil {
		return nil, newShareError(kerr.GroupAuthorizationFailed, "access to group '%s' refused", *group)
	}

	key := shareSessionKey{*group, *member}
	s := c.shareSessions[key]
	switch {
	case epoch == openSessionEpoch:
		if s != nil {
			s.close()
		}
		if len(c.shareSessions) >= maxShareSessions {
			return nil, newShareError(kerr.ShareSessionLimitReached, "too many share sessions on the connection (limit %d)",
				maxShareSessions)
		}
		if c.shareSessions == nil {
			c.shareSessions = map[shareSessionKey]*shareSession{}
		}
		s = &shareSession{
			conn:            c,
			shareSessionKey: key,
			tag:             strings.TrimPrefix(clientID[:min(len(clientID), kernel.MaxName)]+"-"+key.member, "-"),
		}
		c.shareSessions[key] = s
	case s == nil:
		return nil, newShareError(kerr.ShareSessionNotFound, "the connection has no share session for this member")
	case epoch != closeSessionEpoch && epoch != s.epoch:
		return nil, newShareError(kerr.InvalidShareSessionEpoch, "got share session epoch %d, want %d", epoch, s.epoch)
	}

	s.epoch = s.epoch%math.MaxInt32 + 1
	s.refresh()
	return s, shareError{}
}

// refresh looks up the group's config, drops the consumers of earlier leader terms, and follows the
// partitions that have moved.
func (s *shareSession) refresh() {
	s.config, s.configErr = s.conn.client.configs.GroupConfig(s.group)
	for _, t := range s.topics {
		if t.consumer == nil {
			continue
		}
		if node, term := s.conn.srv.cfg.Leader(t.consumer.Location().Group); node != s.conn.srv.cfg.Node ||
			int32(term) != t.epoch {
			t.leave()
		}
	}

	// Move each partition to the entry for its current data group. The entries that add appends need no such pass.
	for _, t := range s.topics {
		topic, ok := s.conn.client.topics.TopicByID(t.id)
		if !ok {
			continue
		}
		t.partitions = slices.DeleteFunc(t.partitions, func(partition int32) bool {
			loc := topic.LocationOf(partition)
			if loc != t.location {
				s.add(t.id, loc, partition)
			}
			return loc != t.location
		})
	}
}

// locate returns the data group of a partition, or zero if its topic is unknown.
func (s *shareSession) locate(id kernel.TopicID, partition int32) kernel.Location {
	if topic, ok := s.conn.client.topics.TopicByID(id); ok {
		return topic.LocationOf(partition)
	}
	return kernel.Location{}
}

// ledTopic looks up a topic that the user may read, if this node leads the partition.
func (s *shareSession) ledTopic(id kernel.TopicID, partition int32) (t *kernel.Topic, epoch int32, _ shareError) {
	t, code := s.conn.topicFor(kernel.OpRead, true, id, "")
	if code != 0 {
		return nil, 0, shareError{code: code}
	}
	node, term := s.conn.srv.cfg.Leader(t.LocationOf(partition).Group)
	if node != s.conn.srv.cfg.Node {
		return nil, 0, sharePartitionError(errNotLeader)
	}
	return t, int32(term), shareError{}
}

func (s *shareSession) close() {
	for _, t := range s.topics {
		t.leave()
	}
	delete(s.conn.shareSessions, s.shareSessionKey)
}

// leave removes the topic's consumer, which releases its records.
func (t *shareTopic) leave() {
	if t.consumer != nil {
		t.consumer.Leave()
		t.consumer = nil
	}
}

func (s *shareSession) topic(id kernel.TopicID, loc kernel.Location) *shareTopic {
	for _, t := range s.topics {
		if t.id == id && t.location == loc {
			return t
		}
	}
	return nil
}

// addPartition adds a partition to fetch from. It returns false if the session has too
// many topics.
func (s *shareSession) addPartition(id kernel.TopicID, partition int32) bool {
	if len(s.topics) >= maxShareTopics && !slices.ContainsFunc(s.topics, func(t *shareTopic) bool { return t.id == id }) {
		ids := make(map[kernel.TopicID]bool)
		for _, t := range s.topics {
			ids[t.id] = true
		}
		if len(ids) >= maxShareTopics {
			return false
		}
	}
	s.add(id, s.locate(id, partition), partition)
	return true
}

func (s *shareSession) add(id kernel.TopicID, loc kernel.Location, partition int32) {
	t := s.topic(id, loc)
	if t == nil {
		t = &shareTopic{id: id, location: loc}
		s.topics = append(s.topics, t)
	}
	if i, found := slices.BinarySearch(t.partitions, partition); !found {
		t.partitions = slices.Insert(t.partitions, i, partition)
	}
}

func (s *shareSession) forgetPartitions(id kernel.TopicID, partitions []int32) {
	for _, t := range s.topics {
		if t.id != id {
			continue
		}
		for _, partition := range partitions {
			if i, found := slices.BinarySearch(t.partitions, partition); found {
				t.partitions = slices.Delete(t.partitions, i, i+1)
			}
		}
	}
}

func (s *shareSession) partitionCount() (n int) {
	for _, t := range s.topics {
		n += len(t.partitions)
	}
	return n
}

// dropIdleTopics removes the topics that have no partitions to fetch from and no records
// left to acknowledge.
func (s *shareSession) dropIdleTopics() {
	s.topics = slices.DeleteFunc(s.topics, func(t *shareTopic) bool {
		if len(t.partitions) > 0 || (t.consumer != nil && t.consumer.Held() > 0) {
			return false
		}
		t.leave()
		return true
	})
}

// join makes sure that a topic with partitions has a consumer.
func (s *shareSession) join(t *shareTopic) shareError {
	if s.configErr != nil {
		return sharePartitionError(s.configErr)
	}
	if t.consumer != nil && t.partitions[len(t.partitions)-1] < t.count {
		return shareError{}
	}

	topic, epoch, e := s.ledTopic(t.id, t.partitions[0])
	if e.code != 0 {
		return e
	}
	if topic.LocationOf(t.partitions[0]) != t.location { // the partition has just moved
		return sharePartitionError(errNotLeader)
	}

	t.count = topic.Partitions
	var err error
	if t.consumer == nil {
		t.epoch = epoch
		t.consumer, err = s.conn.client.shares.JoinShareGroup(s.config.spec(s.group, t.id), t.partitions[0], s.tag)
	}
	return sharePartitionError(err)
}

// ackBatch is a range of offsets with one acknowledgement type, or one type per offset.
type ackBatch struct {
	first, last int64
	types       []int8
}

// partitionAcks holds the acknowledgements of one partition and their result.
type partitionAcks struct {
	topic     kernel.TopicID
	partition int32
	batches   []ackBatch
	err       shareError
}

// ackOutcomes maps acknowledgement types. Type 0 (gap) says that an offset has no record.
var ackOutcomes = [...]kernel.Outcome{kernel.Accept, kernel.Accept, kernel.Release, kernel.Reject, kernel.Renew}

// appendTo validates the batches and appends them as ranges with one outcome each.
func (p *partitionAcks) appendTo(acks []kernel.Ack, mayRenew bool) ([]kernel.Ack, shareError) {
	before, previous := len(acks), int64(-1)
	for _, b := range p.batches {
		if b.first <= previous || b.last < b.first || (len(b.types) != 1 && int64(len(b.types))-1 != b.last-b.first) {
			return acks[:before], newShareError(kerr.InvalidRequest,
				"acknowledgement batches must be ascending, with one type or one type per offset")
		}

		previous = b.last
		for i, kind := range b.types {
			if kind < 0 || int(kind) >= len(ackOutcomes) {
				return acks[:before], newShareError(kerr.InvalidRequest, "unknown acknowledgement type %d", kind)
			}

			a := kernel.Ack{
				Partition: p.partition,
				First:     b.first + int64(i),
				Last:      b.first + int64(i),
				Outcome:   ackOutcomes[kind],
			}
			if a.Outcome == kernel.Renew && !mayRenew {
				return acks[:before], newShareError(kerr.InvalidRequest, "renewing requires IsRenewAck and %s", configRenew)
			}

			if len(b.types) == 1 {
				a.Last = b.last
			}
			if n := len(acks) - 1; n >= before && acks[n].Outcome == a.Outcome && acks[n].Last+1 == a.First {
				acks[n].Last = a.Last
			} else {
				acks = append(acks, a)
			}
		}
	}
	return acks, shareError{}
}

// acknowledge applies acknowledgements. The returned function waits until they are
// committed; the errors in list are final after that.
func (s *shareSession) acknowledge(list []partitionAcks, isRenew bool) (wait func(context.Context)) {
	mayRenew := isRenew && strings.EqualFold(s.config.value(configRenew), "true")
	var waits []func(context.Context)
	for len(list) > 0 {
		n, loc := 1, s.locate(list[0].topic, list[0].partition)
		for n < len(list) && list[n].topic == list[0].topic && s.locate(list[n].topic, list[n].partition) == loc {
			n++
		}
		if wait := s.acknowledgeTopic(list[:n], loc, mayRenew); wait != nil {
			waits = append(waits, wait)
		}
		list = list[n:]
	}

	return func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, leaderWaitTimeout)
		defer cancel()
		for _, wait := range waits {
			wait(ctx)
		}
	}
}

// acknowledgeTopic applies the acknowledgements for the partitions of one topic in one data group. It returns a
// function that waits for their commit, or nil if there is nothing to wait for.
func (s *shareSession) acknowledgeTopic(list []partitionAcks, loc kernel.Location, mayRenew bool) func(context.Context) {
	stale := shareError{kerr.InvalidRecordState.Code, &notAcquired}
	fail := func(e shareError) {
		for i := range list {
			if list[i].err.code == 0 {
				list[i].err = e
			}
		}
	}

	var acks []kernel.Ack
	ends := make([]int, len(list)) // where each partition's ranges end in acks
	for i := range list {
		acks, list[i].err = list[i].appendTo(acks, mayRenew)
		ends[i] = len(acks)
	}

	t := s.topic(list[0].topic, loc)
	if t == nil || t.consumer == nil {
		_, _, e := s.ledTopic(list[0].topic, list[0].partition)
		fail(e)
		fail(stale)
		return nil
	}

	wait, err := t.consumer.Acknowledge(acks)
	if err != nil {
		t.leave()
		fail(sharePartitionError(err))
		return nil
	}

	from := 0
	for i, to := range ends {
		if slices.ContainsFunc(acks[from:to], func(a kernel.Ack) bool { return a.Stale }) {
			list[i].err = stale
		}
		from = to
	}
	return func(ctx context.Context) { fail(sharePartitionError(wait(ctx))) }
}

var notAcquired = "a record is not acquired by this member; its lock may have expired"
