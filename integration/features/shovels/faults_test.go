package shovels

import (
	"crypto/rand"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var largeBytes = flag.Int("large", 800_000, "size of the message that crosses a narrow link, at 16,000 bytes a second")

// TestBridgeSurvivesFaults takes each kind of remote source and target through each fault. All messages must then
// have arrived in order, or be dead letters, and the status must be right meanwhile.
func TestBridgeSurvivesFaults(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	linkFaults := map[string]func(*trial){
		"close":           func(tr *trial) { tr.cutLink(false) },
		"reset":           func(tr *trial) { tr.cutLink(true) },
		"black hole":      (*trial).swallowLink,
		"narrow link":     (*trial).narrowLink,
		"revoked account": (*trial).revokeAccount,
		"denied topic":    (*trial).publishToDeniedTopic,
	}

	for name, start := range map[string]func(*testing.T, []*link.Link) peer{
		"Mosquitto": startMosquittoPeer,
		"RabbitMQ":  startRabbitMQPeer,
		"Kafka":     startKafkaPeer,
	} {
		t.Run(name, func(t *testing.T) {
			links := map[string]*link.Link{"restart": link.Start(t)}
			for fault := range linkFaults {
				links[fault] = link.Start(t)
			}
			p := start(t, slices.Collect(maps.Values(links)))
			p.awaitReady(t)
			node := harness.Start(t)

			// These mostly wait, so they are not limited like parallel tests.
			var trials sync.WaitGroup
			for name, fault := range linkFaults {
				trials.Go(func() {
					t.Run(name, func(t *testing.T) { newTrial(t, node.Addresses, p, links[name]).run(fault) })
				})
			}

			trials.Wait()
			t.Run("restart", func(t *testing.T) { newTrial(t, node.Addresses, p, links["restart"]).run((*trial).restartPeer) })
		})
	}
}

func (p peer) awaitReady(t *testing.T) {
	if p.ready != nil {
		p.ready(t)
	}
}

// trial is one fault, with a shovel for each kind of end at a peer.
type trial struct {
	t       *testing.T
	api     api
	peer    peer
	link    *link.Link
	bridges []*bridge
}

// bridge is a shovel between the node and a remote end. It writes to a local queue, or reads an MQTT filter.
type bridge struct {
	remoteEnd
	kind, name  string
	sent        []string
	deadLetters []string // those that it must have
}

func (b *bridge) isSource() bool { return b.publish != nil }

func newTrial(t *testing.T, node harness.Addresses, p peer, l *link.Link) *trial {
	tr := &trial{t: t, api: guest(t, node), peer: p, link: l}
	for kind, create := range p.ends {
		b := &bridge{kind: kind, name: harness.Name("bridge")}
		b.remoteEnd = create(t, b.name, l)
		b.permit(true)

		local := object{"src-protocol": "mqtt", "src-topic": b.name + "/#"}
		if b.isSource() {
			local = object{"dest-queue": b.name}
			b.collect = func() func() []string { return collectQueue(t, node, b.name) }
		}
		tr.api.Must(t, "PUT", "parameters/shovel/%2F/"+b.name, object{"value": with(b.settings, local)})
		t.Cleanup(func() { tr.api.Must(t, "DELETE", statusPath(b.name), nil) })
		tr.bridges = append(tr.bridges, b)
	}
	return tr
}

func (tr *trial) run(fault func(*trial)) {
	tr.awaitAll("running", harness.Timeout, func(_ *bridge, s status) bool { return s.State == "running" })
	tr.send(all)
	tr.awaitAll("the first messages", harness.Timeout, hasForwardedAll)

	fault(tr)
	tr.send(all)

	tr.awaitAll("all messages", 2*harness.Timeout, hasForwardedAll)
	for _, b := range tr.bridges {
		arrived := b.collect()
		wait.NoError(tr.t, b.kind+": the messages at the target", func() error { return checkOrder(arrived(), b.sent) })
	}

	tr.awaitAll("running with its dead letters", harness.Timeout, func(b *bridge, s status) bool {
		return s.State == "running" && s.Reason == "" && s.DeadLettered == len(b.deadLetters)
	})

	for _, b := range tr.bridges {
		if len(b.deadLetters) > 0 {
			dial(tr.t, tr.api.at).expect("shovel-dead-letters."+b.name, b.deadLetters...)
		} else if problem, ok := tr.api.problemOf(b.name); ok {
			tr.t.Errorf("%s: got the problem %+v, want none", b.kind, problem)
		}
	}
}

// hasForwardedAll allows for repeated messages. A crash may lose counts, but no trial has one.
func hasForwardedAll(b *bridge, s status) bool { return s.Forwarded >= len(b.sent) }

// checkOrder returns nil if all of want has arrived. Messages may repeat, but none may come before all earlier ones have.
func checkOrder(got, want []string) error {
	next := 0
	for _, body := range got {
		switch at := slices.Index(want, body); {
		case at < 0 || at > next:
			return fmt.Errorf("got %.20q after %d of %d messages, want the next or an earlier one", body, next, len(want))
		case at == next:
			next++
		}
	}

	if next < len(want) {
		return fmt.Errorf("got %d messages, want %d", next, len(want))
	}
	return nil
}

func all(*bridge) bool { return true }

// send publishes further numbers to the bridges that selects returns true for.
func (tr *trial) send(selects func(*bridge) bool) {
	const count = 20
	for _, b := range tr.bridges {
		if selects(b) {
			tr.publish(b, numbers(len(b.sent), len(b.sent)+count)...)
		}
	}
}

func (tr *trial) publish(b *bridge, bodies ...string) {
	b.sent = append(b.sent, bodies...)
	if b.isSource() {
		b.remoteEnd.publish(bodies...)
		return
	}
	for _, body := range bodies {
		tr.api.Must(tr.t, "POST", "publish/%2F?mqtt_topic="+b.name+"/reading", body)
	}
}

// awaitAll waits until the status of each bridge satisfies cond, within one time for all. It polls slowly, because
// each status asks the peer for its lag.
func (tr *trial) awaitAll(what string, limit time.Duration, cond func(*bridge, status) bool) {
	tr.t.Helper()
	deadline := time.Now().Add(limit)
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()

	for pending := slices.Clone(tr.bridges); len(pending) > 0; <-tick.C {
		isLast := time.Now().After(deadline)
		pending = slices.DeleteFunc(pending, func(b *bridge) bool {
			s := harness.Get[status](tr.t, tr.api.API, statusPath(b.name))
			reached := cond(b, s)
			if !reached && (isLast || s.State == "finished") {
				tr.t.Fatalf("%s: got the status %+v, want %s within %v", b.kind, s, what, limit)
			}
			return reached
		})
	}
}

// awaitBlocked waits at most a minute until each bridge is blocked, and `trivium status` says so.
func (tr *trial) awaitBlocked() {
	tr.t.Helper()
	tr.awaitAll("blocked, with a problem", time.Minute, func(b *bridge, s status) bool {
		if s.State != "blocked" {
			return false
		}
		_, listed := tr.api.problemOf(b.name)
		return listed
	})
}

// problemOf returns what `trivium status` says about a shovel.
func (a api) problemOf(name string) (harness.Problem, bool) {
	a.t.Helper()
	list, err := a.Problems()
	harness.Must(a.t, err)
	i := slices.IndexFunc(list, func(p harness.Problem) bool {
		return p.Kind == "shovel" && strings.Contains(p.Message, "'"+name+"'")
	})
	if i < 0 {
		return harness.Problem{}, false
	}
	return list[i], true
}

// cutLink ends the connections while messages are in flight on them.
func (tr *trial) cutLink(reset bool) {
	tr.link.Swallow()
	tr.send(all)
	tr.link.Repair()
	tr.link.Cut(reset)
	tr.awaitBlocked()
	tr.link.Repair()
}

func (tr *trial) swallowLink() {
	tr.link.Swallow()
	tr.send(all)
	tr.awaitBlocked()
	tr.link.Repair()
}

// narrowLink sends a message that takes longer than any heartbeat, keep alive or request timeout.
func (tr *trial) narrowLink() {
	const rate = 128_000 / 8
	large := make([]byte, *largeBytes)
	_, _ = rand.Read(large) // so that it cannot be compressed

	tr.link.Rate.Store(rate)
	for _, b := range tr.bridges {
		tr.publish(b, string(large), strconv.Itoa(len(b.sent)+1))
	}
	tr.awaitAll("the large message", 2*time.Duration(len(large)/rate)*time.Second, func(b *bridge, s status) bool {
		if s.State != "running" || s.LastError != "" {
			tr.t.Fatalf("%s: got the status %+v, want running without an error", b.kind, s)
		}
		return hasForwardedAll(b, s)
	})
	tr.link.Rate.Store(0)
}

// setPermitted grants or revokes the accounts, and makes the shovels connect again.
func (tr *trial) setPermitted(permitted bool) {
	for _, b := range tr.bridges {
		b.permit(permitted)
	}
	tr.link.Cut(false)
	tr.link.Repair()
}

func (tr *trial) revokeAccount() {
	tr.setPermitted(false)
	tr.send(all)

	// A denial must not turn into dead letters with time, so wait until the status calls it an error.
	tr.awaitAll("an error", time.Minute, func(b *bridge, _ status) bool {
		problem, _ := tr.api.problemOf(b.name)
		return problem.Severity == "error" &&
			(!b.deniesTopic || strings.Contains(problem.Message, "wait until they are permitted"))
	})
	tr.setPermitted(true)
}

func (tr *trial) publishToDeniedTopic() {
	if !slices.ContainsFunc(tr.bridges, func(b *bridge) bool { return b.deniesTopic }) {
		tr.t.Skip("a shovel has only one topic at this broker")
	}
	for _, b := range tr.bridges {
		if b.deniesTopic {
			b.deadLetters = []string{"first", "second", "third"}
		}
		for _, body := range b.deadLetters {
			tr.api.Must(tr.t, "POST", "publish/%2F?mqtt_topic="+b.name+"/denied", body)
		}
	}
	tr.awaitAll("blocked by the topic", harness.Timeout, func(b *bridge, s status) bool {
		return !b.deniesTopic || (s.State == "blocked" && strings.Contains(s.Reason, `denied"`) && s.DeadLettered == 0)
	})
}

func (tr *trial) restartPeer() {
	_, err := tr.peer.process.Terminate()
	harness.Must(tr.t, err)
	tr.send(func(b *bridge) bool { return !b.isSource() })
	tr.awaitBlocked()

	harness.Must(tr.t, tr.peer.process.Start())
	tr.peer.awaitReady(tr.t)
}
