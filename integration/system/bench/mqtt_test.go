package bench

import (
	"crypto/tls"
	"flag"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// liveWindow replaces mqttWindow in liveRows. FlashMQ has no such limit.
const liveWindow = "1000"

var liveFlags = flag.String("live", "", "further flags of mqtt-live, such as --mqtt5 or --topics 500")

// liveRows are the rows of BenchmarkPeers whose subscribers have clean sessions.
var liveRows = []loadRow{
	{"MQTT QoS 0, clean session", "mqtt-live", "--publishers 4"},
	{"MQTT QoS 0, 100 clean sessions", "mqtt-live", "--consumers 100"},
	{"MQTT QoS 1, clean session", "mqtt-live", "--publishers 4 --qos 1"},
	{"MQTT QoS 2, clean session", "mqtt-live", "--publishers 4 --qos 2"},
	{"MQTT QoS 1, shared by four clean sessions", "mqtt-live", "--publishers 4 --qos 1 --shared --consumers 4"},
}

// flashMQBinary returns the FlashMQ to compare with, or "" if there is none.
func flashMQBinary() string {
	if *baseline != "" {
		return ""
	}
	return os.Getenv(results.FlashMQVariable)
}

func brokerTarget(name string, b *harness.Broker) target {
	return target{name: name, Addresses: b.Addresses, Process: &b.Process}
}

// mqttPeers starts Mosquitto with a window, and FlashMQ if there is one. Neither discards a message of these benchmarks.
func mqttPeers(b *testing.B, window string) []target {
	mosquitto := harness.StartMosquitto(b, "persistence true", "max_inflight_messages "+window, "max_queued_messages 0")
	peers := []target{brokerTarget(results.Mosquitto, mosquitto)}
	if bin := flashMQBinary(); bin != "" {
		flashMQ := harness.StartFlashMQ(b, bin, "max_qos_msg_pending_per_client 65535", "max_qos_bytes_pending_per_client 268435456",
			"client_max_write_buffer_size 67108864", "client_initial_buffer_size 65536")
		peers = append(peers, brokerTarget(results.FlashMQ, flashMQ))
	}
	return peers
}

// measureLiveRows measures liveRows on brokers of their own.
func measureLiveRows(b *testing.B) {
	if !slices.ContainsFunc(liveRows, func(row loadRow) bool { return selected(b, row.title) }) {
		return
	}

	start := func(name, bin string) target {
		return brokerTarget(name, harness.StartBinary(b, bin, "--log-level", "warn", "--mqtt-max-in-flight-v3", liveWindow))
	}
	brokers := []target{start(results.Trivium, harness.Binary(b))}
	if *baseline != "" {
		brokers = append(brokers, start(results.Baseline, *baseline))
	} else {
		brokers = append(brokers, mqttPeers(b, liveWindow)...)
	}

	for _, row := range liveRows {
		row.args = "--batch 64 " + row.args + " " + *liveFlags
		measureRow(b, row, brokers)
	}
}

// deviceBroker is a broker with a plain listener, and one with TLS.
type deviceBroker struct {
	name  string
	start func(*testing.B, *harness.Authority) (broker *harness.Broker, secure string)
}

func triviumForDevices(name, bin string) deviceBroker {
	return deviceBroker{name, func(b *testing.B, authority *harness.Authority) (*harness.Broker, string) {
		secure := ports.Address(b)
		cert, key := authority.Server("bench")
		return harness.StartBinary(b, bin, "--log-level", "warn", "--mqtt-tls-listen", secure, "--tls-cert", cert, "--tls-key", key), secure
	}}
}

func mosquittoForDevices(b *testing.B, authority *harness.Authority) (*harness.Broker, string) {
	secure := ports.Address(b)
	host, port, err := net.SplitHostPort(secure)
	harness.Must(b, err)
	cert, key := authority.Server("bench")
	return harness.StartMosquitto(b, "log_type error", "listener "+port+" "+host, "certfile "+cert, "keyfile "+key), secure
}

func flashMQForDevices(b *testing.B, authority *harness.Authority) (*harness.Broker, string) {
	secure := ports.Address(b)
	cert, key := authority.Server("bench")
	return harness.StartFlashMQ(b, flashMQBinary(), harness.FlashMQListener(b, secure, "fullchain "+cert, "privkey "+key)), secure
}

// BenchmarkDevices measures what it costs a new broker that devices create persistent sessions and resume them, with and
// without TLS.
func BenchmarkDevices(b *testing.B) {
	brokers := []deviceBroker{triviumForDevices(results.Trivium, harness.Binary(b)), {results.Mosquitto, mosquittoForDevices}}
	if *baseline != "" {
		brokers[1] = triviumForDevices(results.Baseline, *baseline)
	}
	if flashMQBinary() != "" {
		brokers = append(brokers, deviceBroker{results.FlashMQ, flashMQForDevices})
	}

	authority := harness.NewAuthority(b)
	trust := authority.Trust()
	trust.CurvePreferences = []tls.CurveID{tls.X25519, tls.CurveP256} // so that all brokers make the same key exchange
	for _, transport := range []string{"TCP", "TLS"} {
		if !selected(b, transport) {
			continue
		}

		alternate(len(brokers), func(i int) {
			isolate(b, transport, func(b *testing.B) {
				broker, secure := brokers[i].start(b, authority)
				dial := func() (net.Conn, error) { return net.Dial("tcp", broker.MQTT) }
				if transport == "TLS" {
					dial = func() (net.Conn, error) { return tls.Dial("tcp", secure, trust) }
				}

				record(b, transport+": create", brokers[i].name, measureDevices(b, broker, dial, false))
				resumed := measureDevices(b, broker, dial, true)
				delete(resumed, results.MemoryPerDevice) // the broker reuses the memory of the first connections
				record(b, transport+": resume", brokers[i].name, resumed)
			})
		})
	}
}

// measureDevices connects the devices, and disconnects them after the measurement. resume says that their sessions exist.
func measureDevices(b *testing.B, broker *harness.Broker, dial func() (net.Conn, error), resume bool) results.Figures {
	cpu, memory := broker.CPU(), broker.AnonymousMemory()
	conns := make([]net.Conn, *deviceCount)
	var connecting sync.WaitGroup
	for first := range concurrentLogins {
		connecting.Go(func() {
			for i := first; i < len(conns); i += concurrentLogins {
				conn, err := dial()
				harness.Must(b, err)
				conns[i] = conn
				logInDevice(b, conn, fmt.Sprint("device-", i), resume)
			}
		})
	}
	connecting.Wait()
	if b.Failed() {
		b.FailNow()
	}

	awaitQuiet(broker)
	figures := results.Figures{
		results.CPUPerDevice:    float64((broker.CPU() - cpu).Microseconds()) / float64(len(conns)),
		results.MemoryPerDevice: float64(broker.AnonymousMemory()-memory) / 1024 / float64(len(conns)),
	}

	for _, conn := range conns {
		harness.Must(b, conn.Close())
	}
	awaitQuiet(broker)
	return figures
}

func logInDevice(b *testing.B, conn net.Conn, id string, resume bool) {
	device := wiretest.NewClient(b, conn, wire.V311)
	answer, err := device.Handshake(wiretest.ConnectRequest{Version: wire.V311, ClientID: id})
	harness.Must(b, err)
	if answer.Code != wire.Success || answer.SessionPresent != resume {
		b.Fatalf("got the CONNACK %+v for %s, want success, and a session only on resumption", answer, id)
	}
	if !resume {
		device.Subscribe(wire.Filter{Name: "dev/" + id + "/cmd", QoS: 1})
	}
}

// awaitQuiet waits until a broker has used next to no CPU time for half a second.
func awaitQuiet(broker *harness.Broker) {
	for before := -time.Hour; broker.CPU()-before > 20*time.Millisecond; <-time.After(time.Second / 2) {
		before = broker.CPU()
	}
}
