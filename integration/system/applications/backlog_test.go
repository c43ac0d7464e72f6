package applications

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// TestApplicationsGetTheirBacklog gives applications more jobs at once than their libraries can hold.
func TestApplicationsGetTheirBacklog(t *testing.T) {
	if !*enabled || *kafka != "" {
		t.Skip("takes long, and needs AMQP and MQTT; run make test-applications")
	}

	for _, c := range []struct {
		name  string
		nodes int
		run   func(*site)
	}{
		{"backlog-at-start", 1, func(s *site) { resumeWithBacklog(s, func(*site) {}) }},
		{"backlog-after-kill", 1, func(s *site) { resumeWithBacklog(s, killFirstNode) }},
		{"backlog-during-kill", 1, killNodeDuringBacklog},
		{"backlog-during-failover", 3, killNodeDuringBacklog},
		{"backlog-without-prefetch", 1, consumeWithoutPrefetch},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.nodes > 1 && onPeer() {
				t.Skip("RabbitMQ keeps a session's backlog on one node")
			}
			c.run(startSite(t, event{nodes: c.nodes}))
		})
	}
}

// startPahoServices starts Paho for Java in both versions with QoS 1 and 2, and waits until each has subscribed.
func startPahoServices(s *site, environment ...string) (services []*process) {
	for _, version := range []int{3, 5} {
		for qos := 1; qos <= s.maxQoS; qos++ {
			p := newProcess(s, application{
				name:    fmt.Sprintf("paho-java-%d-qos-%d", version, qos),
				command: fmt.Sprintf("Paho%dService.java %d", version, qos),
				jobs:    persistentSession,
			})
			p.Env = append(p.Env, environment...)
			harness.Must(s.t, p.Start())
			services = append(services, p)
		}
	}

	for _, p := range services {
		p.await(func() error {
			if !strings.Contains(p.Output(), "subscribed") {
				return errors.New("got no subscription")
			}
			return nil
		})
	}
	return services
}

// sendOverMQTT sends 100 jobs to each service, with the highest QoS that the broker has.
func sendOverMQTT(s *site, services []*process) (jobs []int64) {
	client := s.lastNode().DialMQTT(s.t, "backend", func(o *mqtt.ClientOptions) {
		o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword)
	})
	defer client.Disconnect(0)

	jobs = jobTimes(100)
	var sent []mqtt.Token
	for _, job := range jobs {
		for _, p := range services {
			sent = append(sent, client.Publish("jobs/"+p.name, byte(s.maxQoS), false, fmt.Sprint(job)))
		}
	}
	for _, token := range sent {
		harness.WaitToken(s.t, token)
	}
	return jobs
}

func jobTimes(count int64) (jobs []int64) {
	now := time.Now().UnixMilli()
	for i := range count {
		jobs = append(jobs, now+i)
	}
	return jobs
}

// killFirstNode kills the node of the applications, and starts it again if there is no other.
func killFirstNode(s *site) {
	s.nodes[0].Kill()
	if len(s.nodes) == 1 {
		s.start(s.nodes[0])()
	}
}

// resumeWithBacklog sends jobs while the services are stopped, and calls meanwhile before it starts them again.
func resumeWithBacklog(s *site, meanwhile func(*site)) {
	services := startPahoServices(s)
	for _, p := range services {
		p.Kill()
	}
	jobs := sendOverMQTT(s, services)
	meanwhile(s)

	for _, p := range services {
		harness.Must(s.t, p.Start())
	}

	for _, p := range services {
		p.wantJobs(jobs)
	}
}

// killNodeDuringBacklog kills the services' node while their windows are full, and in QoS 2 await PUBCOMP.
func killNodeDuringBacklog(s *site) {
	services := startPahoServices(s, "JOB_MILLIS=200")
	jobs := sendOverMQTT(s, services)
	for _, p := range services {
		p.await(func() error { return anyAfter(time.UnixMilli(jobs[3]), "received job", p.printed("received")) })
	}

	killFirstNode(s)

	for _, p := range services {
		if p.name == "paho-java-5-qos-2" {
			p.wantJobsBeyondItsQueue(jobs)
		} else {
			p.wantJobs(jobs)
		}
	}
}

// wantJobsBeyondItsQueue allows for a fault of Paho's MQTT 5 client, which no broker can make up for. That client sends
// PUBREC when it queues a message for the application, and empties its queue when it reconnects.
func (p *process) wantJobsBeyondItsQueue(jobs []int64) {
	const mostLost = 11 // its queue, and the message that waits for a place there
	p.wantJobs(jobs[len(jobs)-1:])

	received := p.printed("received")
	missing := slices.DeleteFunc(slices.Clone(jobs), func(job int64) bool { return slices.Contains(received, job) })
	if len(missing) > mostLost {
		p.site.t.Errorf("%s misses %d jobs, want at most the %d that it had queued", p.name, len(missing), mostLost)
	}
}

// consumeWithoutPrefetch starts a worker whose library buffers all that it is sent, and whose first job is slow.
func consumeWithoutPrefetch(s *site) {
	const (
		backlogBytes = 192 << 20
		jobBytes     = 16 << 10
	)
	p := newProcess(s, application{name: "no-prefetch", command: goWorker, jobs: quorumQueue})
	p.Env = append(p.Env, "FIRST_JOB_TIME=10s")
	declareQueue(s, p.name, "jobs."+p.name, amqp.Table{"x-queue-type": "quorum"})
	ch, disconnect, err := openAMQP(s.t.Context(), s.lastNode().AMQP)
	harness.Must(s.t, err)
	defer disconnect()

	jobs := jobTimes(backlogBytes / jobBytes)
	padding := bytes.Repeat([]byte(" "), jobBytes)
	for i, job := range jobs {
		message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: append(fmt.Append(nil, job), padding...)}
		if i%500 == 0 || i == len(jobs)-1 {
			harness.Must(s.t, publish(s.t.Context(), ch, "jobs."+p.name, message))
		} else {
			harness.Must(s.t, ch.Publish("amq.topic", "jobs."+p.name, false, false, message))
		}
	}

	harness.Must(s.t, p.Start())

	p.wantJobs(jobs)
	_, peak, ok := p.Memory()
	s.t.Logf("the worker's peak memory is %d MiB", peak>>20)
	if ok && peak >= backlogBytes {
		s.t.Errorf("the worker's peak memory: got %d MiB, want less than the backlog of %d MiB", peak>>20, backlogBytes>>20)
	}
}

// wantJobs waits until the application has printed all jobs, for as long as it makes progress.
func (p *process) wantJobs(jobs []int64) {
	if err := allArrive(jobs, func() []int64 { return p.printed("received") }); err != nil {
		p.site.t.Errorf("%s: %v\n%s", p.name, err, p.diagnostics())
		return
	}
	p.site.t.Logf("%s got %d deliveries", p.name, len(p.printed("received")))
}

func (p *process) await(condition func() error) {
	if err := poll(time.Now().Add(startTimeout), condition); err != nil {
		p.site.t.Fatalf("%s: %v\n%s", p.name, err, p.diagnostics())
	}
}
