package kafka

import (
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// commitQueue lets the pipelined OffsetCommit requests of a connection share syncs. A consumer that commits each record
// without waiting would otherwise need a sync for each, and its heartbeats would wait behind them until its session ends.
//
// The reader adds requests and goes on reading. One goroutine runs while there are any. In each round it takes all that
// have arrived, and stores those of each group together. The slots of the connection limit the queue; see slotsFor.
//
// The invariants are:
//
//   - The commits of a group are stored in the order of their arrival, because a round ends before the next begins.
//   - A commit is checked just before its write, so a member that is fenced while its commit is queued stores nothing.
//   - The reader calls wait before it handles or forwards any other request, which therefore sees the commits.
type commitQueue struct {
	worker sync.WaitGroup

	mu      sync.Mutex
	byGroup map[string][]*offsetCommit
	running bool
}

// add queues a request of c. Only the reader calls it.
func (q *commitQueue) add(c *conn, commit *offsetCommit) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.byGroup == nil {
		q.byGroup = map[string][]*offsetCommit{}
	}
	group := kafkaname.ToGroup(commit.req.Group)
	q.byGroup[group] = append(q.byGroup[group], commit)

	if !q.running {
		q.running = true
		q.worker.Go(func() { q.run(c) })
	}
}

// wait returns once all queued requests have their responses. Only the reader calls it.
func (q *commitQueue) wait() { q.worker.Wait() }

func (q *commitQueue) run(c *conn) {
	for round := q.take(); round != nil; round = q.take() {
		var writes errgroup.Group
		writes.SetLimit(maxPending)
		for group, commits := range round {
			writes.Go(func() error {
				commits = forwardCommits(c, commits)
				for len(commits) > 0 {
					commits = storeCommits(c, group, commits)
				}
				return nil
			})
		}
		_ = writes.Wait() // errors are in the responses
	}
}

// take empties the queue. If it returns nil, the worker must return.
func (q *commitQueue) take() map[string][]*offsetCommit {
	q.mu.Lock()
	defer q.mu.Unlock()

	round := q.byGroup
	q.byGroup = nil
	q.running = round != nil
	return round
}
