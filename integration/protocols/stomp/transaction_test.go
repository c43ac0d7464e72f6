package stomp

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestTransactionTakesEffectOnlyAtItsCommit(t *testing.T) {
	c, jobs, results := dial(t, shared), harness.Name("jobs"), harness.Name("results")
	c.publish(results, "first")
	c.fill(jobs, 2)
	c.subscribe(jobs, "ack", "client-individual")

	for i, job := range c.messages(2) {
		id := []string{"aborted", "committed"}[i]
		c.call("BEGIN", "transaction", id)
		c.send("SEND", id, "destination", results, "transaction", id, "receipt", "send-"+id)
		c.send("ACK", "", "id", job.Headers["ack"], "transaction", id, "receipt", "ack-"+id)
	}
	c.expectNothing()
	want(t, "results before the commit", ready(t, shared, results), 1)

	c.call("ABORT", "transaction", "aborted")
	c.send("COMMIT", "", "transaction", "committed", "receipt", "commit")
	c.send("DISCONNECT", "", "receipt", "disconnect")

	for _, id := range []string{"send-committed", "ack-committed", "commit", "disconnect"} {
		want(t, "receipt", c.expect("RECEIPT").Headers["receipt-id"], id)
	}
	want(t, "results", ready(t, shared, results), 2)
	awaitReady(t, shared, jobs, 1)
}

func TestFailedTransactionPublishesNothingAndKeepsItsJob(t *testing.T) {
	full := harness.Name("full")
	dial(t, shared).publish(full, "x", "x-max-length", "1", "x-overflow", "reject-publish")

	for name, tc := range map[string]struct {
		frame     []string
		errors    []string
		published int
	}{
		"refused frame":    {[]string{"SEND", "destination", "/topic/a/b"}, []string{"Invalid destination", "Bad transaction"}, 0},
		"missing exchange": {[]string{"SEND", "destination", "/exchange/missing"}, []string{"not_found"}, 0},
		"unknown ack":      {[]string{"ACK", "id", "unknown"}, []string{"Subscription not found"}, 0},
		// As in AMQP, a failure of the log can leave a part of the messages stored.
		"full queue": {[]string{"SEND", "destination", full}, []string{"precondition_failed"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			c, jobs, results := dial(t, shared), harness.Name("jobs"), harness.Name("results")
			c.publish(results, "first")
			c.publish(jobs, "job")
			c.subscribe(jobs, "ack", "client")

			c.call("BEGIN", "transaction", "t")
			c.send("ACK", "", "id", c.expect("MESSAGE").Headers["ack"], "transaction", "t")
			c.send("SEND", "result", "destination", results, "transaction", "t")
			c.send(tc.frame[0], "", append(tc.frame[1:], "transaction", "t")...)
			c.send("COMMIT", "", "transaction", "t", "receipt", "commit")

			for _, message := range tc.errors {
				c.expectError(message)
			}
			harness.Must(t, c.socket.Close())
			awaitReady(t, shared, jobs, 1)
			awaitReady(t, shared, results, 1+tc.published)
		})
	}
}
