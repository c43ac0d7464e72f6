package applications

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	// recoveryTimeout exceeds the longest pause of a library between two attempts, which is Paho's 120 s, and the
	// time that the slowest worker then needs for its backlog.
	recoveryTimeout = 6 * time.Minute
	// willWindow is how long a device's status is watched for a late will.
	willWindow = 15 * time.Second
)

// check is something that must hold for an application after an event.
type check string

const (
	receivesAgain   check = "receives again"
	publishesAgain  check = "publishes again"
	noJobMissing    check = "no job is missing"
	noReportMissing check = "no report is missing"
	retainedOnline  check = "retained as online"
	staysConnected  check = "stays connected in an alarm"
)

var errExited = errors.New("the process has exited")

// check waits for the application to recover from an event that ended at end, and returns the failed checks.
func (p *process) check(e event, end time.Time, reports *journal) map[check]error {
	failures := map[check]error{}
	deadline := end.Add(recoveryTimeout)
	failures[receivesAgain] = poll(deadline, func() error { return p.receivesSince(end) })
	if p.reports != never {
		failures[publishesAgain] = poll(deadline, func() error {
			return cmp.Or(p.getsConfirmsSince(end), anyAfter(end, "stored report", reports.of(p.name)))
		})
	}
	recovered := failures[receivesAgain] == nil && failures[publishesAgain] == nil
	if recovered {
		p.site.t.Logf("%s works again after %v", p.name, time.Since(end).Round(time.Second))
	}

	if recovered && p.hasWill {
		failures[retainedOnline] = p.isRetainedOnline()
	}
	if p.hasWill && (e.needs == diskAlarm || e.needs == memoryAlarm) {
		failures[staysConnected] = p.hasConnectedOnce()
	}
	if recovered && p.jobs.isDurable() {
		// Jobs before the first that arrived may be older than the subscription.
		first := slices.Min(p.printed("received"))
		jobs := slices.DeleteFunc(p.confirmedJobs.of(p.name), func(at int64) bool { return at < first })
		failures[noJobMissing] = allArrive(jobs, func() []int64 { return p.printed("received") })
	}
	failures[noReportMissing] = allArrive(p.printed("confirmed"), func() []int64 { return reports.of(p.name) })

	maps.DeleteFunc(failures, func(_ check, err error) bool { return err == nil })
	return failures
}

func (p *process) hasStarted() error {
	return cmp.Or(p.receivesSince(time.Time{}), p.getsConfirmsSince(time.Time{}))
}

func (p *process) receivesSince(since time.Time) error {
	if p.hasExited() {
		return errExited
	}
	return cmp.Or(
		anyAfter(since, "job confirmed to the test", p.confirmedJobs.of(p.name)),
		anyAfter(since, "received job", p.printed("received")),
	)
}

// getsConfirmsSince also returns nil for a running application that asks for no confirms.
func (p *process) getsConfirmsSince(since time.Time) error {
	if p.hasExited() {
		return errExited
	}
	if p.reports != confirmed {
		return nil
	}
	return anyAfter(since, "confirmed report", p.printed("confirmed"))
}

func anyAfter(since time.Time, what string, times []int64) error {
	if len(times) == 0 {
		return fmt.Errorf("got no %s", what)
	}
	if last := slices.Max(times); last <= since.UnixMilli() {
		return fmt.Errorf("the last %s is from %s, want one after %s", what, clock(last), clock(since.UnixMilli()))
	}
	return nil
}

// allArrive waits until arrived returns all confirmed messages, for as long as the missing ones become fewer.
func allArrive(confirmed []int64, arrived func() []int64) error {
	missing := slices.Clone(confirmed)
	for len(missing) > 0 {
		before := len(missing)
		err := poll(time.Now().Add(wait.Timeout), func() error {
			got := arrived()
			missing = slices.DeleteFunc(missing, func(at int64) bool { return slices.Contains(got, at) })
			if len(missing) < before {
				return nil
			}
			return fmt.Errorf("%d of %d confirmed messages are missing, from %s to %s; want none",
				len(missing), len(confirmed), clock(slices.Min(missing)), clock(slices.Max(missing)))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// hasConnectedOnce fails if a device has reconnected, which publishes its will although it is alive.
func (p *process) hasConnectedOnce() error {
	if got := strings.Count(p.Output(), "CONNACK"); got != 1 {
		return fmt.Errorf("got %d connections, want 1", got)
	}
	return nil
}

// isRetainedOnline asks the device's own node, because RabbitMQ does not replicate retained messages.
func (p *process) isRetainedOnline() error {
	<-time.After(willWindow)

	client, _, err := p.site.nodes[0].OpenMQTT(harness.Name("status"), func(o *mqtt.ClientOptions) {
		o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword)
	})
	if err != nil {
		return err
	}
	defer client.Disconnect(0)

	retained := make(chan string, 1)
	client.Subscribe("status/"+p.name, 0, func(_ mqtt.Client, m mqtt.Message) {
		if m.Retained() {
			retained <- string(m.Payload())
		}
	})

	var status string
	select {
	case status = <-retained:
	case <-time.After(harness.Timeout):
	}
	if status != "online" {
		return fmt.Errorf("got the retained status %q, want online", status)
	}
	return nil
}

// poll calls try every second until it returns nil or errExited, or the deadline has passed, and returns its last
// result. The shorter pauses of package wait would take a core for this many applications.
func poll(deadline time.Time, try func() error) error {
	for {
		isLast := time.Now().After(deadline)
		if err := try(); err == nil || isLast || errors.Is(err, errExited) {
			return err
		}
		<-time.After(time.Second)
	}
}

func clock(unixMilli int64) string { return time.UnixMilli(unixMilli).Format("15:04:05.000") }
