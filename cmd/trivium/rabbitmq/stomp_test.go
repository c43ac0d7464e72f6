package rabbitmq

import (
	"strings"
	"testing"
)

func TestSTOMPSettingsFollowRabbitMQsListeners(t *testing.T) {
	if got := stompSettings(listenerPorts{"amqp": 5672, "http/web-mqtt": 15675}); got != nil {
		t.Errorf("without STOMP: got %q, want no lines", got)
	}

	got := strings.Join(stompSettings(listenerPorts{"stomp": 61000, "https/web-stomp": 0}), "\n")
	want := "\n  stomp.listen: 0.0.0.0:61000\n  stomp.wss_listen: 0.0.0.0:15673\n  stomp.ws_origins: [ORIGIN, ...]"
	if !strings.Contains(got, want) || strings.Contains(got, "*") {
		t.Errorf("got %q, want it to contain %q and no wildcard", got, want)
	}
}
