package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
)

// ListTransactions, versions 0-2 (KIP-664).
//
// v1: filter by duration (KIP-994)
// v2: filter by a regular expression for the whole ID (KIP-1152)

// maxIDPattern limits the regular expression for transactional IDs, in bytes.
const maxIDPattern = 1024

// unusedTransactionStates are Kafka's transaction states that never occur in Trivium. They are valid in a filter.
var unusedTransactionStates = []string{"Dead", "PrepareEpochFence"}

func (c *conn) handleListTransactions(req *kmsg.ListTransactionsRequest, resp *kmsg.ListTransactionsResponse) {
	states := make(map[string]bool)
	for _, state := range req.StateFilters {
		states[state] = true
		if !slices.Contains(transaction.States, state) && !slices.Contains(unusedTransactionStates, state) {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, state)
		}
	}

	matches, ok := idFilter(value(req.TransactionalIDPattern))
	if !ok {
		resp.ErrorCode = kerr.InvalidRegularExpression.Code
		return
	}

	switch c.coordinatorNode() {
	case c.srv.cfg.Node:
	case "":
		resp.ErrorCode = kerr.CoordinatorNotAvailable.Code
		return
	default: // clients ask every broker and join the lists
		return
	}

	byDuration := req.Version >= 1 && req.DurationFilterMillis >= 0
	list, code := c.listTransactions(transaction.Query{Unfinished: byDuration})
	resp.ErrorCode = code
	slices.Sort(req.ProducerIDFilters)

	for _, d := range list {
		_, hasProducer := slices.BinarySearch(req.ProducerIDFilters, d.Producer.ID)
		switch {
		case len(states) > 0 && !states[d.State]:
		case len(req.ProducerIDFilters) > 0 && !hasProducer:
		case byDuration && kernel.Now().Sub(d.Started).Milliseconds() < req.DurationFilterMillis:
		case !matches(d.ID):
		default:
			resp.TransactionStates = append(resp.TransactionStates, kmsg.ListTransactionsResponseTransactionState{
				TransactionalID:  d.ID,
				ProducerID:       d.Producer.ID,
				TransactionState: d.State,
			})
		}
	}
}

// idFilter returns a test for whether a transactional ID matches expr. An empty expr matches all IDs. ok is false if
// expr is invalid or too long.
func idFilter(expr string) (matches func(id string) bool, ok bool) {
	if expr == "" || len(expr) > maxIDPattern {
		return func(string) bool { return true }, expr == ""
	}
	re, err := pattern.CompileLinear("^(?:" + expr + ")$")
	return func(id string) bool {
		matched, _ := re.Match(id) // a linear pattern cannot time out
		return matched
	}, err == nil
}
