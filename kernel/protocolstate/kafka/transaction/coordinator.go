package transaction

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// markerWait is how long a request waits for the markers of a decided transaction.
	markerWait = 2 * time.Second
	// retryPause is the delay after a failed write.
	retryPause = 100 * time.Millisecond
)

// coordinator drives the state machines of the transactional IDs in one data group, during one term in which this node
// leads that group. It implements pb.TransactionsServer.
//
// Each ID has a lock, called its turn (entry.turn). A request holds the turn from reading the ID's record until the
// next record is stored.
type coordinator struct {
	s       *Service
	leader  *leader.Leader
	ids     *table
	commits *commitLock
	loaded  chan struct{} // closed when ids has all stored records

	order atomic.Uint64 // the highest pb.Offset.Order
	// superseding must be acquired before the first turn by a caller that takes the turns of several IDs.
	superseding *semaphore.Weighted
}

// load reads the stored records, and resumes the transactions that earlier terms decided.
func (c *coordinator) load() error {
	ctx := c.leader.Context()
	records := make(map[key]*pb.Record)
	err := c.leader.Store().Iterate([]byte(keyPrefix), func(raw, value []byte) error {
		k, ok := decodeKey(raw)
		r := &pb.Record{}
		if !ok || proto.Unmarshal(value, r) != nil || r.Producer == nil {
			return fmt.Errorf("invalid record %q", raw)
		}
		records[k] = r
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	for k, r := range records {
		e, err := c.ids.acquire(ctx, k)
		if err != nil {
			return err
		}

		// New offsets must be ordered after all that earlier terms have stored.
		for _, g := range r.Groups {
			for _, o := range g.Offsets {
				c.order.Store(max(c.order.Load(), o.Order))
			}
		}

		c.ids.replace(e, r, false)
		c.ids.release(e)
		// A decision is final, but the earlier coordinator may not have written all of its markers.
		if decided(r) {
			if err := c.commits.begin(ctx, r); err != nil {
				return err
			}
			go c.finish(e, r)
		}
	}
	close(c.loaded)
	return nil
}

// ready waits until the table is complete and no other node can have changed the records. It waits for the lease too,
// because a healthy leader lacks it for a moment after a connection was reset. The error is rpc.ErrNotLeader.
func (c *coordinator) ready(ctx context.Context) error {
	select {
	case <-c.loaded:
	case <-ctx.Done():
		return rpc.ErrNotLeader
	}
	return c.leader.AwaitLease(ctx)
}

// step returns the inputs for a transition that happens now.
func (c *coordinator) step(ctx context.Context) step {
	cfg := &c.s.cfg
	cluster, recoveries := cfg.Lineage()
	lineage := &pb.Lineage{Cluster: cluster, Recoveries: recoveries}
	return step{
		now:     cfg.Now().UnixMilli(),
		lineage: lineage,
		newID: func() (int64, error) {
			id, err := cfg.NewProducerID(ctx)
			return firstProducerID + id, err
		},
	}
}

// put writes entries in the leader's term. It repeats a write with an unknown outcome, so an error
// means that the entries were not written or that the term has ended.
func (c *coordinator) put(entries []kernel.KV) error {
	ctx := c.leader.Context()
	err := c.leader.Put(ctx, entries)
	if err == nil || kernel.CodeOf(err) == kernel.CodeUnavailable || kernel.CodeOf(err) == kernel.CodeTooLarge {
		return err
	}
	for wakeup.Sleep(ctx, retryPause) {
		if c.leader.Put(ctx, entries) == nil {
			return nil
		}
	}
	return kernel.NewError(kernel.CodeUnknown, "the transaction coordinator has changed")
}

// save stores the next record of an entry together with other writes. If the record has a decision, save starts writing
// its markers. check, unless nil, runs once Pending reports the record's offsets, and can refuse the record. The caller
// has the entry's turn.
func (c *coordinator) save(e *entry, next *pb.Record, writes []kernel.KV, check func() error) error {
	value, err := proto.Marshal(next)
	if err != nil {
		return err
	}
	if err := c.commits.begin(c.leader.Context(), next); err != nil {
		return err
	}

	err = c.ids.stage(e, next)
	if err == nil && check != nil {
		err = check()
	}
	if err == nil {
		err = c.put(append(writes, kernel.KV{Key: e.key.encode(), Value: value}))
	}

	c.ids.settle(e, err == nil)
	if err == nil && decided(next) {
		go c.finish(e, next)
	} else {
		c.commits.end(next)
	}
	return err
}

// finish writes the markers of a decided transaction, and marks it as complete in memory. The completion is stored
// later, usually with the next transaction. If it is lost, the next coordinator merely writes the markers again.
func (c *coordinator) finish(e *entry, r *pb.Record) {
	defer c.commits.end(r)
	if c.writeMarkers(e.key, r) {
		c.ids.replace(e, complete(r), true)
	}
}

// awaitMarkers waits until the markers of an entry's decided transaction are written, for at most markerWait. It
// returns the entry's record.
func (c *coordinator) awaitMarkers(ctx context.Context, e *entry) *pb.Record {
	r, written := c.ids.read(e)
	if written == nil {
		return r
	}
	select {
	case <-written:
	case <-time.After(markerWait):
	case <-ctx.Done():
	}
	r, _ = c.ids.read(e)
	return r
}

// enter takes the turn of an ID. The caller must release it.
func (c *coordinator) enter(ctx context.Context, k key) (*entry, error) {
	if err := c.ready(ctx); err != nil {
		return nil, err
	}
	e, err := c.ids.acquire(ctx, k)
	if err == nil && c.leader.Context().Err() != nil { // the previous holder's write may have succeeded
		c.ids.release(e)
		return nil, rpc.ErrNotLeader
	}
	return e, err
}

// serve runs fn while it holds the turn of the caller's ID. The caller must be allowed to write that ID. A new producer
// of any user takes the ID over. The current producer acts only for the user who started it, because its records reach
// MQTT with that user's permissions.
func (c *coordinator) serve(ctx context.Context, by *pb.Caller, fn func(e *entry, r *pb.Record) error) error {
	e, err := c.enter(ctx, keyOf(by.Tenant, by.Id))
	if err != nil {
		return err
	}
	defer c.ids.release(e)
	r, _ := c.ids.read(e)
	if r != nil && by.Producer != nil && !bytes.Equal(r.User, by.User) {
		return errFenced
	}
	return fn(e, c.awaitMarkers(ctx, e))
}

// revoke aborts the open transaction of an entry, if any, and fences its producer; see step.revoke. It stores the
// result, and counts and logs an abort. The caller has the entry's turn.
func (c *coordinator) revoke(s step, e *entry, r *pb.Record, why outcome) error {
	next, err := s.revoke(r)
	if err == nil {
		err = c.save(e, next, nil, nil)
	}
	if err == nil && decided(next) {
		c.s.ended[why].Add(1)
		c.s.abortLog.Warn().Str("tenant", e.key.tenant.name).Str("transactional_id", e.key.id).Str("reason", outcomes[why]).
			Msg("aborted a transaction; its records are not delivered and its producer must start again")
	}
	return err
}

// refuseOutdated fences the current producer if it predates a restore or recovery.
func (c *coordinator) refuseOutdated(s step, e *entry, r *pb.Record, p *pb.Producer) error {
	if checkProducer(r, p) != nil || decided(r) || !s.outdated(r) {
		return nil
	}
	if err := c.revoke(s, e, r, recovered); err != nil {
		return err
	}
	return errFenced
}

// Init implements pb.TransactionsServer.
func (c *coordinator) Init(ctx context.Context, req *pb.InitRequest) (p *pb.Producer, err error) {
	err = c.serve(ctx, req.Caller, func(e *entry, r *pb.Record) error {
		next, err := c.step(ctx).init(r, req)
		if err != nil {
			return err
		}
		if err := c.save(e, next, nil, nil); err != nil {
			return err
		}

		if decided(next) {
			c.s.ended[fenced].Add(1)
		}
		if decided(c.awaitMarkers(ctx, e)) {
			return errEnding
		}
		p = next.Producer
		return nil
	})
	return p, err
}

// Add implements pb.TransactionsServer.
func (c *coordinator) Add(ctx context.Context, req *pb.AddRequest) (*pb.AddResponse, error) {
	number, err := c.add(ctx, req, nil)
	return &pb.AddResponse{Number: number}, err
}

// add implements Add and AddOffsets. check, which may be nil, is passed to save.
func (c *coordinator) add(ctx context.Context, req *pb.AddRequest, check func() error) (number uint64, err error) {
	err = c.serve(ctx, req.Caller, func(e *entry, r *pb.Record) error {
		s := c.step(ctx)
		if err := c.refuseOutdated(s, e, r, req.Caller.Producer); err != nil {
			return err
		}
		next, err := s.add(r, req)
		number = next.GetNumber()
		if err != nil || next == r {
			return err
		}
		return c.save(e, next, nil, check)
	})
	return number, err
}

// End implements pb.TransactionsServer.
func (c *coordinator) End(ctx context.Context, req *pb.EndRequest) (p *pb.Producer, err error) {
	if err := c.ready(ctx); err != nil {
		return nil, err
	}

	var later laterWrite
	if req.Commit {
		k := keyOf(req.Caller.Tenant, req.Caller.Id)
		later = commitOf(k, c.ids.find(k))
	}

	earlier, err := c.supersede(ctx, later)
	if err != nil {
		return nil, err
	}
	defer earlier.release()

	err = c.serve(ctx, req.Caller, func(e *entry, r *pb.Record) error {
		s := c.step(ctx)
		if req.Commit && r.GetState() == pb.State_ONGOING {
			if err := c.refuseOutdated(s, e, r, req.Caller.Producer); err != nil {
				return err
			}
		}

		next, offsets, err := s.end(r, req)
		if err != nil {
			return err
		}

		p = next.Producer
		if next == r {
			return nil
		}
		if err := c.save(e, next, append(offsets, earlier.writes...), nil); err != nil {
			return err
		}

		earlier.stored()
		switch next.State {
		case pb.State_PREPARE_COMMIT:
			c.s.ended[committed].Add(1)
		case pb.State_PREPARE_ABORT:
			c.s.ended[aborted].Add(1)
		}

		// The outcome is certain, but clients expect to read what they have committed, and the next
		// transaction would wait anyway.
		c.awaitMarkers(ctx, e)
		return nil
	})
	return p, err
}

// Abort implements pb.TransactionsServer.
func (c *coordinator) Abort(ctx context.Context, req *pb.AbortRequest) (*kernelpb.Empty, error) {
	e, err := c.enter(ctx, keyOf(req.Tenant, req.Id))
	if err != nil {
		return nil, err
	}
	defer c.ids.release(e)

	r, _ := c.ids.read(e)
	switch {
	case r == nil:
		return nil, kernel.Errorf(kernel.CodeNotFound, Kind, e.key.id, "not found in vhost '%s'", e.key.tenant.name)
	case r.State != pb.State_ONGOING || (req.Started != 0 && req.Started != r.Started):
		return nil, errNotOpen
	}

	if err := c.revoke(c.step(ctx), e, r, byAdministrator); err != nil {
		return nil, err
	}
	c.awaitMarkers(ctx, e)
	return &kernelpb.Empty{}, nil
}

// List implements pb.TransactionsServer.
func (c *coordinator) List(ctx context.Context, req *pb.ListRequest) (*pb.ListResponse, error) {
	if err := c.ready(ctx); err != nil {
		return nil, err
	}

	tenant := tenantOf(req.Tenant)
	wanted := make(map[string]bool)
	for _, id := range req.Ids {
		wanted[string(id)] = true
	}

	each := c.ids.each
	if req.Unfinished {
		each = c.ids.eachActive
	}
	resp := &pb.ListResponse{}
	each(func(e *entry) {
		if e.key.tenant == tenant && (len(wanted) == 0 || wanted[e.key.id]) && (!req.Unfinished || unfinished(e.record)) {
			resp.Items = append(resp.Items, &pb.ListResponse_Item{Id: []byte(e.key.id), Record: e.record})
		}
	})

	for _, item := range resp.Items {
		if len(item.Record.Groups) > 0 {
			item.Record = proto.CloneOf(item.Record)
			for _, g := range item.Record.Groups {
				g.Offsets = nil
			}
		}
	}
	slices.SortFunc(resp.Items, func(a, b *pb.ListResponse_Item) int { return bytes.Compare(a.Id, b.Id) })
	return resp, nil
}

// Pending implements pb.TransactionsServer.
func (c *coordinator) Pending(ctx context.Context, req *pb.PendingRequest) (*pb.PendingResponse, error) {
	if err := c.ready(ctx); err != nil {
		return nil, err
	}

	tenant := tenantOf(req.Tenant)
	resp := &pb.PendingResponse{}
	c.ids.eachActive(func(e *entry) {
		if e.key.tenant != tenant {
			return
		}
		for _, r := range []*pb.Record{e.record, e.staged} {
			for _, o := range findGroup(r, req.Group).GetOffsets() {
				resp.Partitions = append(resp.Partitions, o.Partition)
			}
		}
	})
	return resp, c.ready(ctx)
}

// Known implements pb.TransactionsServer.
func (c *coordinator) Known(ctx context.Context, req *pb.KnownRequest) (*pb.KnownResponse, error) {
	if err := c.ready(ctx); err != nil {
		return nil, err
	}
	resp := &pb.KnownResponse{}
	for _, open := range req.Open {
		r := c.ids.find(keyOf(req.Tenant, open.Id))
		resp.Known = append(resp.Known, unfinished(r) && r.Number == open.Number && hasPartition(r, open.Partition))
	}
	return resp, c.ready(ctx)
}
