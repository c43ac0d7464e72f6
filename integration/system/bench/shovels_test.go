package bench

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

const (
	plantDevices = 100
	plantTopics  = "plant/#"

	uplinkBacklog = 10_000
	uplinkSingles = 1_000
)

var shovelReadings = flag.Int("shovel-readings", 100_000, "readings of which BenchmarkShovels tests a condition")

// BenchmarkShovels measures what a condition costs a shovel, and the bytes that each kind of uplink sends.
func BenchmarkShovels(b *testing.B) {
	if selected(b, "conditions") {
		isolate(b, "conditions", measureConditions)
	}
	if !selected(b, "uplinks") {
		return
	}
	for range *runs {
		for _, kind := range results.Uplinks {
			isolate(b, kind, func(b *testing.B) { measureUplink(b, kind) })
		}
	}
}

// A gateway publishes the JSON readings of a plant's devices. The battery of every tenth reading is low.
type gateway struct {
	client mqtt.Client
	random *rand.Rand
	sent   int
}

func newGateway() *gateway { return &gateway{random: rand.New(rand.NewPCG(1, 1))} }

// publish returns once count further readings are confirmed.
func (g *gateway) publish(b *testing.B, count int) {
	const window = 1000
	for ; count > 0; count -= window {
		tokens := make([]mqtt.Token, min(count, window))
		for i := range tokens {
			device, battery := g.sent%plantDevices, 20+g.random.IntN(80)
			if g.sent%10 == 0 {
				battery = 10
			}
			reading := fmt.Sprintf(`{"device":"press-%02d","time":%d,"kind":"temperature","value":%.2f,"unit":"C","battery":%d}`,
				device, 1_800_000_000_000+10*int64(g.sent)+g.random.Int64N(10), 20+60*g.random.Float64(), battery)
			tokens[i] = g.client.Publish(fmt.Sprintf("plant/press-%02d/reading", device), 1, false, reading)
			g.sent++
		}
		for _, token := range tokens {
			harness.WaitToken(b, token)
		}
	}
}

type shovelStatus struct {
	State               string
	Forwarded, Filtered int
}

func statusOfShovel(b *testing.B, node target, name string) shovelStatus {
	return harness.Get[shovelStatus](b, node.API(), "shovels/vhost/%2F/"+name)
}

// addStoppedShovel creates a shovel that collects the plant's readings until it is started.
func addStoppedShovel(b *testing.B, node target, name string, settings map[string]any) {
	value := map[string]any{"src-protocol": "mqtt", "src-topic": plantTopics}
	maps.Copy(value, settings)
	node.API().Must(b, "PUT", "parameters/shovel/%2F/"+name, map[string]any{"value": value})

	state := func() string { return statusOfShovel(b, node, name).State }
	wait.Equal(b, "the state of shovel "+name, "running", state)
	runWithPeak(b, "shovel", "stop", name, "--url", "http://"+node.HTTP)
	wait.Equal(b, "the state of shovel "+name, "stopped", state)
}

// measureConditions lets shovels with and without a condition move a backlog to a queue.
func measureConditions(b *testing.B) {
	count := *shovelReadings / 10 * 10
	rows := []struct {
		title, where string
		unmatched    int
	}{
		{results.NoCondition, "", 0},
		{"Three fields, all readings match", "kind = 'temperature' and value < 90 and battery > 5", 0},
		{"Three fields, a tenth goes to the otherwise queue", "kind = 'temperature' and value < 90 and battery > 15", count / 10},
	}

	node := triviumTarget(b, results.Trivium, harness.Binary(b))
	g := newGateway()
	g.client = node.DialMQTT(b, "gateway")

	polls := time.NewTicker(10 * time.Millisecond) // the pauses of package wait grow too long for a measurement
	defer polls.Stop()

	alternate(len(rows), func(i int) {
		name := harness.Name("rule")
		settings := map[string]any{"dest-queue": name}
		if rows[i].where != "" {
			settings["src-filter"], settings["otherwise-queue"] = map[string]any{"where": rows[i].where}, name+"-otherwise"
		}
		addStoppedShovel(b, node, name, settings)
		defer node.API().Must(b, "DELETE", "shovels/vhost/%2F/"+name, nil)
		g.publish(b, count)

		cpu, begin := node.CPU(), time.Now()
		node.API().Must(b, "POST", "shovels/vhost/%2F/"+name+"/start", nil)
		var status shovelStatus
		for status.Forwarded+status.Filtered < count && time.Since(begin) < 5*time.Minute {
			<-polls.C
			status = statusOfShovel(b, node, name)
		}
		took, used := time.Since(begin), node.CPU()-cpu

		if status.Filtered != rows[i].unmatched || status.Forwarded != count-rows[i].unmatched {
			b.Fatalf("%s: got %+v, want %d of %d readings filtered, and the others forwarded", name, status, rows[i].unmatched, count)
		}
		record(b, rows[i].title, results.Trivium, results.Figures{
			results.Rate:          float64(count) / took.Seconds(),
			results.CPUPerMessage: float64(used.Microseconds()) / float64(count),
		})
	})
}

// measureUplink sends a backlog from a plant to a topic in the centre, and then readings one at a time.
func measureUplink(b *testing.B, kind string) {
	harness.NeedProgram(b, "ss")
	plant, centre := triviumTarget(b, "plant", harness.Binary(b)), triviumTarget(b, "centre", harness.Binary(b))
	runWithPeak(b, "topic", "create", "readings", "--url", "http://"+centre.HTTP)
	runWithPeak(b, "binding", "create", "amq.topic", "readings", "--key", plantTopics, "--url", "http://"+centre.HTTP)
	addStoppedShovel(b, plant, "uplink", map[string]map[string]any{
		"MQTT":  {"dest-uri": "mqtt://" + centre.MQTT},
		"AMQP":  {"dest-uri": "amqp://" + centre.AMQP, "dest-exchange": "amq.topic"},
		"Kafka": {"dest-uri": "kafka://" + centre.Kafka, "dest-topic": "readings"},
	}[kind])

	consumer := centre.DialKafka(b, kgo.ConsumeTopics("readings"))
	receive := func(count int) {
		ctx, cancel := context.WithTimeout(b.Context(), wait.Timeout)
		defer cancel()
		for count > 0 {
			fetches := consumer.PollFetches(ctx)
			harness.Must(b, fetches.Err())
			count -= fetches.NumRecords()
		}
	}

	// Only open connections count, so the plant's answers to the gateway and to the command are left out.
	g := newGateway()
	measure := func(column string, count int, send func()) {
		before := plant.SentBytes()
		g.client = plant.DialMQTT(b, "gateway")
		send()
		g.client.Disconnect(uint(wait.Timeout.Milliseconds()))
		record(b, kind, column, results.Figures{results.BytesSent: float64(plant.SentBytes()-before) / float64(count)})
	}

	measure(results.Backlog, uplinkBacklog, func() {
		g.publish(b, uplinkBacklog)
		runWithPeak(b, "shovel", "start", "uplink", "--url", "http://"+plant.HTTP)
		receive(uplinkBacklog)
	})
	measure(results.OneAtATime, uplinkSingles, func() {
		for range uplinkSingles {
			g.publish(b, 1)
			receive(1)
		}
	})
}
