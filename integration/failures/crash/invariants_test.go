package crash

import (
	"fmt"
	"os"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/codebase/mutants"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Clients cannot see an early confirm unless the node crashes at that moment. The invariants show it at once.
func TestInvariantsCatchAnEarlyConfirm(t *testing.T) {
	slow.Skip(t)
	const mutant = "confirm-before-commit"
	b, err := harness.NewBroker(mutants.CheckedBroker(t, mutant), t.TempDir())
	harness.Must(t, err)
	b.Env = append(os.Environ(), "SELECTED_MUTANT="+mutant)
	defer b.Kill()

	if b.Start() == nil { // the broker's own writes may breach it first
		_, ch := b.DialAMQP(t)
		_, _ = ch.QueueDeclare("jobs", true, false, false, false, nil)
		_ = ch.Confirm(false)
		_ = ch.Publish("", "jobs", false, false, amqp.Publishing{Body: []byte("job")})
	}

	// This is the error that fails each test whose broker has crashed.
	wait.Contains(t, "the broker's crash", "invariant violated: a proposal succeeds", func() string {
		return fmt.Sprint(b.Crashes())
	})
}
