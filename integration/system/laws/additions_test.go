package laws

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// An addition is what the law of no interference adds to a plan.
type addition string

const (
	viewer       addition = "viewer"
	reader       addition = "reader"
	unusedRule   addition = "rule"
	secondTenant addition = "tenant"
)

// additions are the features whose steps only one of two runs takes.
var additions = []feature{
	{
		name:   "topic tree",
		weight: 6,
		only:   viewer,
		draw: func(g *generator) {
			g.add(step{command: curl(admin, topicTreePath, "") + " &", act: (*run).openTopicTree})
		},
	},
	{
		name:   "browsing",
		weight: 3,
		only:   viewer,
		draw: func(g *generator) {
			name := g.some("jobs", "store", "history")
			g.request("GET", "logs/%2F/"+url.PathEscape(name)+"/messages?from=start", "", name)
		},
	},
	{name: "find", weight: 2, only: viewer, draw: func(g *generator) { g.admin("find m", nil) }},
	{
		name:   "trace",
		weight: 1,
		only:   viewer,
		draw: func(g *generator) {
			g.request("POST", "packet-traces", fmt.Sprintf(`{"user":%q,"seconds":60}`, g.some("backend", "device", admin)))
		},
	},
	{
		name:   "backup",
		weight: 1,
		only:   viewer,
		draw: func(g *generator) {
			g.admin("backup --file "+g.name("backup")+".tar", nil)
		},
	},
	{name: "Kafka reader", weight: 4, only: reader, draw: func(g *generator) { g.replay(g.some("jobs", "store", "history")) }},
	{name: "reading group", weight: 6, only: reader, draw: drawSecondGroup},
	{
		name:   "unused rule",
		weight: 5,
		only:   unusedRule,
		draw: func(g *generator) {
			who := pick(g, "backend", "backend", "device", "--role fleet")
			g.admin("rule allow "+who+" "+pick(g, "write mqtt unused/#", "read mqtt unused/#", "read topic unused",
				"read group unused", "all queue unused", "all exchange unused"), nil, "backend", "device")
		},
	},
	{
		name:   "second tenant",
		weight: 5,
		only:   secondTenant,
		draw: func(g *generator) {
			// It uses the same names, and fills its quota.
			name := g.some("jobs", "store")
			g.admin("tenant add other", nil)
			g.admin("quota set --tenant other max-stored-bytes="+pick(g, "64KiB", "1GiB"), nil)
			g.admin("queue declare --tenant other "+name, nil)
			g.admin("binding create --tenant other amq.topic "+name+" --key #", nil)
			command := "yes | trivium pub --tenant other --exchange amq.topic sensors.a.temp &"
			g.add(step{command: command, act: (*run).keepTenantBusy})
		},
	},
}

// keepDoing calls a function again and again until the run ends, unless an earlier step has the same command.
func (r *run) keepDoing(s *step, do func()) (first bool) {
	if r.started[s.command] {
		return false
	}
	r.started[s.command] = true

	r.background.Go(func() {
		for {
			do()
			select {
			case <-r.ctx.Done():
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	return true
}

// topicTreePath is the request of the console's page "Topic tree".
const topicTreePath = "mqtt/topics/%2F?seconds=45"

// openTopicTree keeps the topic tree open until the run ends, and returns once it has subscribed.
func (r *run) openTopicTree(s *step) outcome {
	opened := make(chan error, 1)
	var once sync.Once
	open := func(err error) { once.Do(func() { opened <- err }) }
	api := r.node(s.node).API()

	first := r.keepDoing(s, func() {
		resp, err := api.Open(http.MethodGet, topicTreePath, nil)
		if err != nil {
			open(err)
			return // the node restarts
		}
		defer resp.Body.Close()
		defer context.AfterFunc(r.ctx, func() { _ = resp.Body.Close() })()

		lines := bufio.NewReader(resp.Body)
		line, err := lines.ReadString('\n')
		if resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("status %d: %s", resp.StatusCode, line)
		}
		open(err)
		_, _ = io.Copy(io.Discard, lines)
	})

	if first {
		r.topicTree = failure(refused, <-opened)
	}
	return r.topicTree
}

// keepTenantBusy publishes in the second tenant until the run ends.
func (r *run) keepTenantBusy(s *step) outcome {
	n := r.node(s.node)
	r.keepDoing(s, func() {
		// Errors are expected: the tenant fills its quota, and the node may restart.
		conn, err := amqp.Dial("amqp://guest:guest@" + n.AMQP + "/other")
		if err != nil {
			return
		}
		defer conn.Close()

		ch, err := conn.Channel()
		for i := 0; i < 50 && err == nil; i++ {
			err = ch.Publish(mqttExchange, "sensors.a.temp", false, false, amqp.Publishing{
				Body:         make([]byte, 1024),
				DeliveryMode: amqp.Persistent,
			})
		}
	})
	return outcome{answer: accepted}
}
