package transaction

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
)

// lastEpoch is the highest epoch that a producer gets. It leaves room for the markers that fence the producer, which
// have the next epoch.
const lastEpoch = math.MaxInt16 - 1

var (
	errFenced = kernel.NewError(kernel.CodeFenced,
		"a newer producer has the transactional ID, or the broker aborted the transaction")
	errNoProducer = kernel.NewError(kernel.CodeNotFound, "the producer ID is not assigned to the transactional ID")
	errEnding     = kernel.NewError(kernel.CodeLocked, "the previous transaction is still ending")
	errNotAdded   = kernel.NewError(kernel.CodePrecondition, "the partition or group was not added to the transaction")
	errOutcome    = kernel.NewError(kernel.CodePrecondition, "no transaction is open, and the last one did not have this outcome")
	errNotOpen    = kernel.NewError(kernel.CodePrecondition, "the transaction has already been committed or aborted")
)

// step is the state machine of a transactional ID, with the inputs of one transition. It does no
// I/O and reads no clock. Records are immutable: a method returns its argument if nothing changes,
// and otherwise a new record, which the caller must store before it answers.
type step struct {
	now     int64 // Unix milliseconds
	lineage *pb.Lineage
	// newID returns an unused producer ID.
	newID func() (int64, error)
}

func sameProducer(a, b *pb.Producer) bool {
	return a != nil && b != nil && a.Id == b.Id && a.Epoch == b.Epoch
}

// decided reports whether a transaction has an outcome whose markers may be missing.
func decided(r *pb.Record) bool {
	return r.GetState() == pb.State_PREPARE_COMMIT || r.GetState() == pb.State_PREPARE_ABORT
}

func unfinished(r *pb.Record) bool { return r.GetState() == pb.State_ONGOING || decided(r) }

// outdated reports whether the cluster was restored or recovered since the producer ID was
// assigned. Partitions may then lack its records, or know later epochs than the coordinator.
func (s step) outdated(r *pb.Record) bool {
	return r.Lineage.GetCluster() != s.lineage.Cluster || r.Lineage.GetRecoveries() < s.lineage.Recoveries
}

// overdue reports whether the coordinator must abort an open transaction.
func (s step) overdue(r *pb.Record) bool {
	return r.GetState() == pb.State_ONGOING && (s.now-r.Started > r.Timeout || s.outdated(r))
}

// edit returns a copy of r to change.
func (s step) edit(r *pb.Record) *pb.Record {
	next := proto.CloneOf(r)
	next.Updated = s.now
	return next
}

// nextEpoch returns a copy of r in which the current producer is fenced. An open transaction is
// aborted.
func (s step) nextEpoch(r *pb.Record, cause pb.Cause) (*pb.Record, error) {
	next := s.edit(r)
	next.Previous = r.Producer
	next.Cause = cause
	next.Producer = &pb.Producer{Id: r.Producer.Id, Epoch: r.Producer.Epoch + 1}
	if r.State == pb.State_ONGOING {
		next.State = pb.State_PREPARE_ABORT
		next.Marker = next.Producer
		next.Groups = nil
	}

	if next.Producer.Epoch > lastEpoch || s.outdated(r) {
		id, err := s.newID()
		if err != nil {
			return nil, err
		}
		next.Producer = &pb.Producer{Id: id}
		next.Lineage = s.lineage
	}
	return next, nil
}

// init assigns an epoch to a producer. r is nil for a new transactional ID.
func (s step) init(r *pb.Record, req *pb.InitRequest) (*pb.Record, error) {
	var next *pb.Record
	var err error
	switch p := req.Caller.Producer; {
	case r == nil:
		next = &pb.Record{Producer: &pb.Producer{}, Lineage: s.lineage, Updated: s.now}
		next.Producer.Id, err = s.newID()
	case decided(r):
		return nil, errEnding
	case p == nil:
		next, err = s.nextEpoch(r, pb.Cause_REPLACED)
	case sameProducer(p, r.Producer):
		next, err = s.nextEpoch(r, pb.Cause_RENEWED)
	case sameProducer(p, r.Previous) && r.Cause != pb.Cause_REPLACED: // the producer has not learned its new epoch
		next = s.edit(r)
		next.Cause = pb.Cause_RENEWED
	default:
		return nil, errFenced
	}

	if err != nil {
		return nil, err
	}
	if !decided(next) {
		next.State = pb.State_EMPTY
	}

	next.User = req.Caller.User
	next.Subject = req.Caller.Subject
	next.UserCreated = req.UserCreated
	next.Timeout = req.Timeout
	return next, nil
}

// checkProducer returns an error unless p is the current producer.
func checkProducer(r *pb.Record, p *pb.Producer) error {
	switch {
	case r == nil || p == nil:
		return errNoProducer
	case sameProducer(p, r.Producer):
		return nil
	case p.Id == r.Producer.Id || (r.Previous != nil && p.Id == r.Previous.Id):
		return errFenced
	}
	return errNoProducer
}

func comparePartitions(a, b *pb.Partition) int {
	return cmp.Or(bytes.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
}

func hasPartition(r *pb.Record, p *pb.Partition) bool {
	_, ok := slices.BinarySearchFunc(r.Partitions, p, comparePartitions)
	return ok
}

func findGroup(r *pb.Record, name []byte) *pb.Group {
	for _, g := range r.GetGroups() {
		if bytes.Equal(g.Name, name) {
			return g
		}
	}
	return nil
}

// add adds partitions, a group and its offsets to the open transaction, or begins one with them.
func (s step) add(r *pb.Record, req *pb.AddRequest) (*pb.Record, error) {
	if err := checkProducer(r, req.Caller.Producer); err != nil {
		return nil, err
	}

	added := r.State == pb.State_ONGOING && (req.Group == nil || findGroup(r, req.Group.Name) != nil) &&
		!slices.ContainsFunc(req.Partitions, func(p *pb.Partition) bool { return !hasPartition(r, p) })
	switch {
	case added && len(req.Group.GetOffsets()) == 0:
		return r, nil
	case req.Verify && !added:
		return nil, errNotAdded
	case decided(r):
		return nil, errEnding
	}

	next := s.edit(r)
	if r.State != pb.State_ONGOING {
		next.State = pb.State_ONGOING
		next.Started = s.now
		next.Number = max(r.Number+1, uint64(s.now)*1000) // the time keeps it rising if a restore loses records
		next.Previous = nil
		next.Cause = pb.Cause_NONE
	}

	next.Partitions = append(next.Partitions, req.Partitions...)
	slices.SortFunc(next.Partitions, comparePartitions)
	next.Partitions = slices.CompactFunc(next.Partitions, func(a, b *pb.Partition) bool { return comparePartitions(a, b) == 0 })
	if req.Group != nil {
		addOffsets(next, req.Group)
	}
	return next, nil
}

// addOffsets merges a group's offsets into r. The last offset for a partition wins.
func addOffsets(r *pb.Record, from *pb.Group) {
	g := findGroup(r, from.Name)
	if g == nil {
		g = &pb.Group{Name: from.Name}
		r.Groups = append(r.Groups, g)
	}
	newest := slices.Clone(from.Offsets)
	slices.Reverse(newest)
	g.Offsets = append(newest, g.Offsets...)
	slices.SortStableFunc(g.Offsets, func(a, b *pb.Offset) int { return bytes.Compare(a.Key, b.Key) })
	g.Offsets = slices.CompactFunc(g.Offsets, func(a, b *pb.Offset) bool { return bytes.Equal(a.Key, b.Key) })
}

// end decides the open transaction. A repeated request succeeds if it names the same outcome. The
// caller must store the offsets together with the record.
func (s step) end(r *pb.Record, req *pb.EndRequest) (next *pb.Record, offsets []kernel.KV, err error) {
	p := req.Caller.Producer
	if req.NewEpoch && sameProducer(p, r.GetPrevious()) &&
		(r.Cause == pb.Cause_ENDED || (r.Cause == pb.Cause_REVOKED && !req.Commit)) {
		return r, nil, checkOutcome(r, req.Commit)
	}
	if err := checkProducer(r, p); err != nil {
		return nil, nil, err
	}

	switch {
	case r.State == pb.State_ONGOING:
		return s.decide(r, req)
	case !req.NewEpoch:
		return r, nil, checkOutcome(r, req.Commit)
	case decided(r):
		return nil, nil, errEnding
	case req.Commit:
		return nil, nil, errOutcome
	}

	// The producer aborts although no transaction is open, because it cannot know whether a failed Produce began one.
	// The new epoch keeps a delayed Produce from beginning a transaction.
	if next, err = s.nextEpoch(r, pb.Cause_ENDED); err != nil {
		return nil, nil, err
	}
	next.State = pb.State_COMPLETE_ABORT
	return next, nil, nil
}

// decide commits or aborts the caller's open transaction. For a commit it also returns the writes of the transaction's
// offsets.
func (s step) decide(r *pb.Record, req *pb.EndRequest) (next *pb.Record, offsets []kernel.KV, err error) {
	if req.NewEpoch {
		if next, err = s.nextEpoch(r, pb.Cause_ENDED); err != nil {
			return nil, nil, err
		}
	} else {
		next = s.edit(r)
		next.Marker = r.Producer
		next.Groups = nil
	}

	if !req.Commit {
		next.State = pb.State_PREPARE_ABORT
		return next, nil, nil
	}

	next.State = pb.State_PREPARE_COMMIT
	next.Subject = req.Caller.Subject
	for _, g := range r.Groups {
		for _, o := range g.Offsets {
			if !o.Superseded {
				offsets = append(offsets, kernel.KV{Key: o.Key, Value: o.Value})
			}
		}
	}
	return next, offsets, nil
}

// checkOutcome returns an error unless the latest transaction has the given outcome.
func checkOutcome(r *pb.Record, commit bool) error {
	committed := r.State == pb.State_PREPARE_COMMIT || r.State == pb.State_COMPLETE_COMMIT
	aborted := r.State == pb.State_PREPARE_ABORT || r.State == pb.State_COMPLETE_ABORT
	if (commit && committed) || (!commit && aborted) {
		return nil
	}
	return errOutcome
}

// revoke aborts the open transaction, if any, against the producer's will. The producer cannot
// commit the rest of it, but may ask for a new epoch.
func (s step) revoke(r *pb.Record) (*pb.Record, error) {
	next, err := s.nextEpoch(r, pb.Cause_REVOKED)
	if err == nil && !decided(next) {
		next.State = pb.State_COMPLETE_ABORT
	}
	return next, err
}

// complete returns the record of a decided transaction whose markers are all written.
func complete(r *pb.Record) *pb.Record {
	next := proto.CloneOf(r)
	next.Partitions = nil
	next.Marker = nil
	switch {
	case r.State == pb.State_PREPARE_COMMIT:
		next.State = pb.State_COMPLETE_COMMIT
	case r.Cause == pb.Cause_REPLACED || r.Cause == pb.Cause_RENEWED:
		next.State = pb.State_EMPTY
	default:
		next.State = pb.State_COMPLETE_ABORT
	}
	return next
}
