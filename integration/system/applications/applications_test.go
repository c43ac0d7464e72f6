// Package applications runs ordinary applications through restarts, outages and alarms. Each is written as its
// library's guide recommends, with its defaults and its own recovery, and nothing restarts it.
//
// The test sends jobs to each application, and most applications publish reports. A job's body is its time, in Unix
// milliseconds. A report's body is the application's name, a space and its time. An application prints "received BODY"
// for each job, and "confirmed BODY" for each report that its library takes to be stored. It gets its settings from
// the environment; see process_test.go.
//
// The programs are in integration/support/clients/applications and integration/peers/java/applications.
package applications

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
)

var (
	enabled  = flag.Bool("applications", false, "run the applications")
	rabbitMQ = flag.String("rabbitmq", "", "run the AMQP, MQTT and STOMP applications on the RabbitMQ in this conda environment")
	kafka    = flag.String("kafka", "", "run the Kafka applications on the Kafka in this directory")
	only     = flag.String("only", "", "run only the applications whose names match this regular expression")
)

func onPeer() bool { return *rabbitMQ != "" || *kafka != "" }

// startTimeout lets several JVMs start on a busy machine.
const startTimeout = 10 * time.Minute

// starting lets one event at a time start its processes, which is the only phase that needs much CPU.
var starting sync.Mutex

func TestApplicationsComeBack(t *testing.T) {
	if !*enabled {
		t.Skip("takes long; run make test-applications")
	}

	for _, e := range events {
		t.Run(e.name, func(t *testing.T) {
			t.Parallel()
			s, processes := startAll(t, e)

			for _, p := range processes {
				if p.isSlow {
					p.sendBacklog()
				}
			}
			e.happen(s)
			end := time.Now()
			t.Log("the event ended at", end.Format(time.TimeOnly))

			reports := collectReports(s)
			var all sync.WaitGroup
			for _, p := range processes {
				all.Go(func() { judge(t, e, p, p.check(e, end, reports)) })
			}
			all.Wait()

			if !onPeer() {
				s.wantNoDeliveryLimitReached()
			}
		})
	}
}

// startAll starts the brokers and the applications, and waits until each application works.
func startAll(t *testing.T, e event) (*site, []*process) {
	starting.Lock()
	defer starting.Unlock()

	s := startSite(t, e)
	declareReports(s)
	var processes []*process
	for _, a := range s.applications() {
		processes = append(processes, startProcess(s, a))
	}
	if len(processes) == 0 {
		t.Fatalf("no application for this broker matches %q", *only)
	}

	for _, p := range processes {
		if err := poll(time.Now().Add(startTimeout), p.hasStarted); err != nil {
			t.Fatalf("%s before the event: %v\n%s", p.name, err, p.diagnostics())
		}
	}
	return s, processes
}

// judge fails the test for each failed check that has no excuse. On a peer, it only logs the failed checks, and
// fails the test for each excuse that the peer does not need.
func judge(t *testing.T, e event, p *process, failures map[check]error) {
	excused := excusedChecks(e.name, p.name)

	for c, err := range failures {
		text := fmt.Sprintf("%s fails the check %q: %v", p.name, c, err)
		if onPeer() || slices.Contains(excused, c) {
			t.Log(text)
		} else {
			t.Errorf("%s\n%s", text, p.diagnostics())
		}
	}

	for _, c := range excused {
		if onPeer() && failures[c] == nil {
			t.Errorf("%s passes the check %q on the peer, want a failure that justifies its excuse", p.name, c)
		}
	}
}
