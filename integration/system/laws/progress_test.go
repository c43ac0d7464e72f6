package laws

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// ending adds the steps that end a plan's faults, and undo what an operator has stopped. Nothing else helps the broker
// afterwards.
var ending = feature{
	name: "ending",
	draw: func(g *generator) {
		g.setLink("repair")
		for _, d := range g.destinations {
			if d.onward != nil && d.onward.stopped {
				g.setStopped(d, false)
			}
			if d.paused {
				g.setPaused(d.name, false)
			}
		}
	},
}

// finish makes all clients willing, waits until every message has arrived, and checks the ledger. The consumers that are
// attached keep their connections, and nobody else reads their queues, because a new consumer could hide a stall.
func (r *run) finish() *violation {
	r.nextStep()
	r.endWills()
	if found := r.makeAllWilling(); found != nil {
		return found
	}

	return r.await(progress, "a destination cannot be read", func() error {
		if err := r.emptyQueues(); err != nil {
			// A consumer that gets the same messages for ever also keeps its queue from becoming empty.
			if found := r.ledger().checkDeliveries(); found != nil {
				return found
			}
			return err
		}

		if err := r.readTopics(); err != nil {
			return err
		}

		l := r.ledger()
		if found := cmp.Or(l.checkDeliveries(), l.checkOrder(), l.checkAnswers(),
			l.checkLosses(r.discards()), r.checkWebhookIDs()); found != nil {
			return found
		}
		return nil
	})
}

// makeAllWilling tells the consumers to accept everything, and brings back the sessions and consumer groups that have none.
func (r *run) makeAllWilling() *violation {
	for _, name := range slices.Sorted(maps.Keys(r.consumers)) {
		if r.isLockedOut(r.consumers[name].consumption) {
			r.leave(name, dropSocket)
		}
	}

	var absent []consumption
	for _, id := range slices.Sorted(maps.Keys(r.sessions)) {
		if !r.isOnline(id) {
			absent = append(absent, r.sessions[id])
		}
	}

	for _, d := range r.destinations {
		switch {
		case !d.exists() || len(r.consumersOf(d.name)) > 0:
		case d.kind == readerKind:
			absent = append(absent, readerOf(d))
		case d.arguments["single-active-consumer"] != nil: // such a queue may refuse basic.get
			absent = append(absent, consumption{
				from:     d.name,
				user:     admin,
				protocol: amqp091,
				prefetch: 3,
				habit:    []disposition{accept},
			})
		}
	}

	for i, c := range absent {
		c.name = fmt.Sprint("final-consumer", i+1)
		c.node = i
		if result := r.attach(c); result.err != nil {
			return broken(progress, "a consumer cannot connect", "%v: %v", c, result.err)
		}
		r.consumptions[c.name] = c
	}

	for _, c := range r.consumers {
		c.becomeWilling()
	}
	return nil
}

// emptyQueues reads the queues that nothing else reads. It returns nil once all queues and routes are empty.
func (r *run) emptyQueues() error {
	for {
		backlogs, err := r.backlogs()
		if err != nil {
			return err
		}

		var waiting []backlog
		taken, total := 0, 0
		for _, name := range slices.Sorted(maps.Keys(backlogs)) {
			b := backlogs[name]
			if b.size() == 0 {
				continue
			}
			waiting = append(waiting, b)
			total += b.size()

			d := r.destination(name)
			if d == nil || d.onward != nil || d.temporary || len(r.consumersOf(name)) > 0 {
				continue
			}
			n, err := r.drain(name, b.Ready)
			if err != nil {
				return err
			}
			taken += n
		}

		if len(waiting) == 0 {
			return nil
		}
		if r.leastBacklog == 0 || total < r.leastBacklog {
			r.leastBacklog = total
		}
		if taken == 0 {
			return broken(progress, "messages do not move", "all faults have ended and all consumers are willing; got %+v",
				waiting)
		}
	}
}

// logStall logs the connections and the goroutines of all nodes, because a stall rarely happens again when its seed is repeated.
func (r *run) logStall() {
	connections, result := r.request(0, http.MethodGet, "connections", "")
	r.t.Logf("connections (error %v): %s", result.err, connections)

	for i, node := range r.cluster.Nodes {
		var files map[string][]byte
		response, result := r.request(i, http.MethodPost, fmt.Sprint("diagnostics/", node.ID), "{}")
		err := cmp.Or(result.err, json.Unmarshal([]byte(response), &files))
		r.t.Logf("goroutines of node %d (error %v): %s", node.ID, err, files["goroutines.txt"])
	}
}

// checkReleased checks that the broker has released what belonged to connections. All clients must have left.
func (r *run) checkReleased() *violation {
	const kind = "something outlives its connection"
	return r.await(progress, "the API cannot be read", func() error {
		var (
			connections []struct{ Name, Protocol string }
			consumers   []struct {
				Protocol string
				Queue    struct{ Name string }
			}
			sessions []struct {
				ID                 string `json:"client_id"`
				Connected, Durable bool
			}
			quotas []struct {
				Name, User string
				Usage      int
			}
		)

		backlogs, err := r.backlogs()
		err = cmp.Or(err, r.get("vhosts/%2F/connections", &connections), r.get("consumers/%2F", &consumers),
			r.get("mqtt/sessions/%2F", &sessions), r.get("quotas/%2F", &quotas))
		if err != nil {
			return err
		}

		if len(connections) > 0 {
			return broken(progress, kind, "got the connections %+v, want none", connections)
		}
		for _, c := range consumers {
			// A Kafka member stays until its session times out.
			d := r.destination(c.Queue.Name)
			if d != nil && d.onward == nil && c.Protocol != "kafka" {
				return broken(progress, kind, "got the consumer %+v, want none", c)
			}
		}

		for _, s := range sessions {
			if s.Connected || !s.Durable {
				return broken(progress, kind, "got the session %+v, want only persistent ones that are offline", s)
			}
		}

		for _, q := range quotas {
			if q.Usage > 0 && (q.Name == "max-connections" || q.Name == "max-channels") {
				return broken(progress, kind, "got the quota %+v, want no usage", q)
			}
		}

		for name := range backlogs {
			if strings.HasPrefix(name, temporaryPrefix) {
				return broken(progress, kind, "the temporary queue %s still exists", name)
			}
		}
		return nil
	})
}
