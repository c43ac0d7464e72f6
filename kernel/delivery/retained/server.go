package retained

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained/retainedpb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// loadedIndex returns a tenant's index. It waits until the index is loaded, and until the writes that writeBehind has
// collected so far are committed.
func (ix *indexer) loadedIndex(ctx context.Context, scope []byte) (*Index, error) {
	if err := ix.behind.flush(ctx); err != nil {
		return nil, err
	}

	select {
	case <-ix.loaded:
		return ix.index(string(scope)), nil
	case <-ctx.Done():
		return nil, kernel.NewError(kernel.CodeUnavailable, "retained messages are still being loaded")
	}
}

// checkTerm returns rpc.ErrNotLeader if the term has ended. It must follow every read of an index, because the indexes
// are emptied at the end of the term.
func (ix *indexer) checkTerm() error {
	if ix.ctx.Err() != nil {
		return rpc.ErrNotLeader
	}
	return nil
}

// Page implements retainedpb.RetainedServer.
func (ix *indexer) Page(ctx context.Context, req *retainedpb.PageRequest) (*retainedpb.PageResponse, error) {
	x, err := ix.loadedIndex(ctx, req.Scope)
	if err != nil {
		return nil, err
	}

	page := &retainedpb.PageResponse{Newest: x.Newest()}
	if req.Newest != nil {
		page.Newest = *req.Newest
	}
	found, next, more := x.Page(NewFilter(string(req.Filter)), string(req.From), int(req.MaxMessages), nil)
	scope := string(req.Scope)
	now := kernel.ExpiryTime(ix.s.cfg.Now().UnixMilli())
	bytes := req.MaxBytes

	for i := range found {
		f := &found[i]
		if bytes <= 0 {
			next, more = f.Name, true
			break
		}
		if f.Index > page.Newest || (f.Expires != 0 && f.Expires <= now) {
			continue
		}

		m := &retainedpb.Message{Name: []byte(f.Name), Version: f.Index, Size: int64(f.Size)}
		if f.Size < kernel.LargeDelivery {
			if m.Record, err = ix.read(scope, f); err != nil {
				return nil, err
			} else if m.Record == nil {
				continue
			}
		}
		page.Messages, bytes = append(page.Messages, m), bytes-m.Size
	}
	page.Next, page.More = []byte(next), more
	return page, ix.checkTerm()
}

// Probe implements retainedpb.RetainedServer.
func (ix *indexer) Probe(ctx context.Context, req *retainedpb.ProbeRequest) (*retainedpb.ProbeResponse, error) {
	x, err := ix.loadedIndex(ctx, req.Scope)
	if err != nil {
		return nil, err
	}
	res := &retainedpb.ProbeResponse{Empty: make([]bool, len(req.Filters))}
	var first [1]Found
	for i := 0; i < len(req.Filters) && ctx.Err() == nil; i++ {
		found, _, more := x.Page(NewFilter(string(req.Filters[i])), "", 1, first[:0])
		res.Empty[i] = len(found) == 0 && !more
	}
	return res, ix.checkTerm()
}

// Get implements retainedpb.RetainedServer.
func (ix *indexer) Get(ctx context.Context, req *retainedpb.GetRequest) (*retainedpb.Message, error) {
	x, err := ix.loadedIndex(ctx, req.Scope)
	if err != nil {
		return nil, err
	}
	m := &retainedpb.Message{}
	if f, ok := x.Find(string(req.Name)); ok && f.Index == req.Version {
		if m.Record, err = ix.read(string(req.Scope), &f); err != nil {
			return nil, err
		}
	}
	return m, ix.checkTerm()
}

// Count implements retainedpb.RetainedServer.
func (ix *indexer) Count(ctx context.Context, req *retainedpb.CountRequest) (*retainedpb.CountResponse, error) {
	x, err := ix.loadedIndex(ctx, req.Scope)
	if err != nil {
		return nil, err
	}
	return &retainedpb.CountResponse{Messages: int64(x.Len()), Bytes: x.Bytes()}, ix.checkTerm()
}

// read returns a message, or nil if it is corrupt or has been deleted or expired meanwhile.
func (ix *indexer) read(scope string, f *Found) (_ *kernelpb.Record, err error) {
	value := []byte(f.Value)
	if f.Value == "" {
		key := Key(scope, f.Name)
		if value, err = ix.leader.Store().Get(key); err != nil || value == nil {
			return nil, err
		}
		_, _, value, err = ParseEntry(key, value)
	}

	var r kernel.Record
	if err == nil {
		r, err = ReadMessage(value)
	}
	if err != nil {
		ix.s.cfg.Discards.Add(kernel.DiscardCorrupt, 1, kernel.DiscardSource{Tenant: tenantOf(scope), Topic: f.Name, Err: err})
		return nil, nil
	}
	if at := ExpiresAt(&r); at != 0 && at <= kernel.ExpiryTime(ix.s.cfg.Now().UnixMilli()) {
		return nil, nil
	}
	return kernelpb.NewRecord(&r), nil
}
