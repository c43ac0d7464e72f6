package mixed

import (
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/harness"
)

func TestDeniedTopicCannotBeForgedWithDots(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	b.API().Must(t, "PUT", "users/device", `{"password":"secret","tags":[]}`)
	b.API().Must(t, "PUT", "mqtt-permissions/%2F/device", `{"rules":[
		{"effect":"allow","access":"write","filter":"#"},
		{"effect":"deny","access":"write","filter":"admin/#"},
		{"effect":"deny","access":"write","filter":"v1.0/keys"}]}`)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "backend", "#")

	for _, topic := range []string{"admin.reset", "admin.users/add", "v1/0/keys", "dev/1.2/state"} {
		device := b.DialMQTT(t, harness.Name("device"), func(o *mqtt.ClientOptions) { o.SetUsername("device").SetPassword("secret") })
		device.Publish(topic, 1, false, topic).WaitTimeout(harness.Timeout) // a refusal may close the connection
	}
	if d := get(t, ch, "backend"); string(d.Body) != "dev/1.2/state" {
		t.Errorf("the queue got a message on %s, want only dev/1.2/state", d.Body)
	}
}
