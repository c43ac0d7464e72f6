package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	publishing "github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// retainedDeletionBatch is how many deletions of retained messages are in flight at once, and share commits.
const retainedDeletionBatch = 1024

// emptyRetained returns the message that deletes the retained message of a topic.
func emptyRetained(topic string) *kernel.Record {
	return &kernel.Record{Key: []byte(topic), Value: []byte{}}
}

// beginRetainedDeletion checks a request to delete by filter, and prepares for reading many messages.
func beginRetainedDeletion(c *request.Caller, req *api.RetainedFilter) error {
	if req.Filter == "" {
		return rest.BadRequest("give the parameter filter; # matches all topics")
	}
	return cmp.Or(c.Reserve(messagesMemory), c.RemoveDeadlines())
}

func previewDeleteMatchingRetained(c *request.Caller, req *api.RetainedFilter) (*api.DiscardPreview, error) {
	if err := beginRetainedDeletion(c, req); err != nil {
		return nil, err
	}

	p := NewDiscardPreview()
	p.AddEffect("An empty retained message is published to each topic, and its subscribers receive it.")
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		return c.Broker.Retained.Browse(c.Ctx, conn.Client, req.Filter, "", func(string, *kernel.Record) bool {
			p.Messages++
			return true
		})
	})
	return p.DiscardPreview, err
}

// deleteMatchingRetained is deleteRetained for each topic that listRetained would list. It stops when the client
// disconnects.
func deleteMatchingRetained(c *request.Caller, req *api.RetainedFilter) (*api.RetainedDeletion, error) {
	if err := beginRetainedDeletion(c, req); err != nil {
		return nil, err
	}

	var d retainedDeletion
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		d.publisher = conn.Publisher(&d)

		var failure error
		err := c.Broker.Retained.Browse(c.Ctx, conn.Client, req.Filter, "", func(topic string, _ *kernel.Record) bool {
			failure = d.add(c.Ctx, topic)
			return failure == nil
		})
		err = cmp.Or(failure, err, d.settle(c.Ctx))
		d.publisher.Close()

		d.countFailedButGone(func(visit func(string, *kernel.Record) bool) error {
			return c.Broker.Retained.Browse(c.Ctx, conn.Client, req.Filter, "", visit)
		})
		return err
	})

	c.Audit(request.Fields{"filter": req.Filter, "deleted": d.deleted})
	c.Header().Set(api.DiscardedHeader, strconv.FormatInt(d.deleted, 10))
	if _, ok := errors.AsType[*kernel.Error](err); ok {
		// The first error gives the response. The second keeps the details of a denial.
		return nil, errors.Join(kernel.NewError(kernel.CodeOf(err), "%v; retained messages deleted: %d", err, d.deleted), err)
	}
	return &api.RetainedDeletion{Deleted: d.deleted}, err
}

// retainedDeletion deletes retained messages in batches, and counts the confirmed deletions.
type retainedDeletion struct {
	publisher *publishing.Publisher
	topics    []string // of the current batch, by token

	mu           sync.Mutex // guards the rest until the publisher is closed
	deleted      int64
	failure      error // that of the first failed token
	failedTokens []uint64
}

// add begins the deletion of a topic's message. If that fills the batch, it waits for the outcomes.
func (d *retainedDeletion) add(ctx context.Context, topic string) error {
	if _, err := d.publisher.Retain(topic, emptyRetained(topic), uint64(len(d.topics))); err != nil {
		return deletionError(topic, err)
	}

	d.topics = append(d.topics, topic)
	if len(d.topics) < retainedDeletionBatch {
		return nil
	}
	return d.settle(ctx)
}

// settle waits for the outcomes of the current batch, and returns the first failure.
func (d *retainedDeletion) settle(ctx context.Context) error {
	if err := d.publisher.Settle(ctx); err != nil {
		return err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failure != nil {
		return deletionError(d.topics[d.failedTokens[0]], d.failure)
	}
	d.topics = d.topics[:0]
	return nil
}

// countFailedButGone adds the messages that are deleted although their publish has failed, as when a full queue has refused
// the empty message. browse visits the remaining messages in order. If it fails, the count stays. The publisher must be closed.
func (d *retainedDeletion) countFailedButGone(browse func(visit func(string, *kernel.Record) bool) error) {
	if len(d.failedTokens) == 0 {
		return
	}

	gone := map[string]bool{}
	for _, token := range d.failedTokens {
		gone[d.topics[token]] = true
	}
	last := d.topics[len(d.topics)-1]
	err := browse(func(remaining string, _ *kernel.Record) bool {
		delete(gone, remaining)
		return kernel.CompareTopics(remaining, last) < 0
	})
	if err == nil {
		d.deleted += int64(len(gone))
	}
}

func deletionError(topic string, err error) error {
	return fmt.Errorf("failed to delete %q: %w", rest.Clip(topic, kernel.MaxName), err)
}

// Completed implements kernel.Completion.
func (d *retainedDeletion) Completed(token uint64, res kernel.Result) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if res.Err == nil {
		d.deleted++
		return
	}
	d.failure = cmp.Or(d.failure, res.Err)
	d.failedTokens = append(d.failedTokens, token)
}

// Flush implements kernel.Completion.
func (d *retainedDeletion) Flush() {}
