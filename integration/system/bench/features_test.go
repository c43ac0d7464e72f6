package bench

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var (
	featureScale = flag.Float64("scale", 1, "factor for the sizes in BenchmarkFeatures")
	withoutPeers = flag.Bool("without-peers", false, "measure only Trivium in BenchmarkFeatures")
)

const (
	featureRoundTrip = 2 * time.Millisecond
	// featureBudget is the time after which a size of a scenario is not repeated.
	featureBudget = time.Second
	// featureLimit bounds one run of a scenario.
	featureLimit = 3 * time.Minute
)

// feature is a scenario of BenchmarkFeatures. It times several operations, which share its set-up.
type feature struct {
	name string
	size int    // the usual one
	peer string // empty if no peer has the feature
	run  func(r *featureRun, n int)
}

// featureSite is a broker on which scenarios run.
type featureSite struct {
	name string
	// The timed clients use the follower. Queues are declared at the leader, because RabbitMQ leads a queue where it is
	// declared.
	leader, follower harness.Addresses
	binary           string // of Trivium; empty for a peer
}

// BenchmarkFeatures times features at a usual size and at ten times that, on three nodes with delayed links. It
// compares them with RabbitMQ and Mosquitto, or with the build that -baseline names. -only selects scenarios. It needs root.
func BenchmarkFeatures(b *testing.B) {
	chosen := slices.Concat(amqpFeatures, amqp10Features, stompFeatures, mqttFeatures, kafkaFeatures, httpFeatures, commandFeatures)
	chosen = slices.DeleteFunc(chosen, func(f feature) bool { return !selected(b, f.name) })

	brokers := []string{results.Trivium, results.RabbitMQ, results.Mosquitto}
	if *baseline != "" {
		brokers = []string{results.Trivium, results.Baseline}
	} else if *withoutPeers {
		brokers = brokers[:1]
	}

	// One broker runs at a time, because even an idle cluster takes a share of a small machine.
	for _, broker := range brokers {
		isPeer := broker == results.RabbitMQ || broker == results.Mosquitto
		list := slices.DeleteFunc(slices.Clone(chosen), func(f feature) bool { return isPeer && f.peer != broker })
		if len(list) == 0 {
			continue
		}

		b.Run(broker, func(b *testing.B) {
			site := startFeatureSite(b, broker)
			for _, f := range list {
				b.Run(f.name, func(b *testing.B) {
					size := max(int(float64(f.size)**featureScale), 1)
					site.repeat(b, f, size, results.UsualTime)
					site.repeat(b, f, 10*size, results.TenfoldTime)
				})
			}
		})
	}
}

func startFeatureSite(b *testing.B, broker string) featureSite {
	site := featureSite{name: broker}
	var c *distantCluster
	switch broker {
	case results.Mosquitto:
		m := harness.StartMosquitto(b, "persistence true", "max_inflight_messages 0", "max_queued_messages 0",
			"set_tcp_nodelay true", "log_type error")
		site.leader, site.follower = m.Addresses, m.Addresses
		return site
	case results.RabbitMQ:
		c = distantRabbitMQ(b, harness.RabbitMQConfig{STOMP: true, Management: true})
	case results.Baseline:
		site.binary = *baseline
		c = distantTrivium(b, site.binary)
	default:
		site.binary = harness.Binary(b)
		c = distantTrivium(b, site.binary)
	}

	c.prepare(b, featureRoundTrip)
	site.leader, site.follower = c.leader.Addresses, c.followers[0]
	return site
}

// repeat runs a scenario at one size -runs times, or until featureBudget is used up.
func (s featureSite) repeat(b *testing.B, f feature, size int, figure results.Figure) {
	begin := time.Now()
	for run := 0; run < *runs && time.Since(begin) < featureBudget; run++ {
		isolate(b, fmt.Sprint(size), func(b *testing.B) {
			ctx, cancel := context.WithTimeout(b.Context(), featureLimit)
			defer cancel()
			r := &featureRun{B: b, featureSite: s, ctx: ctx, scenario: f.name, size: size, figure: figure, tenant: harness.Name("t")}
			if s.name != results.Mosquitto {
				r.createTenant()
			}
			f.run(r, size)
		})
	}
}

// featureRun is one run of a scenario, in a tenant of its own. Its methods end the benchmark on an error, so only the
// benchmark's goroutine may call them.
type featureRun struct {
	*testing.B
	featureSite
	ctx      context.Context
	tenant   string
	scenario string
	size     int
	figure   results.Figure
}

func (r *featureRun) must(err error) {
	r.Helper()
	harness.Must(r, err)
}

func (r *featureRun) createTenant() {
	r.call("PUT", "vhosts/{tenant}", `{}`)
	r.call("PUT", "permissions/{tenant}/"+harness.ClusterUser, `{"configure":".*","write":".*","read":".*"}`)
	r.Cleanup(func() { _, _ = r.api().Try("DELETE", "vhosts/"+r.tenant, nil) }) // a scenario may have deleted it
}

// measure records how long an operation takes. N in its title stands for the size.
func (r *featureRun) measure(title string, operation func()) { r.measureAs(r.name, title, operation) }

func (r *featureRun) measureAs(broker, title string, operation func()) {
	begin := time.Now()
	operation()
	figures := results.Figures{r.figure: 1000 * time.Since(begin).Seconds()}
	if r.figure == results.UsualTime {
		figures[results.UsualSize] = float64(r.size)
	}
	record(r.B, r.scenario+": "+title, broker, figures)
}

// await repeats a check without a pause that would count.
func (r *featureRun) await(what string, isDone func() bool) {
	for !isDone() {
		select {
		case <-r.ctx.Done():
			r.Fatalf("timed out waiting for %s", what)
		case <-time.After(time.Millisecond):
		}
	}
}

func (r *featureRun) api() harness.API {
	api := r.follower.API().As(harness.ClusterUser, harness.ClusterPassword)
	api.Timeout = featureLimit
	return api
}

// call sends a request to the follower's HTTP API. {tenant} in the path stands for the run's tenant.
func (r *featureRun) call(method, path string, body any) string {
	r.Helper()
	return r.api().Must(r, method, strings.ReplaceAll(path, "{tenant}", r.tenant), body)
}

// command runs `trivium` against the follower, and returns its output. input may be nil.
func (r *featureRun) command(input io.Reader, args ...string) string {
	r.Helper()
	return r.execute(input, r.binary, append(args, "--tenant", r.tenant)...)
}

func (r *featureRun) execute(input io.Reader, program string, args ...string) string {
	r.Helper()
	cmd := exec.CommandContext(r.ctx, program, args...)
	cmd.Stdin = input
	cmd.Env = append(os.Environ(), apiclient.EnvURL+"=http://"+r.follower.HTTP,
		apiclient.EnvUser+"="+harness.ClusterUser, apiclient.EnvPassword+"="+harness.ClusterPassword)

	out, err := cmd.CombinedOutput()
	if err != nil {
		r.Fatalf("%s %q: %v: %.2000s", program, args, err, out)
	}
	return string(out)
}

// expect fails unless a text contains a part.
func (r *featureRun) expect(text, part string) {
	r.Helper()
	if !strings.Contains(text, part) {
		r.Fatalf("got %.300q, want %q in it", text, part)
	}
}

// numbered returns n names. format has a verb for their numbers, which begin with 0.
func numbered(format string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf(format, i))
	}
	return names
}

// The scenarios with idle consumers time one consumer that takes this backlog.
const (
	backlogMessages = 1000
	backlogBytes    = 10 << 10
	backlogPrefetch = 250
	besideIdle      = "Take 1,000 messages of 10 KiB beside N idle consumers"
	withoutIdle     = "The same without idle consumers"
)
