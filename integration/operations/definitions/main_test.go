// Package definitions tests diff, apply and import of definitions files against the real binary.
package definitions

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type object = map[string]any

const pruneAll = "--prune=users,roles,rights,policies,routes,shovels,bindings"

// node is a broker of one test.
type node struct {
	*harness.Broker
	t *testing.T
}

func start(t *testing.T, args ...string) node {
	t.Parallel()
	return node{harness.Start(t, args...), t}
}

// writeFile returns the path of a new file with a text, or with the JSON form of another value.
func writeFile(t *testing.T, content any) string {
	text, isText := content.(string)
	if !isText {
		encoded, err := json.Marshal(content)
		harness.Must(t, err)
		text = string(encoded)
	}

	path := filepath.Join(t.TempDir(), "definitions")
	harness.Must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// run runs `trivium definitions` with a command, which may have flags, and a file. It checks the exit code and
// that the output has some texts.
func (n node) run(code int, command string, content any, want ...string) string {
	n.t.Helper()
	args := append(strings.Fields("definitions "+command), writeFile(n.t, content), "--url", "http://"+n.HTTP)
	return harness.ExpectOutput(n.t, code, args, want...)
}

func (n node) trivium(command string, want ...string) string {
	n.t.Helper()
	return harness.ExpectOutput(n.t, 0, append(strings.Fields(command), "--url", "http://"+n.HTTP), want...)
}

func (n node) export() string { return n.API().Must(n.t, "GET", "definitions", nil) }

func (n node) channel(tenant string) *amqp.Channel {
	conn, err := amqp.DialConfig("amqp://guest:guest@"+n.AMQP, amqp.Config{Vhost: tenant})
	harness.Must(n.t, err)
	n.t.Cleanup(func() { conn.Close() })

	ch, err := conn.Channel()
	harness.Must(n.t, err)
	harness.Must(n.t, ch.Confirm(false))
	return ch
}

func publish(t *testing.T, ch *amqp.Channel, exchange, key string, count int) {
	for i := range count {
		harness.PublishConfirmed(t, ch, exchange, key, amqp.Publishing{Body: fmt.Append(nil, i), DeliveryMode: amqp.Persistent})
	}
}

func length(t *testing.T, ch *amqp.Channel, queue string) int {
	q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
	harness.Must(t, err)
	return q.Messages
}

// awaitProblem waits until the problems with definitions.file contain a text. An empty text waits for none.
func awaitProblem(t *testing.T, api harness.API, text string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("the problem with definitions.file is %q", text), func() bool {
		list, err := api.Problems()
		found := ""
		for _, p := range list {
			if p.Kind == "definitions_file" {
				found += p.Message
			}
		}
		return err == nil && strings.Contains(found, text) && (text != "" || found == "")
	})
}
