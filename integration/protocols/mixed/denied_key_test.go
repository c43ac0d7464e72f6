package mixed

import (
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestDeniedTopicCannotBeForgedWithDots(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)

	b.API().Must(t, "PUT", "users/device", `{"password":"secret","tags":[]}`)
	b.API().Must(t, "PUT", "rules/%2F/device", `{"mqtt":[
		{"effect":"allow","access":"write","filter":"#"},
		{"effect":"deny","access":"write","filter":"admin/#"},
		{"effect":"deny","access":"write","filter":"v1.0/keys"}]}`)

	b.API().Must(t, "PUT", "exchanges/%2F/amq.topic/log", `{"topic":"all"}`)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "backend", "#")

	topics := []string{"admin.reset", "admin.users/add", "v1/0/keys", "dev/1.2/state"}
	received := make(chan string, len(topics))
	harness.WaitToken(t, b.DialMQTT(t, "subscriber").Subscribe("#", 1, func(_ mqtt.Client, m mqtt.Message) {
		received <- m.Topic()
	}))
	device := b.DialMQTT(t, "device", func(o *mqtt.ClientOptions) { o.SetUsername("device").SetPassword("secret") })

	for _, topic := range topics {
		harness.WaitToken(t, device.Publish(topic, 1, false, topic))
	}

	wait.For(t, "all messages at the MQTT subscriber", func() bool { return len(received) == len(topics) })
	if d := get(t, ch, "backend"); string(d.Body) != "dev/1.2/state" {
		t.Errorf("the queue got a message on %s, want only dev/1.2/state", d.Body)
	}
	if logged := b.API().Must(t, "GET", "logs/%2F/all/messages", nil); strings.Contains(logged, "admin") ||
		!strings.Contains(logged, "state") {
		t.Errorf("the exchange log: got %s, want only dev/1.2/state", logged)
	}
	if got := b.Discards(t)["rule_denied"]; got != 6 {
		t.Errorf("rule_denied: got %d, want 6: three messages, each for the queue and the log", got)
	}
	harness.ExpectOutput(t, 0, []string{
		"explain", "admin.reset", "--as", "device", "--url", "http://" + b.HTTP,
	}, "backend", "Dots separate levels")
}
