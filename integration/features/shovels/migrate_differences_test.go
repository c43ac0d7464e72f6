package shovels

import (
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// migrator returns a function that runs the migration with flags, and checks its exit code and its output.
func migrator(t *testing.T, source, target harness.Addresses) func(code int, flags string, want ...string) string {
	return func(code int, flags string, want ...string) string {
		t.Helper()
		args := append([]string{
			"migrate", "rabbitmq", "http://guest:guest@" + source.HTTP, "--url", "http://" + target.HTTP,
		}, strings.Fields(flags)...)
		out, got := harness.Command(t, 5*time.Minute, args...)

		for _, text := range want {
			if got != code || !strings.Contains(out, text) {
				t.Fatalf("migrate %s: got exit code %d and\n%s\nwant %d and %q", flags, got, out, code, text)
			}
		}
		return out
	}
}

func TestMigrationBringsTheDefaultQueueTypeOfAnUntouchedTenant(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, node := startSource(t), harness.Start(t)
	guest(t, source).Must(t, "PUT", "vhosts/%2F", object{"default_queue_type": "quorum"})
	_, err := dial(t, source).QueueDeclare("orders", true, false, false, false, nil)
	harness.Must(t, err)

	migrator(t, source, node.Addresses)(0, "", "Clients can switch to Trivium now.", "published with AMQP 1.0 lose properties")

	_, err = dial(t, node.Addresses).QueueDeclare("orders", true, false, false, false, nil)
	harness.Must(t, err)
}

func TestMigrationIsNotCompleteUntilADifferenceIsAccepted(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, node := startSource(t), harness.Start(t)
	old, a, migrate := guest(t, source), guest(t, node.Addresses), migrator(t, source, node.Addresses)
	old.Must(t, "PUT", "users/contractor", object{"password": "secret", "tags": "administrator"})
	a.Must(t, "PUT", "users/native", object{"password": "secret", "tags": ""})
	migrate(0, "--finish", "only in Trivium: user 'native'", "Trivium has all definitions and messages")

	old.Must(t, "PUT", "users/contractor", object{"password": "secret", "tags": ""})
	before := a.Must(t, "GET", "definitions", nil)

	migrate(0, "", "difference: user 'contractor'", "Before clients switch")
	migrate(1, "--finish", "difference: user 'contractor'", `tags: - "administrator"`, "not complete")
	migrate(0, "--finish --accept-differences", "accepted: user 'contractor'", "The migration is complete")
	if got := a.Must(t, "GET", "definitions", nil); got != before {
		t.Errorf("definitions after --accept-differences:\ngot  %s\nwant %s", got, before)
	}
	migrate(0, "--finish --overwrite", "Trivium has all definitions and messages")
}

func TestMigrationNamesAQueueThatLosesItsPolicy(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	source, node := startSource(t), harness.Start(t)

	for _, queue := range []string{"orders", "plain"} {
		_, err := dial(t, source).QueueDeclare(queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"})
		harness.Must(t, err)
	}

	guest(t, source).Must(t, "PUT", "policies/%2F/dlx",
		object{"pattern": "^orders$", "definition": object{"dead-letter-exchange": "amq.fanout"}})
	guest(t, node.Addresses).Must(t, "PUT", "policies/%2F/own",
		object{"pattern": ".*", "priority": 9, "definition": object{"max-length": 1000}})

	migrator(t, source, node.Addresses)(1, "--finish",
		`difference: queue 'orders' in tenant '/' has the effective policy 'own' (max-length=1000) in Trivium, and 'dlx'`,
		"only in Trivium: queue 'plain'", "(problems: 1)")
}
