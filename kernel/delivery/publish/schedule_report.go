package publish

import (
	"context"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// A scheduled message is stored in the delay topic, so its queue's leader does not see it. A conditional deletion counts
// the delay topic and then closes the queue, and would miss a message that is stored in between. A mandatory publish is
// therefore reported to that leader after it is stored, and before it is confirmed. The leader either adds it to the
// deletion's count, or answers that the queue is closed, which makes the publish kernel.Result.Unmatched.

// scheduledCopy is the kernel.Completion of the append that stores a queue's copy of a message in the delay topic.
type scheduledCopy struct {
	s        *Service
	queue    *kernel.Topic
	revision uint64 // of a catalog that is not older than the queue
	to       kernel.Completion

	token  uint64
	result kernel.Result
}

// Completed implements kernel.Completion.
func (c *scheduledCopy) Completed(token uint64, res kernel.Result) {
	if res.Err != nil {
		c.to.Completed(token, res)
		return
	}

	c.token = token
	c.result = res
	if isFirst := c.s.scheduleReports.add(c); isFirst {
		go c.s.reportScheduled(c.queue.ID)
	}
}

// Flush implements kernel.Completion.
func (c *scheduledCopy) Flush() { c.to.Flush() }

// scheduleReports holds the stored copies that wait to be reported. It is safe for concurrent use.
type scheduleReports struct {
	mu sync.Mutex
	// waiting has an entry for as long as a goroutine reports for that queue.
	waiting map[kernel.TopicID][]*scheduledCopy
}

// add adds a copy. If isFirst is set, the caller must start the goroutine of its queue.
func (r *scheduleReports) add(c *scheduledCopy) (isFirst bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.waiting == nil {
		r.waiting = make(map[kernel.TopicID][]*scheduledCopy)
	}
	copies, isRunning := r.waiting[c.queue.ID]
	r.waiting[c.queue.ID] = append(copies, c)
	return !isRunning
}

// take removes and returns the copies that wait for a queue. If there are none, the queue's goroutine must end.
func (r *scheduleReports) take(queue kernel.TopicID) []*scheduledCopy {
	r.mu.Lock()
	defer r.mu.Unlock()

	copies := r.waiting[queue]
	if len(copies) == 0 {
		delete(r.waiting, queue)
	} else {
		r.waiting[queue] = nil
	}
	return copies
}

// reportScheduled reports the copies for a queue in batches and completes them, until none waits. If the leader does not
// answer within capacityWait, they are confirmed, because they do not need it until they are due.
func (s *Service) reportScheduled(queue kernel.TopicID) {
	for copies := s.scheduleReports.take(queue); len(copies) > 0; copies = s.scheduleReports.take(queue) {
		last := copies[len(copies)-1]
		ctx, cancel := context.WithTimeout(s.ctx, capacityWait)
		_, err := s.cfg.Groups.ShareGroup(last.queue, last.queue.Name, 0, last.revision).AddScheduled(ctx, len(copies))
		cancel()

		for i, c := range copies {
			c.result.Unmatched = kernel.CodeOf(err) == kernel.CodeNotFound
			c.to.Completed(c.token, c.result)
			if c == last || copies[i+1].to != c.to {
				c.to.Flush()
			}
		}
	}
}
