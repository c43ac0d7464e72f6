package transaction

import (
	"bytes"
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// subject is one transactional ID with the inputs of its state machine.
type subject struct {
	t *testing.T
	step
	r       *pb.Record
	offsets []kernel.KV // written by the last end
}

// newSubject returns an ID with a producer.
func newSubject(t *testing.T) (*subject, *pb.Producer) {
	var lastID int64
	s := &subject{
		t: t,
		step: step{
			now:     1000,
			lineage: &pb.Lineage{Cluster: "a"},
			newID: func() (int64, error) {
				lastID++
				return lastID, nil
			},
		},
	}

	s.want("first init", s.start(nil), nil)
	return s, s.r.Producer
}

// apply runs a transition, and checks that it does not modify the current record.
func (s *subject) apply(transition func() (*pb.Record, error)) error {
	s.t.Helper()
	before := proto.CloneOf(s.r)
	next, err := transition()
	if !proto.Equal(before, s.r) {
		s.t.Fatalf("the record was modified: got %v, want %v", s.r, before)
	}

	if err == nil {
		s.r = next
	}
	return err
}

func (s *subject) start(p *pb.Producer) error {
	return s.apply(func() (*pb.Record, error) {
		return s.init(s.r, &pb.InitRequest{Caller: &pb.Caller{Producer: p}, Timeout: 100})
	})
}

func (s *subject) write(p *pb.Producer, index int32, verify bool) error {
	return s.apply(func() (*pb.Record, error) {
		return s.add(s.r, &pb.AddRequest{
			Caller:     &pb.Caller{Producer: p},
			Partitions: []*pb.Partition{{Index: index}},
			Verify:     verify,
		})
	})
}

func (s *subject) finish(p *pb.Producer, commit, newEpoch bool) error {
	return s.apply(func() (next *pb.Record, err error) {
		next, s.offsets, err = s.end(s.r, &pb.EndRequest{Caller: &pb.Caller{Producer: p}, Commit: commit, NewEpoch: newEpoch})
		return next, err
	})
}

func (s *subject) want(what string, got, want any) {
	s.t.Helper()
	if got != want {
		s.t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func TestRepeatedEndReportsTheSameOutcome(t *testing.T) {
	for _, newEpoch := range []bool{false, true} {
		for _, commit := range []bool{false, true} {
			s, p := newSubject(t)
			s.want("add", s.write(p, 0, false), nil)
			s.want("end", s.finish(p, commit, newEpoch), nil)

			for _, r := range []*pb.Record{s.r, complete(s.r)} {
				s.r = r
				s.want("repeated end", s.finish(p, commit, newEpoch), nil)
				s.want("record after it", s.r, r)
				s.want("opposite end", s.finish(p, !commit, newEpoch), errOutcome)
			}
		}
	}
}

func TestNextTransactionWaitsForMarkers(t *testing.T) {
	s, p := newSubject(t)
	s.want("add", s.write(p, 0, false), nil)
	number := s.r.Number
	s.want("end", s.finish(p, true, false), nil)
	s.want("add before the markers", s.write(p, 0, false), errEnding)
	s.want("verify before the markers", s.write(p, 0, true), errNotAdded)
	s.want("init before the markers", s.start(nil), errEnding)

	s.r = complete(s.r)
	s.want("add after the markers", s.write(p, 1, false), nil)
	s.want("number within the same millisecond", s.r.Number, number+1)
	s.want("verify a partition of the previous transaction", s.write(p, 0, true), errNotAdded)
}

func TestNewInstanceAbortsAndFences(t *testing.T) {
	s, old := newSubject(t)
	s.want("add", s.write(old, 0, false), nil)
	s.want("init", s.start(nil), nil)
	s.want("state", s.r.State, pb.State_PREPARE_ABORT)
	s.want("epoch of the markers", s.r.Marker.Epoch, old.Epoch+1)

	s.r = complete(s.r)
	s.want("state after the markers", s.r.State, pb.State_EMPTY)
	s.want("add of the old instance", s.write(old, 0, false), errFenced)
	s.want("abort of the old instance", s.finish(old, false, true), errFenced)
	s.want("init of the old instance", s.start(old), errFenced)
	s.want("add of a stranger", s.write(&pb.Producer{Id: 99}, 0, false), errNoProducer)
}

func TestRepeatedRenewalGivesTheSameEpoch(t *testing.T) {
	s, p := newSubject(t)
	for range 2 {
		s.want("init", s.start(p), nil)
		s.want("epoch", s.r.Producer.Epoch, p.Epoch+1)
	}
	s.want("init of a new instance", s.start(nil), nil)
	s.want("init of the old one", s.start(p), errFenced)
}

func TestTimedOutProducerCannotCommitButCanContinue(t *testing.T) {
	s, p := newSubject(t)
	s.want("add", s.write(p, 0, false), nil)
	s.now += 100
	s.want("overdue at the timeout", s.overdue(s.r), false)

	s.now++
	s.want("overdue after it", s.overdue(s.r), true)
	s.want("revoke", s.apply(func() (*pb.Record, error) { return s.revoke(s.r) }), nil)

	s.r = complete(s.r)
	s.want("add", s.write(p, 1, false), errFenced)
	s.want("commit", s.finish(p, true, true), errFenced)
	s.want("abort", s.finish(p, false, true), nil)
	s.want("init", s.start(p), nil)
	s.want("add with the new epoch", s.write(s.r.Producer, 0, false), nil)
}

func TestExhaustedEpochGivesANewProducerID(t *testing.T) {
	s, p := newSubject(t)
	p.Epoch = lastEpoch
	s.want("add", s.write(p, 0, false), nil)
	s.want("commit", s.finish(p, true, true), nil)
	s.want("markers have the old ID", sameProducer(s.r.Marker, &pb.Producer{Id: p.Id, Epoch: lastEpoch + 1}), true)
	s.want("producer has a new ID", sameProducer(s.r.Producer, &pb.Producer{Id: p.Id + 1}), true)

	s.r = complete(s.r)
	s.want("repeated commit", s.finish(p, true, true), nil)
	s.want("add with the old ID", s.write(p, 0, false), errFenced)
}

func TestRestoreOrRecoveryGivesANewProducerID(t *testing.T) {
	for _, lineage := range []*pb.Lineage{{Cluster: "b"}, {Cluster: "a", Recoveries: 1}} {
		s, p := newSubject(t)
		s.want("add", s.write(p, 0, false), nil)
		s.lineage = lineage
		s.want("overdue", s.overdue(s.r), true)
		s.want("init", s.start(nil), nil)
		s.want("producer ID", s.r.Producer.Id, p.Id+1)
		s.want("outdated afterwards", s.outdated(s.r), false)
	}
}

func TestOnlyACommitWritesTheLatestOffsets(t *testing.T) {
	for _, commit := range []bool{false, true} {
		s, p := newSubject(t)
		for _, values := range []string{"12", "34"} {
			group := &pb.Group{
				Name: []byte("g"),
				Offsets: []*pb.Offset{
					{Key: []byte("k"), Value: []byte(values[:1])},
					{Key: []byte("k"), Value: []byte(values[1:])},
				},
			}
			s.want("add offsets", s.apply(func() (*pb.Record, error) {
				return s.add(s.r, &pb.AddRequest{Caller: &pb.Caller{Producer: p}, Group: group})
			}), nil)
		}

		s.want("end", s.finish(p, commit, true), nil)
		var written []byte
		for _, kv := range s.offsets {
			written = append(written, kv.Value...)
		}
		s.want("written offsets", string(written), map[bool]string{true: "4"}[commit])
		s.want("pending groups", len(s.r.Groups), 0)
	}
}

func TestOpenTransactionsOfATenantAreBounded(t *testing.T) {
	accounts := account.NewLedger()
	accounts.Of("a").SetQuota(kernel.Quotas{kernel.QuotaMemory: 7 * maxRecordBytes})
	ids := newTable(t.Context(), accounts)
	store := func(id byte, tenant string, size int) error {
		e, err := ids.acquire(context.Background(), key{tenant: tenantKey{name: tenant}, id: string(id)})
		if err != nil {
			t.Fatal(err)
		}
		defer ids.release(e)
		err = ids.stage(e, &pb.Record{State: pb.State_ONGOING, Groups: []*pb.Group{{Name: bytes.Repeat([]byte{1}, size)}}})
		ids.settle(e, err == nil)
		return err
	}

	if err := store(0, "a", maxRecordBytes); kernel.CodeOf(err) != kernel.CodeTooLarge {
		t.Errorf("one large transaction: got %v, want CodeTooLarge", err)
	}

	var stored byte
	for store(stored, "a", maxRecordBytes-100) == nil {
		stored++
	}
	if want := 3; int(stored) != want || ids.len() != want {
		t.Errorf("stored %d transactions in %d entries, want %d", stored, ids.len(), want)
	}

	if err := store(stored, "b", maxRecordBytes-100); err != nil {
		t.Errorf("transaction of another tenant: %v", err)
	}
}

func TestProducerCanGoOnAfterTheNodeLackedMemory(t *testing.T) {
	open := &pb.Record{State: pb.State_ONGOING}
	larger := &pb.Record{State: pb.State_ONGOING, Groups: []*pb.Group{{Name: []byte("workers")}}}
	for _, c := range []struct {
		name          string
		current, next *pb.Record
		want          kernel.Code
	}{
		{"a new ID is retried", nil, &pb.Record{}, kernel.CodePressure},
		{"the first step is retried", &pb.Record{}, larger, kernel.CodePressure},
		{"a later step is aborted", open, larger, kernel.CodeTooLarge},
	} {
		accounts := account.NewLedger()
		accounts.SetLimit(64 << 20)
		accounts.Of("neighbour").Add(account.Buffers, 64<<20)
		ids := newTable(t.Context(), accounts)
		e := &entry{key: key{tenant: tenantKey{name: "a"}, id: "producer"}, record: c.current}

		if err := ids.stage(e, c.next); kernel.CodeOf(err) != c.want {
			t.Errorf("%s: got %v, want the code %v", c.name, err, c.want)
		}
	}
}
