package datagroup

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A consumer's node reads the records that the leader has named from its own replica; see references.go. A replica that lags,
// or cannot read a record, must not delay its consumers. Two rules see to that:
//
//   - The node measures whether its replica keeps up, also while it gets bodies, and wants references only while it does.
//   - If the records of a delivery are not read in time, the node fetches them from the leader; see fetch_records.go. It then
//     wants the bodies of that topic for a while.

const (
	// A late sample raises the lateness by one, and a timely one lowers it. The replica stops keeping up at tooLate, and
	// keeps up again at 0. So the majority of the samples decides, and one stall of a busy machine does not.
	tooLate     = 4
	maxLateness = 2 * tooLate

	// A delivery waits for its records for replicaPatience plus patientTolerances times the leader's tolerance.
	replicaPatience   = 100 * time.Millisecond
	patientTolerances = 4

	// readPatience limits the wait for the disk once the replica has the records.
	readPatience = time.Second
	// A read is slow if it takes longer than the tolerance and its bytes at slowReadRate, in bytes per second. After
	// maxSlowReads in a row, the leader's disk is the better one.
	slowReadRate = 8 << 20
	maxSlowReads = 3

	// A topic gets bodies for minBodiesTime after a failure, and twice as long after each further one, up to maxBodiesTime.
	minBodiesTime = 100 * time.Millisecond
	maxBodiesTime = 30 * time.Second

	// maxReadingBytes limits the deliveries that a node is reading from its replicas. One larger delivery is read alone.
	maxReadingBytes = 8 << 20
)

var errNoReplica = errors.New("this node has no replica that can serve consumers")

// ownReplica is what a consumer stream knows of this node's replica. consumerStream.mu guards it.
type ownReplica struct {
	keepsUp  bool
	lateness int
	sampling bool // a sample is being taken
	failures map[kernel.TopicID]*topicFailures
}

// topicFailures spaces the attempts to read the records of one topic.
type topicFailures struct {
	bodiesTime wakeup.Backoff
	until      time.Time // the end of the last time of bodies
}

// sample checks after the tolerance of a delivery whether this node's replica has what the leader had committed.
func (s *consumerStream) sample(msg *datagrouppb.Deliveries) {
	if msg.GetToleranceMicros() == 0 {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.own.sampling {
		return
	}

	s.own.sampling = true
	commit := msg.Commit
	time.AfterFunc(toleranceOf(msg), func() {
		replica := s.group.replica(s.link.recoveryEpoch)
		s.noteSample(replica != nil && replica.CommitIndex() >= commit)
	})
}

func toleranceOf(msg *datagrouppb.Deliveries) time.Duration {
	return time.Duration(msg.ToleranceMicros) * time.Microsecond
}

func (s *consumerStream) noteSample(isTimely bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	own := &s.own
	own.sampling = false
	if isTimely {
		own.lateness = max(own.lateness-1, 0)
	} else {
		own.lateness = min(own.lateness+1, maxLateness)
	}

	keepsUp := own.lateness == 0 || (own.keepsUp && own.lateness < tooLate)
	if keepsUp != own.keepsUp {
		own.keepsUp = keepsUp
		s.request(0) // each message tells the leader
	}
}

// wantBodies asks the leader for the bodies of a topic's records, before any request that follows.
func (s *consumerStream) wantBodies(topic kernel.TopicID) {
	now := time.Now()
	isOutdated := func(_ kernel.TopicID, f *topicFailures) bool { return now.Sub(f.until) > maxBodiesTime }

	s.mu.Lock()
	defer s.mu.Unlock()

	f := s.own.failures[topic]
	if f == nil || isOutdated(topic, f) {
		if len(s.own.failures)%sweepEvery == 0 {
			maps.DeleteFunc(s.own.failures, isOutdated)
		}
		f = &topicFailures{bodiesTime: wakeup.Backoff{Min: minBodiesTime, Max: maxBodiesTime}}
		s.own.failures[topic] = f
	}

	// The topic's other consumers fail at about the same time, which must not lengthen the time of bodies.
	if now.After(f.until) {
		f.until = now.Add(f.bodiesTime.Next())
	}
	wanted := &datagrouppb.BodiesWanted{Topic: topic[:], Millis: uint32(max(f.until.Sub(now), minBodiesTime).Milliseconds())}
	s.start(&datagrouppb.ConsumerRequest{Call: &datagrouppb.ConsumerRequest_Bodies{Bodies: wanted}}, nil)
}

// deliverReferences delivers the records that an event names. It waits for this node's replica until patient ends, and for the
// leader until ctx ends. If neither has given the records by then, it returns them to the leader.
func (c *remoteConsumer) deliverReferences(ctx, patient context.Context, e *deferredEvent) error {
	// Nothing is reused, because a read that has timed out may still write to the views.
	var decoded decodedDeliveries
	batch, err := decoded.decodeReferences(e.GetDeliveries())
	if err != nil {
		return err
	}

	s := c.stream
	client := s.group.client
	if e.fetched == nil && c.room(len(batch)) > 0 {
		release, err := c.readOwn(patient, e.GetDeliveries(), &decoded, e.arrived)
		if err == nil {
			defer release()
			client.deliveries.fromReplica.Add(uint64(c.deliver(batch)))
			return nil
		}

		if ctx.Err() == nil {
			s.wantBodies(c.topic)
			fetchErr := c.fetch(ctx, e)
			client.cfg.Logger.Debug().Err(err).AnErr("fetch_error", fetchErr).Stringer("location", s.group.loc).
				Msg("failed to read a delivery from this node's replica; asked the leader for its records")
		}
	}

	if e.fetched == nil {
		c.deliverFirst(batch, 0)
		return nil
	}
	for i := range batch {
		batch[i].Record = &e.fetched[i]
	}
	client.deliveries.fromLeader.Add(uint64(c.deliver(batch)))
	return nil
}

// storedAt returns where the consumer's topic has the records of a batch.
func (c *remoteConsumer) storedAt(batch []kernel.Delivery) []kernel.RecordID {
	records := make([]kernel.RecordID, len(batch))
	for i, d := range batch {
		records[i].Offset = d.Offset
		if !c.isInbox { // the partition of its deliveries is the number of a subscription
			records[i].Partition = d.Partition
		}
	}
	return records
}

// readOwn fills the views of some deliveries from this node's replica. After a success, the caller must call release once it no
// longer needs them.
func (c *remoteConsumer) readOwn(
	ctx context.Context,
	msg *datagrouppb.Deliveries,
	decoded *decodedDeliveries,
	arrived time.Time,
) (release func(), err error) {
	s := c.stream
	replica := s.group.replica(s.link.recoveryEpoch)
	if replica == nil {
		return nil, errNoReplica
	}

	records := c.storedAt(decoded.batch)
	awaiting, cancel := context.WithDeadline(ctx, arrived.Add(replicaPatience+patientTolerances*toleranceOf(msg)))
	defer cancel()
	if err := replica.AwaitRecords(awaiting, c.topic, records); err != nil {
		return nil, err
	}

	// Reads that hang keep their memory, so this wait is short.
	reserving, cancel := context.WithTimeout(ctx, replicaPatience)
	defer cancel()
	memory, weight := s.group.client.readingBytes, int64(min(msg.ReferencedBytes, maxReadingBytes))
	if err := memory.Acquire(reserving, weight); err != nil {
		return nil, err
	}
	release = func() { memory.Release(weight) }

	reading, cancel := context.WithTimeout(ctx, readPatience)
	defer cancel()

	// The read has a goroutine of its own, because nothing can interrupt a disk that hangs.
	began := time.Now()
	var readErr error
	done := make(chan struct{})
	go func() {
		defer close(done)
		readErr = readChecked(replica, c.topic, records, decoded.views, msg.ReferencedBytes)
	}()

	select {
	case <-done:
	case <-reading.Done():
		go func(release func()) {
			<-done
			release()
		}(release)
		return nil, reading.Err()
	}
	if readErr != nil {
		release()
		return nil, readErr
	}

	c.noteRead(time.Since(began), msg)
	return release, nil
}

// readChecked reads records, and verifies that they have the size that the leader has stated.
func readChecked(replica Replica, topic kernel.TopicID, records []kernel.RecordID, views []kernel.View, size uint64) error {
	if err := replica.ReadRecords(topic, records, views); err != nil {
		return err
	}

	var read uint64
	for i := range views {
		read += uint64(payloadBytes(&views[i]))
	}
	if read != size {
		return kernel.NewError(kernel.CodeCorrupt, "the replica's records have %d bytes, and the leader's %d", read, size)
	}
	return nil
}

// noteRead asks for bodies if this node's disk keeps reading slowly. The samples do not show that, because it may write fast.
func (c *remoteConsumer) noteRead(took time.Duration, msg *datagrouppb.Deliveries) {
	allowed := toleranceOf(msg) + time.Duration(msg.ReferencedBytes)*time.Second/slowReadRate
	if took <= allowed {
		c.slowReads = 0
		return
	}

	c.slowReads++
	if c.slowReads >= maxSlowReads {
		c.slowReads = 0
		c.stream.wantBodies(c.topic)
	}
}
