package clustertest

import (
	"net/http"
	"testing"
	"time"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func Options311(n *harness.Node, id string) *mqtt311.ClientOptions {
	return mqtt311.NewClientOptions().AddBroker("tcp://" + n.MQTT).SetClientID(id).SetCleanSession(false).
		SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword).SetProtocolVersion(4).
		SetKeepAlive(10 * time.Second).SetPingTimeout(10 * time.Second).SetStore(mqtt311.NewOrderedMemoryStore())
}

// Done waits for an MQTT 3.1.1 operation to succeed.
func Done(t *testing.T, token mqtt311.Token) {
	t.Helper()
	if !token.WaitTimeout(RecoveryTimeout) {
		t.Fatal("MQTT operation timed out")
	}
	harness.Must(t, token.Error())
}

// NotReady reports whether the node's readiness check returns 503.
func NotReady(n *harness.Node) bool {
	resp, _ := n.API().Anonymous().Send(http.MethodGet, "/health/ready", nil) // the node may be down
	return resp.Status == http.StatusServiceUnavailable
}

// ConnectRaw sends the CONNECT of MQTT 3.1.1 and waits for nothing. With an id the session is kept.
func ConnectRaw(t *testing.T, n *harness.Node, id string) *wiretest.Client {
	t.Helper()
	conn := wiretest.Dial(t, n.MQTT, wire.V311)

	conn.Timeout = max(conn.Timeout, RecoveryTimeout)
	req := wiretest.ConnectRequest{
		Version:     wire.V311,
		ClientID:    id,
		Clean:       id == "",
		HasUser:     true,
		User:        harness.ClusterUser,
		HasPassword: true,
		Password:    []byte(harness.ClusterPassword),
	}

	conn.Send(req.Append(nil))
	return conn
}

func ClusterLogin(o *mqtt311.ClientOptions) {
	o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword)
}
