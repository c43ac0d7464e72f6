package mqtt

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// mosquittoWindow is the default of Mosquitto's max_inflight_messages, and the Receive Maximum of its clients.
const mosquittoWindow = 20

// This is what `mosquitto_sub -q 1 -t 'home/#'` does beside a busy fleet. The node must not read the queued MQTT 3 packet as one
// of MQTT 5, which would take the first byte of the payload for a length.
func TestQoS0BehindAFullWindowOfRetainedMessagesDoesNotCrashTheNode(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		const retained = 2 * mosquittoWindow
		home := name("home")
		sensor := open(t, shared, clean(version))
		for i := range retained {
			sensor.retain(1, fmt.Sprint(home, "/", i), "on")
		}

		req := clean(version)
		req.ReceiveMaximum = mosquittoWindow
		dashboard := open(t, shared, req)
		dashboard.mustSubscribe(home+"/#", 1)
		window := slices.Repeat([]string{"on"}, mosquittoWindow)
		held := dashboard.WantMessages(false, window...)

		sensor.Send(packet(version, 0, 0, home+"/kitchen", "21.5"))

		dashboard.WantMessages(false, "21.5")
		for _, m := range held {
			dashboard.Puback(m, wire.Success)
		}
		dashboard.WantMessages(true, window...)
	})
}

// A device with MQTT-C's example buffers fails if it gets more than 44 messages before it has acknowledged one.
func TestMQTT3DeviceGetsItsBacklogTwentyAtATime(t *testing.T) {
	topic, session := name("commands"), persistent(wire.V311, name("valve"))
	device := open(t, shared, session)
	device.mustSubscribe(topic, 1)
	device.Disconnect()
	backend := open(t, shared, clean(wire.V311))
	backend.burst(100, func(int) (string, byte) { return topic, 1 })
	for range 100 {
		backend.Want(wire.Puback)
	}

	device = open(t, shared, session)

	device.WantMessages(true, series(0, firstWindow)...)
	for window := range slices.Chunk(series(firstWindow, 100), mosquittoWindow) {
		held := device.WantMessages(false, window...)
		device.Ping()
		for _, m := range held {
			device.Puback(m, wire.Success)
		}
	}
}

// Over MQTT 3, Mosquitto acknowledges and drops the QoS 2 messages beyond its window.
func TestMosquittoBridgePassesOnABurstWithQoS2(t *testing.T) {
	harness.NeedProgram(t, "mosquitto")
	t.Parallel()
	centre := harness.Start(t)
	backend := open(t, centre.Addresses, clean(wire.V311))
	backend.retain(1, "commands/lamp", "subscribed")
	edge := harness.StartMosquitto(t, "connection centre", "address "+centre.MQTT, "topic commands/# in 2")
	lamp := open(t, edge.Addresses, clean(wire.V311))
	lamp.mustSubscribe("commands/#", 0)
	lamp.WantMessages(false, "subscribed")

	backend.burst(100, func(int) (string, byte) { return "commands/lamp", 2 })

	lamp.WantMessages(false, series(0, 100)...)
}
