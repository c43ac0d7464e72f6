package shovels

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// unreliableEndpoint fails, hangs and drops connections. Its messages are a key and a number.
type unreliableEndpoint struct {
	t        *testing.T
	verifier *webhooks.Webhook
	requests atomic.Int64
	stalled  atomic.Bool // it accepts messages, and does not say so

	mu       sync.Mutex
	next     map[int]int // by key, the first number that it has not accepted
	accepted int
	repeats  int
	ids      map[string]string // by body
	bodies   map[string]string // by ID
}

func (e *unreliableEndpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	if err := e.verifier.Verify(body, r.Header); err != nil {
		e.t.Errorf("message %s: %v", body, err)
	}

	n := e.requests.Add(1)
	fails := n%97 == 0
	e.record(string(body), r.Header.Get("Webhook-Id"), !fails)
	switch {
	case fails:
		w.WriteHeader(http.StatusInternalServerError)
	case n%401 == 0 || e.stalled.Load():
		<-r.Context().Done()
	case n%151 == 0:
		panic(http.ErrAbortHandler)
	}
}

// record checks that a message has its one ID, and that the earlier ones of its key were accepted.
func (e *unreliableEndpoint) record(body, id string, accept bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if known, ok := e.ids[body]; ok && known != id {
		e.t.Errorf("message %s: got the ID %s, want %s as before", body, id, known)
	}
	if known, ok := e.bodies[id]; ok && known != body {
		e.t.Errorf("message %s: got the ID of %s, want its own", body, known)
	}
	e.ids[body], e.bodies[id] = id, body

	var key, number int
	switch _, err := fmt.Sscan(body, &key, &number); {
	case err != nil || number > e.next[key]:
		e.t.Errorf("got message %q, want number %d of its key or an earlier one", body, e.next[key])
	case number < e.next[key]:
		e.repeats++
	case accept:
		e.next[key]++
		e.accepted++
	}
}

func (e *unreliableEndpoint) counts() (accepted, repeats int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.accepted, e.repeats
}

// serve starts the endpoint, and returns the function that kills it.
func (e *unreliableEndpoint) serve(address string) (kill func()) {
	listener, err := net.Listen("tcp", address)
	harness.Must(e.t, err)
	server := &http.Server{Handler: e}
	go func() { _ = server.Serve(listener) }()

	kill = func() { _ = server.Close() }
	e.t.Cleanup(kill)
	return kill
}

func TestWebhookGetsEveryConfirmedMessageAcrossALeaderKill(t *testing.T) {
	slow.Skip(t)
	const keys, perKey, patience = 8, 150, 3 * time.Minute
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 1, Guest: true})
	leader, err := cluster.Leader(harness.Timeout)
	harness.Must(t, err)
	a := guest(t, cluster.Nodes[0].Addresses)
	if leader == cluster.Nodes[0] {
		a = guest(t, cluster.Nodes[1].Addresses)
	}

	verifier, err := webhooks.NewWebhook(signingSecret)
	harness.Must(t, err)
	e := &unreliableEndpoint{t: t, verifier: verifier, next: map[int]int{}, ids: map[string]string{}, bodies: map[string]string{}}
	address := ports.Address(t)
	killEndpoint := e.serve(address)
	name := a.shovel(object{
		"src-uri":   "mqtt://",
		"src-topic": "alarms/+",
		"dest-uri": "http://" +
			address,
		"dest-secret":      signingSecret,
		"dest-concurrency": 4,
		"dest-timeout":     "500ms",
	})

	// The publishers repeat a request until it is confirmed. Their last third waits for the kill.
	ctx, cancel := context.WithCancel(t.Context())
	nearKill, publishRest := context.WithCancel(ctx)
	defer publishRest()
	var publishers sync.WaitGroup
	defer publishers.Wait()
	defer cancel()

	for key := range keys {
		publishers.Go(func() {
			for n := 0; n < perKey && ctx.Err() == nil; {
				if n == perKey*2/3 {
					<-nearKill.Done()
				}
				if _, err := a.With("Idempotency-Key", fmt.Sprint(n)).Try("POST",
					fmt.Sprint("publish/%2F?mqtt_topic=alarms/", key), fmt.Sprint(key, n)); err == nil {
					n++
				}
			}
		})
	}

	awaitAccepted := func(want int) {
		t.Helper()
		harness.Must(t, wait.Poll(patience, func() error {
			if got, _ := e.counts(); got < want {
				return fmt.Errorf("the endpoint has accepted %d messages, want %d", got, want)
			}
			return nil
		}))
	}

	awaitAccepted(keys * perKey / 6)
	killEndpoint()
	publishRest()
	a.await(name, "a refused connection", func(s status) bool { return s.State == "blocked" })

	// The leader dies while the endpoint has a message whose answer it has not sent.
	e.stalled.Store(true)
	before := e.requests.Load()
	e.serve(address)
	wait.For(t, "a request to the restarted endpoint", func() bool { return e.requests.Load() > before })
	leader.Kill()
	e.stalled.Store(false)

	awaitAccepted(keys * perKey)
	s := a.await(name, "no lag", status.idle)
	if _, repeats := e.counts(); repeats == 0 || s.DeadLettered > 0 {
		t.Errorf("got %d repeats and %d dead letters, want some and none", repeats, s.DeadLettered)
	}
}

// The other nodes lead most partitions, and keep the deliveries of the dead one until they time out.
func TestWebhookKeepsTheOrderOfASpreadTopicWhenItsNodeDies(t *testing.T) {
	killWebhookOfSpreadTopic(t, 6)
}

// The new leader of the only partition waits for the dead node's claims, and must not deliver later records meanwhile.
func TestWebhookKeepsTheOrderOfASpreadTopicDuringTheClaimPeriod(t *testing.T) {
	killWebhookOfSpreadTopic(t, 1)
}

// killWebhookOfSpreadTopic kills the node of a webhook that holds the first message of each key.
func killWebhookOfSpreadTopic(t *testing.T, partitions int) {
	slow.Skip(t)
	const keys = 12
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, DataGroups: 3, Guest: true})
	a := guest(t, cluster.Nodes[0].Addresses)
	a.Must(t, "PUT", "topics/%2F/events", object{"partitions": partitions, "placement": "spread"})

	verifier, err := webhooks.NewWebhook(signingSecret)
	harness.Must(t, err)
	e := &unreliableEndpoint{t: t, verifier: verifier, next: map[int]int{}, ids: map[string]string{}, bodies: map[string]string{}}
	address := ports.Address(t)
	name := a.shovel(object{
		"src-uri":     "kafka://",
		"src-topic":   "events",
		"dest-uri":    "http://" + address,
		"dest-secret": signingSecret,
	})

	publish := func(n int) {
		for key := range keys {
			harness.Must(t, wait.Poll(time.Minute, func() error {
				_, err := a.With("Idempotency-Key", fmt.Sprint(key, n)).Try("POST",
					fmt.Sprint("publish/%2F?kafka_topic=events&key=", key), fmt.Sprint(key, n))
				return err
			}))
		}
	}

	publish(0)
	a.await(name, "a refused connection", func(s status) bool { return s.State == "blocked" })

	at := harness.Get[struct{ Node string }](t, a.API, statusPath(name)).Node
	for _, n := range cluster.Nodes {
		if at == fmt.Sprint("trivium@", n.ID) {
			n.Kill()
		} else {
			a = guest(t, n.Addresses)
		}
	}

	e.serve(address)
	publish(1)

	harness.Must(t, wait.Poll(3*time.Minute, func() error {
		if got, _ := e.counts(); got < 2*keys && !t.Failed() {
			return fmt.Errorf("the endpoint has accepted %d messages, want %d", got, 2*keys)
		}
		return nil
	}))
}
