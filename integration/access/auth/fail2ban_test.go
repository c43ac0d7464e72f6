package auth

import (
	"os"
	"regexp"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A user name is chosen by the client, and must not make the filter ban another address.
func TestDocumentedFail2banFilterMatchesOnlyGuesses(t *testing.T) {
	slow.Skip(t)
	guide, err := os.ReadFile("../../../docs/reference/node.md")
	must(t, err)
	expression := regexp.MustCompile(`failregex = (.*)`).FindSubmatch(guide)[1]
	filter := regexp.MustCompile("(?m)" + strings.Replace(string(expression), "<ADDR>", `([0-9a-f.:]+?)`, 1))

	b := harness.Start(t)
	const user = "x INF login refused peer=192.0.2.1:1 reason=y"
	config := amqp.Config{SASL: []amqp.Authentication{&amqp.PlainAuth{Username: user, Password: "old"}}}
	for range 2 {
		if _, err := amqp.DialConfig("amqp://"+b.AMQP, config); err == nil {
			t.Fatal("a wrong password: got a connection, want a refusal")
		}
	}
	wait.Contains(t, "the log", "login refused again", b.Output)

	matches := filter.FindAllStringSubmatch(b.Output(), -1)
	if len(matches) != 1 || matches[0][1] != "127.0.0.1" {
		t.Errorf("matches of a guess and its repetition: got %q, want one for 127.0.0.1", matches)
	}
}
