package cluster

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// jobTime is how long a worker holds a message.
const jobTime = 20 * time.Second

// jobRuns counts how often the jobs of one queue were started.
type jobRuns struct {
	mu   sync.Mutex
	runs map[string]int
	done <-chan struct{} // if not nil, jobs last until it is closed instead of jobTime
}

// start runs a job in the background, and calls ack when it is done.
func (j *jobRuns) start(job []byte, ack func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.runs == nil {
		j.runs = map[string]int{}
	}
	j.runs[string(job)]++
	if j.done == nil {
		time.AfterFunc(jobTime, ack)
		return
	}

	go func() {
		<-j.done
		ack()
	}()
}

// totals returns the number of jobs that were started, and of their additional runs.
func (j *jobRuns) totals() (jobs, repeats int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for runs := range maps.Values(j.runs) {
		repeats += runs - 1
	}
	return len(j.runs), repeats
}

// Workers with long jobs stay on one node while the others are restarted in turn, twice. No AMQP
// or MQTT job runs twice, and no publish is nacked.
func TestRollingRestartRepeatsNoJob(t *testing.T) {
	requireNemeses(t)
	harness.NeedPython(t, "celery")
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	home := a.c.Nodes[0]
	type workload struct {
		protocol string
		*holdingClient
		*jobRuns
	}

	var workloads []workload
	for _, protocol := range []string{"AMQP", "MQTT", "Kafka"} {
		for range a.c.Nodes { // consecutive queues are in different data groups
			w := workload{protocol, newHoldingClient(t, home, quorumQueue), &jobRuns{}}
			startWorker(t, protocol, w.holdingClient, w.jobRuns)
			workloads = append(workloads, w)
		}
	}
	celery := startCelery(t, home)

	published := 0
	publishFor := func(d time.Duration, until <-chan struct{}) {
		for end := time.Now().Add(d); ; pause(t.Context(), 500*time.Millisecond) {
			for _, w := range workloads {
				w.publish(strconv.Itoa(published))
			}
			published++
			select {
			case <-until:
				if time.Now().After(end) {
					return
				}
			default:
			}
		}
	}

	for _, n := range []*harness.Node{a.c.Nodes[1], a.c.Nodes[2], a.c.Nodes[1], a.c.Nodes[2]} {
		restarted := make(chan struct{})
		go func() {
			defer close(restarted)
			_, err := n.Stop()
			a.must(err, "stop node %d", n.ID)
			a.must(n.Run(), "start node %d", n.ID)
			a.waitHealthy()
		}()
		publishFor(15*time.Second, restarted) // long enough for its leaderships to return
	}

	jobs, repeats := map[string]int{}, map[string]int{}
	defer func() { t.Logf("jobs: %v; repeated runs: %v", jobs, repeats) }()
	for _, w := range workloads {
		wait.For(wait.Within(t, 10*jobTime), "the "+w.protocol+" worker has finished", func() bool {
			var q struct{ Messages int }
			started, _ := w.totals()
			return started == published && home.Get("/api/queues/%2F/"+w.queue, &q) == nil && q.Messages == 0
		})
		started, again := w.totals()
		jobs[w.protocol] += started
		repeats[w.protocol] += again
	}

	t.Logf("Celery: %s", celery())
	if repeats["AMQP"]+repeats["MQTT"] > 0 {
		t.Errorf("repeated runs = %v, want none for AMQP and MQTT", repeats)
	}
}

func startWorker(t *testing.T, protocol string, c *holdingClient, runs *jobRuns) {
	t.Helper()
	switch protocol {
	case "AMQP":
		deliveries := c.consume(c.channel(100, false), false)
		go func() {
			for d := range deliveries {
				runs.start(d.Body, func() { _ = d.Ack(false) }) // a lost ack leaves the job in the queue
			}
		}()
	case "MQTT":
		messages := subscribeToQueue(t, c.node, c.queue)
		go func() {
			for {
				select {
				case m := <-messages:
					runs.start(m.Payload(), m.Ack)
				case <-t.Context().Done():
					return
				}
			}
		}()
	default:
		// The client fetches ahead, so a record may wait for one job before its own begins.
		lock := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "share.record.lock.duration.ms", Value: new("60000")}
		admin, err := kafkaClient([]*harness.Node{c.node})
		harness.Must(t, err)
		defer admin.Close()
		res, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: c.queue,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{lock},
		}}}).RequestWith(t.Context(), admin)
		harness.Must(t, err)
		harness.Must(t, kerr.ErrorForCode(res.Resources[0].ErrorCode))
		client, err := kafkaClient([]*harness.Node{c.node}, kgo.ShareGroup(c.queue), kgo.ConsumeTopics(c.queue))
		harness.Must(t, err)
		t.Cleanup(client.Close)
		go runKafkaJobs(t.Context(), client, runs)
	}
}

// runKafkaJobs finishes the jobs of one poll before the next, which would acknowledge them.
func runKafkaJobs(ctx context.Context, client *kgo.Client, runs *jobRuns) {
	for ctx.Err() == nil {
		var running sync.WaitGroup
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			running.Add(1)
			runs.start(r.Value, func() {
				r.Ack(kgo.AckAccept)
				running.Done()
			})
		})

		running.Wait()
		_ = client.FlushAcks(ctx) // the records of a failed ack come again
	}
}

// startCelery starts a worker that holds ETA tasks. finish lets it end, checks that each task ran
// once, and returns a summary.
func startCelery(t *testing.T, n *harness.Node) (finish func() string) {
	t.Helper()
	dir := t.TempDir()

	url := fmt.Sprintf("amqp://%s:%s@%s//", harness.ClusterUser, harness.ClusterPassword, n.AMQP)
	var out string
	var running sync.WaitGroup
	running.Go(func() {
		out = harness.Client(t, 10*time.Minute, harness.Python, "celery_restart.py", url, dir)
	})
	stop := func() {
		harness.Must(t, os.WriteFile(filepath.Join(dir, "stop"), nil, 0o600))
		running.Wait()
	}
	t.Cleanup(stop)

	wait.NoError(wait.Within(t, 2*time.Minute), "the Celery worker runs", func() error {
		_, err := os.Stat(filepath.Join(dir, "ready"))
		return err
	})

	return func() string {
		stop()
		lines := strings.Split(strings.TrimSpace(out), "\n") // the worker prints a banner
		return lines[len(lines)-1]
	}
}
