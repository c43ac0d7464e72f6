package console

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func runBrowserScript(t *testing.T, script string) {
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "amqplib", "mqtt", "kafkajs"} {
		harness.NeedNode(t, pkg)
	}
	t.Parallel()
	b := harness.Start(t)
	harness.Client(t, 5*time.Minute, "node", script, b.HTTP, b.AMQP, b.MQTT, b.Kafka)
}

// TestBrowserFollowsMessage follows an MQTT message into two queues and a Kafka topic, and through a
// retry to a dead-letter queue; see integration/support/clients/console_find.js.
func TestBrowserFollowsMessage(t *testing.T) { runBrowserScript(t, "console_find.js") }

// TestBrowserOffersWhatApplies checks the actions of each kind of object, and the size of the menu; see
// integration/support/clients/console_actions.js.
func TestBrowserOffersWhatApplies(t *testing.T) { runBrowserScript(t, "console_actions.js") }

// TestBrowserBindsBranchOfTopicTree goes from the topic tree to a record in a Kafka topic, and checks the
// list of problems, the contrast and the phone layout; see integration/support/clients/console_tree.js.
func TestBrowserBindsBranchOfTopicTree(t *testing.T) {
	harness.NeedNode(t, "axe-core")
	runBrowserScript(t, "console_tree.js")
}
