package mqtt

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var (
	firstSequence = flag.Uint64("first", 1, "first seed of the comparison with Mosquitto")
	sequences     = flag.Uint64("seeds", 8, "number of sequences of the comparison with Mosquitto")
)

// Mosquitto and Trivium get the same random steps, and must answer and deliver the same after each. The steps avoid
// the differences that docs/reference/mqtt.md lists.
func TestSequencesMatchMosquitto(t *testing.T) {
	t.Parallel()
	mosquitto := harness.StartMosquitto(t, "set_tcp_nodelay true")

	for seed := *firstSequence; seed < *firstSequence+*sequences; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			root := name("fleet")
			peer, trivium := newFleet(t, mosquitto.MQTT, root), newFleet(t, shared.MQTT, root)
			var history []string

			for _, s := range drawSteps(rand.New(rand.NewPCG(seed, 0)), root) {
				want := peer.run(s, nil)
				got := trivium.run(s, want)

				history = append(history, s.text)
				if got.String() != want.String() {
					t.Fatalf("after these steps:\n%s\n\nTrivium:\n%s\n\nMosquitto:\n%s", strings.Join(history, "\n"), got, want)
				}
			}
		})
	}
}
