package topology

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// markBatchSize limits the queues that one command marks. It exceeds batchSize because publishers
// wait, and each command may take a lease.
const markBatchSize = 10 * batchSize

// MarkIncomplete sets kernel.Queue.Incomplete for the exclusive queues among topics, and waits until
// every node with a lease has applied that. It returns the topics that are now marked or deleted.
// This node must have applied their creation.
func (s *Service) MarkIncomplete(ctx context.Context, topics []kernel.TopicID) (marked []kernel.TopicID, err error) {
	for batch := range slices.Chunk(topics, markBatchSize) {
		earlier := len(marked)
		_, err := s.cfg.Controller.Update(ctx, func(tx *controller.Tx) error {
			marked = marked[:earlier]
			for _, id := range batch {
				if s.markIncomplete(tx, id) {
					marked = append(marked, id)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return marked, nil
}

// markIncomplete reports whether a topic is marked or deleted after tx.
func (s *Service) markIncomplete(tx *controller.Tx, id kernel.TopicID) bool {
	t, ok := tx.State.TopicByID(id)
	if !ok {
		return true
	}
	tenant, ok := s.view.Tenant(t.Tenant)
	if !ok || t.Queue == nil || !t.Queue.Exclusive {
		return false
	}
	if !t.Queue.Incomplete {
		ch := change{tx: tx, tenant: tenant}
		tx.RLock(t.Tenant)
		ch.lock(lockTopic, t.Name)
		next, queue := *t, *t.Queue
		queue.Incomplete = true
		next.Queue = &queue
		tx.Add(catalog.PutTopic{Topic: next})
	}
	return true
}
