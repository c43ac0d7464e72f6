package definitions

import (
	"net/http"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestNewLimitDeadLettersToTargetsOfTheSameFile(t *testing.T) {
	for name, c := range map[string]struct{ command, arguments, keys string }{
		"apply":            {"apply --yes", "{}", "dead-letter-exchange: dlx"},
		"import":           {"import", "{}", "dead-letter-exchange: dlx"},
		"default exchange": {"apply --yes", "{}", `dead-letter-exchange: "", dead-letter-routing-key: dead`},
		"argument":         {"apply --yes", "{x-dead-letter-exchange: dlx}", ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := start(t)
			n.run(0, "apply", "queues: [{vhost: /, name: work, arguments: "+c.arguments+"}]")
			ch := n.channel("/")
			publish(t, ch, "", "work", 10)

			n.run(0, c.command, `
policies: [{vhost: /, name: limit, pattern: ^work$, definition: {max-length: 1, `+c.keys+`}}]
queues: [{vhost: /, name: dead}]
exchanges: [{vhost: /, name: dlx, type: fanout}, {vhost: /, name: next, type: fanout}]
bindings:
  - {vhost: /, source: dlx, destination: next, destination_type: exchange}
  - {vhost: /, source: next, destination: dead, destination_type: queue}`)

			wait.Equal(t, "the dead letters", 9, func() int { return length(t, ch, "dead") })
		})
	}
}

func TestLimitingAnUndeclaredQueueNeedsAConfirmation(t *testing.T) {
	n := start(t)
	ch := n.channel("/")
	publish(t, ch, "", "jobs", 5)

	for _, setting := range []string{"arguments: {x-max-length: 1}", "durable: false", "auto_delete: true"} {
		n.run(1, "apply", "queues: [{vhost: /, name: jobs, "+setting+"}]", "risk: it can discard messages", "--yes")
	}
	n.run(0, "apply", "queues: [{vhost: /, name: jobs}, {vhost: /, name: new, arguments: {x-max-length: 1}}]")

	wait.Equal(t, "the messages of the queue", 5, func() int { return length(t, ch, "jobs") })
}

func TestPasswordThatIsAVariableReferenceIsRefused(t *testing.T) {
	n := start(t)
	const file = `users: [{name: app, password: "${APP_PASSWORD}"}]`

	n.run(1, "apply", file, "not expanded")
	n.run(1, "import", file, "not expanded")
	n.API().Expect(t, http.StatusBadRequest, "PUT", "users/app", object{"password": "$(APP_PASSWORD)", "tags": ""})

	n.API().Expect(t, http.StatusNotFound, "GET", "users/app", nil)
}

func TestApplyKeepsAShovelWhoseSecretWouldBeLost(t *testing.T) {
	n := start(t)
	const file = `
parameters:
  - {vhost: /, component: shovel, name: pull, value: {src-uri: "amqp://app:hunter2@old.invalid", src-queue: q, dest-queue: q}}`
	n.run(0, "apply --yes", file)
	moved := strings.Replace(file, "hunter2@old", "REDACTED@new", 1)

	n.run(1, "apply --yes", moved, "give the secret", "nothing was changed")
	n.run(0, "import --dry-run", moved, "it is stopped")

	n.run(0, "diff", file)
}

func TestApplyChangesNothingIfItWouldExceedTheLimitOfRoutes(t *testing.T) {
	n := start(t, "--topics-max-routes", "2")
	const file = `
x-route: &route {vhost: /, topic: events, template: a/b, user: guest}
topics: [{vhost: /, name: events}]
routes:
  - {<<: *route, name: first}
  - {<<: *route, name: second}`
	const third = "\n  - {<<: *route, name: third}"

	n.run(1, "apply", file+third, "too many routes", "nothing was changed")
	n.API().Expect(t, http.StatusNotFound, "GET", "topics/%2F/events", nil)

	n.run(0, "apply", file)
	n.run(0, "import", file)
	n.run(1, "apply", file+third, "too many routes", "nothing was changed")
}
