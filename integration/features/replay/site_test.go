// Package replay tests the repair of stored messages: replays, export and load, and what searches find.
package replay

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// A site is a node, with a channel that has confirms.
type site struct {
	harness.Addresses
	t     *testing.T
	ch    *amqp.Channel
	other harness.Addresses // another node if there is one; only onOneNodeAndThree sets it
}

// onOneNodeAndThree runs a test on both. args are further arguments of the nodes.
func onOneNodeAndThree(t *testing.T, test func(t *testing.T, s *site), args ...string) {
	slow.Skip(t)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			cluster := harness.StartCluster(t, harness.ClusterConfig{
				Nodes:      nodes,
				Guest:      true,
				DataGroups: min(nodes, 2),
				Args:       append([]string{"--cluster-heartbeat", "3s"}, args...), // makes elections rare on a busy machine
			})
			s := connect(t, cluster.Nodes[0].Addresses)
			s.other = cluster.Nodes[nodes-1].Addresses
			test(t, s)
		})
	}
}

func start(t *testing.T, queues ...string) *site {
	slow.Skip(t)
	return connect(t, harness.Start(t).Addresses, queues...)
}

func connect(t *testing.T, at harness.Addresses, queues ...string) *site {
	s := &site{Addresses: at, t: t}
	_, s.ch = at.DialAMQP(t)
	harness.Must(t, s.ch.Confirm(false))
	for _, queue := range queues {
		s.declare(queue, nil)
	}
	return s
}

func (s *site) declare(queue string, arguments amqp.Table) {
	s.t.Helper()
	_, err := s.ch.QueueDeclare(queue, true, false, false, false, arguments)
	harness.Must(s.t, err)
}

func (s *site) bind(queue, exchange, key string) {
	s.t.Helper()
	harness.Must(s.t, s.ch.QueueBind(queue, key, exchange, false, nil))
}

// try runs trivium at the site. It returns the standard output, and the error output after it in all.
func (s *site) try(input string, args ...string) (output, all string, err error) {
	switch {
	case args[0] != "pub" && args[0] != "sub":
		args = append(args, "--url", "http://"+s.HTTP)
	case slices.Contains(args, "mqtt"):
		args = append(args, "--server", s.MQTT)
	case slices.Contains(args, "kafka"):
		args = append(args, "--server", s.Kafka)
	default:
		args = append(args, "--server", s.AMQP)
	}

	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), harness.Binary(s.t), args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &stdout, &stderr
	err = cmd.Run()
	return stdout.String(), stdout.String() + stderr.String(), err
}

// run returns the standard output of a command that must succeed.
func (s *site) run(input string, args ...string) string {
	s.t.Helper()
	output, all, err := s.try(input, args...)
	if err != nil {
		s.t.Fatalf("%v: %v\n%s", args, err, all)
	}
	return output
}

// expect runs a command whose arguments have no spaces, and checks its outcome and its output.
func (s *site) expect(succeeds bool, input, command string, want ...string) {
	s.t.Helper()
	_, all, err := s.try(input, strings.Fields(command)...)
	if (err == nil) != succeeds {
		s.t.Fatalf("%s: got the error %v, want success: %t\n%s", command, err, succeeds, all)
	}
	for _, text := range want {
		if !strings.Contains(all, text) {
			s.t.Errorf("%s: got %q, want %q in it", command, all, text)
		}
	}
}

type stored struct {
	Key        string
	MQTTTopic  string `json:"mqtt_topic"`
	Payload    string
	Timestamp  int64
	Arrived    int64
	Properties struct {
		Expiration string
		Headers    map[string]any
	}
}

func (s *site) export(name string, conditions ...string) string {
	s.t.Helper()
	return s.run("", append([]string{"topic", "search", name, "--limit", "0", "-o", "json"}, conditions...)...)
}

func (s *site) search(name string, conditions ...string) (found []stored) {
	s.t.Helper()
	harness.Must(s.t, json.Unmarshal([]byte(s.export(name, conditions...)), &found))
	return found
}

// expectPayloads checks the payloads that a search finds, which want separates by spaces.
func (s *site) expectPayloads(want, name string, conditions ...string) {
	s.t.Helper()
	var got []string
	for _, m := range s.search(name, conditions...) {
		got = append(got, m.Payload)
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("search of %s %v: got %q, want %q", name, conditions, got, want)
	}
}

// take returns the next message of a queue, unacknowledged.
func (s *site) take(queue string) (d amqp.Delivery) {
	s.t.Helper()
	wait.Equal(s.t, "whether "+queue+" has a message", true, func() (ok bool) {
		d, ok, _ = s.ch.Get(queue, false)
		return ok
	})
	return d
}

// messages returns the number of a queue's ready and unacknowledged messages.
func (s *site) messages(queue string) int {
	s.t.Helper()
	return harness.Get[struct{ Messages int }](s.t, s.API(), "queues/%2F/"+queue).Messages
}

func (s *site) awaitMessages(queue string, want int) {
	s.t.Helper()
	wait.Equal(s.t, "the messages of "+queue, want, func() int { return s.messages(queue) })
}

type shovelStatus struct {
	State     string
	Forwarded int
	Refused   int
}

func (s *site) shovel(name string) (status shovelStatus) {
	if body, err := s.API().Try(http.MethodGet, "shovels/vhost/%2F/"+name, nil); err == nil {
		_ = json.Unmarshal([]byte(body), &status) // the caller waits for a state
	}
	return status
}

func numbers(count int) string {
	var lines strings.Builder
	for i := range count {
		fmt.Fprintln(&lines, i)
	}
	return lines.String()
}
